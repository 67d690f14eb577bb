"""Lookups with a deadline."""

import pytest

from p2pgan.daemon.network import names
from p2pgan.daemon.network.names import SILENT, LookupResult, Resolver, look_up, places_of
from p2pgan.errors import TransportError


def test_all_numbers_of_a_name_are_found_once_and_ipv4_first(zone):
    zone["a.test"] = ["fd00::1", "10.0.0.1", "10.0.0.1"]
    assert look_up("tcp://a.test:7", 60) == LookupResult(("tcp://10.0.0.1:7", "tcp://[fd00::1]:7"))
    assert look_up("tcp://b.test:7", 60) == LookupResult((), "the name is not known")


def test_a_silent_server_is_not_waited_for(zone):
    zone["a.test"] = None
    assert look_up("tcp://a.test:7", 0.01) == LookupResult((), SILENT)


def test_a_name_follows_its_number_and_keeps_the_last_while_no_server_answers(
    zone, until, monkeypatch
):
    resolver = Resolver()
    for number in ("10.0.0.1", "10.0.0.2"):
        zone["a.test"], wanted = [number], LookupResult((f"tcp://{number}:7",))
        until(lambda wanted=wanted: resolver.find("tcp://a.test:7") == wanted)
    zone["a.test"] = None
    monkeypatch.setattr(names, "LOOKUP_S", 0.0)
    until(lambda: resolver.find("tcp://a.test:7") == wanted._replace(problem=SILENT))
    resolver.keep([])
    assert resolver.find("tcp://a.test:7").addresses == ()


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
