"""Whom a site lets in with a ticket, how much it reads from whom, and what its folder keeps."""

import threading
from types import SimpleNamespace

import msgspec
import pytest
import torch

from p2pgan.errors import RecordError
from p2pgan.record import schema
from p2pgan.study import links as links_module
from p2pgan.study._traffic import TrafficLog
from p2pgan.study.agreement import Vote
from p2pgan.study.folder import Invitation, Others, SiteFile, StudyFolder
from p2pgan.study.links import Application, Links, Welcome
from p2pgan.study.members import PROTOCOL
from p2pgan.study.replica import Letter, Replica
from tests.study.world import CODEC, VALUES, Site, founded, member, signer

GUEST, NEVER = b"g" * 32, 1e12


@pytest.fixture
def folder(tmp_path):
    folder = StudyFolder(tmp_path)
    folder.site = SiteFile(name="a", data="", contacts={"b": "ticket", "c": "ticket"})
    folder.signer = signer("a")
    return folder


@pytest.fixture
def links(folder):
    return Links(folder, Site("a", founded("ab")).replica, threading.RLock(), lambda line: None)


def invite(folder, name="c", **more):
    terms = {"name": name, "curve": GUEST, "expires_s": NEVER} | more
    folder.write(f"tickets/{name.encode().hex() * 32}.json", Invitation(**terms))


def apply(links, name):
    request = Application(keys=member(name)[:2] if name else None, protocol=PROTOCOL)
    answer = links._answer(GUEST, "::ffff:127.0.0.1", msgspec.msgpack.encode(request))
    return msgspec.msgpack.decode(answer, type=Welcome)


@pytest.mark.parametrize("is_steward", [False, True])
def test_a_ticket_admits_one_site_which_may_ask_again_if_the_answer_was_lost(
    links, folder, is_steward
):
    invite(folder, is_steward=is_steward)
    members = links._replica.members
    folder.write("terms.msgpack", members.founding)
    assert (apply(links, "").founding, members.current) == (members.founding, ["a", "b"])
    welcome = apply(links, "c")
    assert (welcome.refusal, welcome.host, welcome.has_ended) == ("", "127.0.0.1", False)
    assert folder.members().admitted["c"][:3] == member("c", is_steward=is_steward)[:3]
    assert apply(links, "c") == welcome
    for other in ("x", ""):
        assert "was used already" in apply(links, other).refusal
    members.order(signer("a"), "end")
    assert apply(links, "c").has_ended


@pytest.mark.parametrize(
    ("terms", "keys", "reason"),
    [
        ({"expires_s": 1}, "c", "has expired"),
        ({"expires_s": 1}, "", "has expired"),
        ({"expires_s": 0}, "c", "was withdrawn"),
        ({}, "b", "another site's key"),
        ({"name": "B"}, "", "already named"),
    ],
)
def test_a_bad_ticket_admits_nobody_and_shows_nothing_of_the_study(
    links, folder, terms, keys, reason
):
    invite(folder, **terms)
    welcome = apply(links, keys)
    assert reason in welcome.refusal
    assert (welcome.founding, links._replica.members.current) == (None, ["a", "b"])


def test_a_site_reads_weights_only_from_members_and_nothing_from_strangers(links, folder):
    invite(folder)
    links._replica.members.change(signer("a"), "d", member("d"))
    links._replica.members.change(signer("a"), "d", None)
    keys = member("x").curve, GUEST, member("d").curve, member("b").curve
    stranger, guest, removed, current = map(links._limit_of, keys)
    assert 0 == stranger < guest < 10_000 < removed <= current - 2 * 4 * VALUES
    assert (links._key_of("b"), links._key_of("d")) == (member("b").curve, None)
    answer = links._answer(member("d").curve, "host", b"too long to be read")
    assert len(msgspec.msgpack.decode(answer, type=Letter).entries) == 3


def test_of_two_sites_that_reach_each_other_only_the_first_keeps_calling(folder, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 100.0)
    monkeypatch.setattr(links_module, "time", clock)
    links = Links(folder, Site("b", founded()).replica, threading.RLock(), print)
    assert not links._is_called_by("a")
    for name in "ac":
        links._answer(member(name).curve, "host", msgspec.msgpack.encode(Letter(protocol=PROTOCOL)))
    assert [links._is_called_by(name) for name in "ac"] == [True, False]
    clock.monotonic = lambda: 110.0
    assert not links._is_called_by("a")


def test_the_log_has_each_transfer_with_its_author_its_fate_and_all_its_bytes(folder):
    a, b, c = (Site(name, founded()).replica for name in "abc")
    sent, received = [], []
    sender, receiver = TrafficLog(b, ["G"], sent.append), TrafficLog(a, ["G"], received.append)
    links = Links(folder, a, threading.RLock(), print, receiver)
    c.contribute(torch.ones(VALUES), 1)
    weights = Letter(parcel=c.contributions["c"].parcel(), statuses=[c.signed["c"]])
    sizes = []
    for letter in (weights, msgspec.structs.replace(weights, result=b"unvoted"), Letter()):
        numbered, data = sender.sending("a", letter)
        links._hear("b", numbered, len(data), a.read)
        sizes.append(len(data))
    assert [(one.origin, one.bytes) for one in sent] == [("c", 4 * VALUES)] * 2 + [(None, 7)]
    assert [one.exchange for one in received[::2]] == [one.exchange for one in sent]
    assert len({one.exchange for one in sent}) == 3
    assert [*map(type, received[1::2])] == [schema.VectorMixed, *[schema.VectorDropped] * 2]
    for log in (sender, receiver) * 2:
        log.flush()
    assert (len(sent), len(received)) == (4, 7)
    for tallies in (sent[-1].sent, received[-1].received):
        counts = [(one.messages, one.payload_bytes) for one in tallies.values()]
        assert counts == [(2, 8 * VALUES), (1, 7), (1, 0)]
        assert sum(one.bytes for one in tallies.values()) == sum(sizes)
    assert (links._relays["c"], links.relay_of("c")) == ("b", "b")


@pytest.mark.parametrize(
    ("chosen", "is_private", "tells"),
    [(None, False, True), (None, True, False), (True, True, True), (False, False, False)],
)
def test_a_private_site_shares_its_scores_only_if_it_chooses_to(chosen, is_private, tells):
    config = SimpleNamespace(privacy=SimpleNamespace(is_on=is_private))
    assert SiteFile(name="a", data="", shares_scores=chosen).tells_scores(config) == tells


def test_a_site_awaits_only_valid_unused_tickets_and_prefers_an_address_from_its_user(folder):
    for name, expires_s in (("b", NEVER), ("c", NEVER), ("d", 1)):
        invite(folder, name, expires_s=expires_s)
    assert folder.invited(founded("ab")) == ["c"]
    folder.write("contacts.json", {"b": "user"})
    assert folder.contacts() == {"b": "user", "c": "ticket"}


def test_a_restart_keeps_a_site_s_weights_and_vote_even_if_the_others_are_unreadable(
    folder, tmp_path
):
    def restored():
        replica = Replica(folder.members(), signer("a"), CODEC, lambda: None, print)
        folder.restore(replica, said.append)
        return replica

    (a, b), said = (Site(name, founded("ab")).replica for name in "ab"), []
    b.contribute(torch.ones(VALUES), 3)
    a.results["1" * 64] = b"accepted"
    a.declare(vote=Vote(value="1" * 64))
    folder.write("terms.msgpack", a.members.founding)
    folder.save_own(a)
    folder.write("others.msgpack", Others([b.signed["b"]], [b.contributions["b"].parcel()]))
    again = restored()
    assert (again.statuses, again.results) == ({"a": a.status, "b": b.status}, a.results)
    assert (again.iterations(), again.present(0), said) == ({"a": 0, "b": 3}, ["a"], [])
    (tmp_path / "study/others.msgpack").write_bytes(b"damaged")
    assert (restored().iterations(), len(said)) == ({"a": 0}, 1)
    (tmp_path / "study/own.msgpack").write_bytes(b"damaged")
    with pytest.raises(RecordError, match="cannot read"):
        restored()
