"""HyParView between a few machines, without sockets."""

from itertools import combinations

import numpy as np
import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import MAX_HEADER_BYTES, encode
from p2pgan.protocol.membership.hyparview import MAX_ERRANDS, MAX_EVICTIONS, PASSIVE_AT
from p2pgan.protocol.messages import (
    MAX_ADDRESS_CHARS,
    MAX_CONTACTS,
    MAX_COUNT,
    MAX_NAME_CHARS,
    Contact,
    Disconnect,
    ForwardJoin,
    Join,
    Leave,
    Neighbor,
    NeighborReply,
    Ping,
    Pong,
    Refuse,
    Rumors,
    Shuffle,
    ShuffleReply,
    Welcome,
)
from tests.protocol.viewers import ACTIVE, PASSIVE, Viewers, contact

FULL = list(combinations("abcd", 2))
"""Every active view is full."""


def is_accepted(party, caller, request):
    (reply,) = (one for one in party.call("a", caller, request) if isinstance(one, NeighborReply))
    return reply.is_accepted


def test_a_newcomer_gets_networks_and_neighbors_by_walks():
    party = Viewers(["ab", "ac"])
    party.run(2.0)
    party.come("n", "a")
    party.run(0.5)  # before it could fill its view itself
    assert party.neighbors("n") == {"a", "b", "c"}
    assert all("n" in party.neighbors(node) for node in "abc")
    assert party.members["n"].kinds("vector_received")[0]["purpose"] == "gift"


def test_a_full_view_makes_room_for_urgent_requests_alone():
    party = Viewers(FULL)
    assert not is_accepted(party, "x", Neighbor(clock=0))
    assert is_accepted(party, "x", Neighbor(clock=0, is_urgent=True))
    (dropped,) = party.views("a").passive
    party.settle(until=lambda: "a" not in party.views(dropped).active)
    assert party.losses_of("a") == [(dropped, "detached")]
    assert party.losses_of(dropped) == [("a", "detached")]


def test_callers_displace_few_neighbors_in_a_turn():
    party = Viewers(FULL)
    assert sum(is_accepted(party, f"x{i}", Join(clock=0)) for i in range(9)) == MAX_EVICTIONS


def test_a_ping_from_outside_the_view_is_told_so():
    answers = Viewers(["ab"]).call("a", "x", Ping(clock=0, number=0, digest=b""))
    assert isinstance(answers[-1], Disconnect)


def test_shuffles_make_members_known_that_replace_the_dead():
    party = Viewers(["ab", "bc"])
    party.run(12.0)
    party.kill("b")
    party.run(5.0)
    assert (party.neighbors("a"), party.neighbors("c")) == ({"c"}, {"a"})


def test_sides_with_full_views_find_each_other_again():
    party = Viewers([*FULL, *combinations("wxyz", 2)])
    party.views("a").miss(contact("w"), displaces=True)
    party.run(11.0)
    assert any(party.neighbors(node) & {*"wxyz"} for node in "abcd")


def test_a_neighbor_that_leaves_is_neither_dead_nor_kept():
    party = Viewers(["ab"])
    party.tell("b", ev.StopRequested(reason="stopped"))
    party.run(4.0)
    assert party.losses_of("a") == [("b", "left")]
    assert [row.node for row in party.links("a").membership.rows()] == ["a"]


def test_only_known_members_enter_a_view():
    party = Viewers(["ab"], knows=lambda node: node in "abk")
    assert [type(one) for one in party.call("a", "x", Join(clock=0))] == [Refuse]
    party.says("b", "a", ForwardJoin(clock=0, newcomer=contact("x"), steps=0))
    came = (contact("y"), contact("k"))
    party.says("b", "a", Shuffle(clock=0, origin=contact("b"), contacts=came, steps=0))
    assert [*party.views("a").passive] == ["k"]
    assert ("a", "x") not in party.connections


def test_walks_of_strangers_and_unasked_answers_change_nothing():
    party = Viewers(["ab"])
    shuffle = Shuffle(clock=0, origin=contact("y"), contacts=(), steps=0)
    reply = ShuffleReply(clock=0, contacts=(contact("z"),))
    party.call("a", "x", shuffle, reply, NeighborReply(clock=0, is_accepted=True))
    assert [row.node for row in party.links("a").membership.rows()] == ["a", "b"]


def test_a_neighbor_that_invents_members_fills_no_memory():
    party = Viewers(["ab"])
    for turn in range(3):
        for i in range(100):
            one = contact(f"x{turn}-{i}")
            party.says("b", "a", Shuffle(clock=0, origin=one, contacts=(), steps=0))
        party.run(1.0)
    assert len(party.views("a").passive) <= PASSIVE
    assert sum(node == "a" for node, _ in party.connections) <= ACTIVE + MAX_ERRANDS
    assert party.neighbors("a") == {"b"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_order_of_messages_breaks_a_node(seed):
    """The party validates all invariants after every event."""
    party, rng = Viewers(FULL), np.random.default_rng(seed)
    names = [*"abcd", *(f"x{i}" for i in range(50))]

    def any_of(choices):
        return choices[rng.integers(len(choices))]

    for step in range(600):
        one, flag = contact(any_of(names)), bool(rng.integers(2))
        message = any_of(
            [
                Join(clock=0),
                Neighbor(clock=0, is_urgent=flag),
                NeighborReply(clock=0, is_accepted=flag),
                Disconnect(clock=0),
                ForwardJoin(clock=0, newcomer=one, steps=3 * flag),
                Shuffle(clock=0, origin=one, contacts=(contact(any_of(names)),), steps=int(flag)),
                ShuffleReply(clock=0, contacts=(one,)),
                Ping(clock=0, number=0, digest=b""),
                Pong(clock=0, number=0),
                Rumors(clock=0, rows=()),
                Welcome(clock=0, node=one.node, boot="boot", round=0),
                Leave(clock=0),
            ]
        )
        peer = any_of([*party.views("a").active, any_of(names[4:])])
        party.says(peer, "a", message) if flag else party.call("a", peer, message)
        if step % 40 == 0:
            party.run(1.0)
    assert party.members["a"].phase == "training"


def test_the_longest_shuffle_fits_into_a_header():
    one = Contact(node="\U0001f600" * MAX_NAME_CHARS, address="a" * MAX_ADDRESS_CHARS)
    shuffle = Shuffle(clock=MAX_COUNT, origin=one, contacts=(one,) * (MAX_CONTACTS - 1), steps=6)
    assert len(encode(shuffle)[0]) <= MAX_HEADER_BYTES


@pytest.mark.parametrize(("steps", "passive"), [(PASSIVE_AT, ["x"]), (PASSIVE_AT + 1, [])])
def test_a_join_s_walk_goes_on_a_step_shorter_and_is_noted_halfway(steps, passive):
    party = Viewers(["ab", "ac"])
    walk = ForwardJoin(clock=0, newcomer=contact("x"), steps=steps)
    told = party.members["a"].machine.handle(ev.Answered(peer="b", message=walk), party.now)
    assert [(order.peer, order.message.steps) for order in told] == [("c", steps - 1)]
    assert [*party.views("a").passive] == passive
