"""Where a node with a host name listens."""

import pytest

from p2pgan.daemon.network import names
from p2pgan.daemon.network.listening import places_of
from p2pgan.errors import TransportError


@pytest.mark.parametrize(("may_be_open", "host"), [(True, "*"), (False, "127.0.1.1")])
def test_a_name_at_loopback_opens_only_a_node_that_may_be_open(zone, may_be_open, host):
    zone["ward"] = ["127.0.1.1"]
    places = places_of("tcp://ward:7", may_be_open=may_be_open)
    assert places.addresses == (f"tcp://{host}:7",)
    assert "`ward` is a loopback address" in places.remark


def test_localhost_stays_local(zone):
    zone["localhost"] = ["127.0.0.1"]
    assert places_of("tcp://localhost:7", may_be_open=True) == (("tcp://127.0.0.1:7",), "")


def test_an_unknown_name_is_an_error(zone):
    with pytest.raises(TransportError, match="`wrad`: the name is not known"):
        places_of("tcp://wrad:7", may_be_open=True)


def test_a_node_starts_without_its_name_server(zone, monkeypatch):
    zone["ward"] = None
    monkeypatch.setattr(names, "LOOKUP_S", 0.01)
    assert places_of("tcp://ward:7", may_be_open=True).addresses == ("tcp://*:7",)
