"""The common sum among machines: everybody gets it, exactly, and each node tells one key only."""

import dataclasses
from itertools import combinations

import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.common_sum import SharingPeer
from p2pgan.protocol.messages import Member, Summing
from p2pgan.protocol.settings import PeerSettings
from tests.protocol.sharing.sharers import COMPLETE, RING, Sharers, common, sum_of


@pytest.mark.parametrize("edges", [COMPLETE, RING])
@pytest.mark.parametrize("seed", range(3))
def test_everybody_gets_the_sum_of_all(edges, seed):
    party = Sharers(edges, seed=seed)
    party.start()
    party.settle()
    party.check_closed()
    party.check_accounts()
    nodes = "".join(sorted(party.members))
    for node in party.members:
        party.check(node, nodes)
        assert party.members[node].kinds("statistics_shared") == [{"nodes": len(nodes)}]


def test_who_has_too_few_images_gives_none_and_knows_the_sum():
    party = Sharers(RING, alone="c")
    party.start()
    party.settle()
    for node in party.members:
        party.check(node, "abde")
    assert not party.keys["c"]


@pytest.mark.parametrize(
    ("covers", "is_summed"),
    [((0.5, 0.5, 0.5), True), ((0.25, 0.5, 1.0), False), ((0.125, 0.125, 0.125), False)],
)
def test_small_sites_sum_only_what_no_member_can_take_apart(covers, is_summed):
    party = Sharers(COMPLETE, covers=dict(zip("abc", covers, strict=True)))
    party.start()
    party.settle()
    for node in party.members:
        party.check(node, *["abc"] * is_summed)
    assert any(party.keys.values()) == is_summed


def test_two_make_no_sum():
    party = Sharers(COMPLETE, alone="c")
    party.start()
    party.settle()
    assert party.totals == dict.fromkeys("abc", ())
    assert not any(party.keys.values())


def test_who_hears_through_a_single_neighbor_gives_none():
    party = Sharers((*COMPLETE, ("c", "d")))
    party.start()
    party.settle()
    for node in "abcd":
        party.check(node, "abc")


def test_who_comes_later_knows_the_sum_and_stays_out_of_it():
    party = Sharers(tuple(combinations("abcd", 2)), wait_s=1.0)
    party.start(*"abc")
    party.settle(until=lambda: all(party.common(node).totals for node in "abc"))
    party.start("d")
    party.settle()
    for node in "abcd":
        party.check(node, "abc")


def test_three_that_come_later_make_a_sum_of_their_own():
    party = Sharers(tuple(combinations("abcdef", 2)), wait_s=1.0)
    party.start(*"abc")
    party.settle(until=lambda: all(party.common(node).totals for node in "abc"))
    party.start(*"def")
    party.settle()
    for node in "abcdef":
        party.check(node, "abc", "def")


def parts_of(party, node):
    return len(party.common(node)._parts)


def test_who_comes_amid_it_is_in_it():
    """Masked sums for one roster are out, and no key: all begin anew."""
    party = Sharers(tuple(combinations("abcd", 2)), wait_s=1.0)
    party.start(*"abc")
    party.settle(until=lambda: any(parts_of(party, node) for node in "abc"))
    party.frozen = {"a"}
    party.start("d")
    party.settle(until=lambda: parts_of(party, "d") > 0 or party.now > 60)
    party.frozen = set()
    party.settle()
    rosters = {total.nodes for totals in party.totals.values() for total in totals}
    assert rosters <= {(*"abcd",), (*"abc",)}
    assert len(rosters) == 1


@pytest.mark.parametrize("seed", range(4))
def test_who_is_started_again_before_it_tells_its_key_tells_it_then(seed):
    party = Sharers(RING, seed=seed, iterations=400)
    party.start()
    party.settle(until=lambda: sum(map(len, party.keys.values())) == 2)
    (node, *_) = [name for name, keys in party.keys.items() if not keys]
    neighbors = party.members[node].settings.neighbors
    for connection in party.connections.values():
        if node in (connection.caller, connection.callee):
            party.take(("down", connection.caller, connection.callee))
    again = common(node, seed, boot="again")
    party.add(node, neighbors, boot="again", is_again=True, common=again)
    party.start(node)
    party.settle(until=lambda: all(party.common(name).totals for name in party.members))
    for name in party.members:
        (total,) = party.common(name).totals.values()
        assert total.data == sum_of("abcde")


def test_who_goes_on_from_a_checkpoint_knows_the_sum_and_gives_nothing_more():
    party = Sharers(COMPLETE, checkpoint_every=1)
    party.start()
    party.settle()
    settings, state = party.members["a"].settings, party.members["a"].states[-1]
    assert isinstance(settings, PeerSettings)
    again = common("a", boot="again")
    alone = machine_of(dataclasses.replace(settings, state=state, common=again))
    (total,) = alone.totals()
    assert total.data == sum_of("abc")
    told = alone.handle(ev.Started(), 0.0)
    assert not any(isinstance(one, do.Describe) for one in told)


def test_two_scorers_refuse_each_other_and_one_that_shares_none_gets_along():
    party = Sharers(tuple(combinations("abcde", 2)), scorers={"d": "mnist", "e": ""}, iterations=10)
    party.start()
    party.settle()
    refused = {
        (node, fields["peer"], fields["reason"]) for node, fields in party.logged("peer_refused")
    }
    others = {(node, "d") for node in "abc"}
    assert refused == {(a, b, "scorer") for pair in others for a, b in (pair, pair[::-1])}
    assert {fields["peer"] for fields in party.members["e"].kinds("peer_joined")} == {*"abcd"}


def test_who_has_said_that_it_shares_nothing_is_not_heard():
    party = Sharers(COMPLETE, scorers={"c": ""})
    party.start()
    party.settle(until=lambda: party.common("a")._neighborhood.links["c"].is_ready)
    link = party.common("a")._neighborhood.links["c"]
    assert not party.common("a").hear(link, Summing(clock=1))


@pytest.mark.parametrize(
    ("state", "is_left_out"), [("dead", True), ("left", True), ("suspect", False)]
)
def test_a_silent_node_is_left_out_of_the_sum_only_once_it_is_dead_or_has_left(
    monkeypatch, state, is_left_out
):
    party = Sharers(tuple(combinations("abcd", 2)))
    party.start()
    party.settle(until=lambda: not party.steps())  # all are ready, and none has masked its sums
    party.frozen = {"d"}
    rows = [
        Member(node=node, boot=node, state=state if node == "d" else "alive") for node in "abcd"
    ]
    monkeypatch.setattr(SharingPeer, "members", lambda _: rows)
    party.settle(until=lambda: party.now > 20)
    for node in "abc":
        totals = [(total.nodes, total.data) for total in party.common(node).totals.values()]
        assert totals == ([(tuple("abc"), sum_of("abc"))] if is_left_out else [])
