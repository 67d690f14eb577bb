"""What a site answers to a site of another version, and which addresses it calls."""

import threading
from types import SimpleNamespace

import msgspec
import pytest

from p2pgan import __version__
from p2pgan.errors import TransportError
from p2pgan.study.folder import Invitation
from p2pgan.study.links import Links
from p2pgan.study.members import PROTOCOL
from p2pgan.study.replica import Letter
from tests.study.world import Site, call, founded, member, signer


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


@pytest.fixture
def links():
    folder = SimpleNamespace(site=SimpleNamespace(contacts={}))
    return Links(folder, Site("a", founded()).replica, threading.RLock(), lambda line: None)


def test_each_other_member_gets_one_caller_and_a_removed_one_s_caller_ends(links):
    started = []
    links.start = lambda work, peer: started.append((peer, work))
    for _ in range(2):
        links.call_new_members()
    assert sorted(peer for peer, _ in started) == ["b", "c"]
    links._replica.members.change(signer("a"), "b", None)
    links.stop.wait = lambda _: pytest.fail("a removed site is still called")
    dict(started)["b"]("b")


def test_the_failure_of_a_thread_is_kept_for_the_site_and_closing_stops_the_threads(links):
    before = set(threading.enumerate())
    links.start(divmod, 1, 0)
    links.start(links.stop.wait)
    started = set(threading.enumerate()) - before
    links.close()
    for thread in started:
        thread.join(60)
    assert not any(thread.is_alive() for thread in started)
    assert (type(links.failure), links.stop.is_set()) == (ZeroDivisionError, True)


def test_a_caller_reads_each_answer_and_pauses_only_if_no_weights_are_wanted(links):
    answers = [Letter(protocol=PROTOCOL, wants={"a": -1}), Letter(protocol=PROTOCOL), Letter()]
    requests, pauses_s = [], []

    def ask(request, limit):
        requests.append(msgspec.msgpack.decode(request, type=Letter))
        return msgspec.msgpack.encode(answers.pop(0)) if answers else b""

    links.stop.wait = pauses_s.append
    links._converse("b", member("b").curve, SimpleNamespace(ask=ask))
    assert [one.parcel is not None for one in requests] == [False, True, False, False]
    assert [pause_s > 0 for pause_s in pauses_s] == [False, True]
    assert __version__ in requests[-1].refusal


def test_a_site_is_heard_through_a_relay_until_it_speaks_itself(links):
    relayed = Letter(protocol=PROTOCOL, statuses=[Site("c", founded()).replica.signed["c"]])
    links._answer(member("b").curve, "host", msgspec.msgpack.encode(relayed))
    assert links.relay_of("c") == "b"
    links._answer(member("c").curve, "host", msgspec.msgpack.encode(relayed))
    assert links.relay_of("c") is None
