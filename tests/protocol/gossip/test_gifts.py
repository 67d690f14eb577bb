"""A newcomer fetches its first networks from one neighbor after another."""

from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.gifts import ASK_AGAIN_S, FETCH_TIMER, Gifts
from tests.protocol.cores import Node, arrival_from


def gifts_of(node, *, is_wanted):
    return Gifts(node.core, node.neighborhood, node.exchanges, is_wanted=is_wanted)


def test_neighbors_are_asked_in_turn_and_one_at_a_time():
    node = Node()
    gifts = gifts_of(node, is_wanted=True)
    for _ in range(2):
        gifts.welcomed()
    assert node.timer(FETCH_TIMER) == ASK_AGAIN_S
    for _ in range(3):
        gifts.ask_again()
    assert [order.peer for order in node.told(do.Send)] == [*"BCBC"]


def test_only_the_first_gift_from_an_asked_neighbor_is_taken():
    node, gift = Node(), arrival_from("B", "gift")
    gifts = gifts_of(node, is_wanted=True)
    gifts.welcomed()
    assert gifts.unwanted(arrival_from("C", "gift")) == "not_asked"
    gifts.ask_again()
    assert gifts.unwanted(gift) == ""
    gifts.take(gift)
    assert gifts.unwanted(arrival_from("C", "gift")) == "not_asked"
    assert gifts.adopted() is gift
    assert (gifts.unwanted(gift), gifts.held_bytes()) == ("not_asked", 0)


def test_a_request_is_answered_once_the_link_is_up_and_its_repetition_only_after_a_while():
    node = Node()
    gifts, link = gifts_of(node, is_wanted=False), node.neighborhood.links["B"]
    node.disconnect("B")
    gifts.give(link, round=3, iterations=30)
    assert (gifts.owes(link), node.sent()) == (True, [])
    node.connect("B")
    for node.core.now, sent in [(0.0, [30]), (ASK_AGAIN_S - 0.1, []), (ASK_AGAIN_S, [30])]:
        gifts.give(link, round=3, iterations=30)
        assert (gifts.owes(link), [order.number for order in node.sent()]) == (False, sent)
