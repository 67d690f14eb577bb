"""What a site answers to a site of another version, and which addresses it calls."""

import threading
from types import SimpleNamespace

import msgspec
import pytest

from p2pgan import __version__
from p2pgan.errors import TransportError
from p2pgan.study.folder import Invitation
from p2pgan.study.links import Links
from tests.study.world import Site, call, founded, member


def test_a_site_of_the_first_protocol_is_told_which_version_it_needs():
    a = Site("a", founded("ab"))
    invitations = {"id": Invitation(name="c", curve=b"c" * 32, expires_s=1e12)}
    folder = SimpleNamespace(
        site=SimpleNamespace(contacts={}), signer=None, invitations=lambda: invitations
    )
    links = Links(folder, a.replica, threading.RLock(), a.said.append)
    for curve, request in ((member("b").curve, {"number": 2}), (b"c" * 32, {"keys": None})):
        answer = links._answer(curve, "127.0.0.1", msgspec.msgpack.encode(request))
        assert __version__ in msgspec.msgpack.decode(answer)["refusal"]
        assert __version__ in a.said[-1]


@pytest.mark.parametrize(("connects", "ports"), [(False, "12"), (True, "1")])
def test_a_site_knows_when_it_has_called_every_address(monkeypatch, connects, ports):
    """A peer that accepts the connection but never answers must not be waited for forever."""
    a, b = (Site(name, founded("ab")) for name in "ab")
    a.replica.declare(address="tcp://127.0.0.1:1")
    call(b, a)
    site = SimpleNamespace(contacts={"a": "tcp://127.0.0.1:2"})
    links = Links(SimpleNamespace(site=site, pair=None), b.replica, threading.RLock(), print)
    called = []

    def fail(*arguments):
        raise TransportError(message="nobody answers", at="a")

    def line(address, *keys):
        called.append(address)
        assert len(called) <= 2
        return SimpleNamespace(ask=fail, close=lambda: None) if connects else fail()

    def pause(seconds):
        if not links._has_untried_address():
            links.stop.set()

    monkeypatch.setattr("p2pgan.study.links.Line", line)
    monkeypatch.setattr(links.stop, "wait", pause)
    links._call("a")
    assert called == [f"tcp://127.0.0.1:{port}" for port in ports]
