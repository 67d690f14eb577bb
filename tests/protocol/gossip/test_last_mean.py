"""One node's part in the last mean: every network counts once, and a failure is reported."""

import pytest

from p2pgan.protocol.gossip.last_mean import LastMean
from p2pgan.protocol.gossip.shared_work import ROUND
from p2pgan.protocol.messages import Branch
from tests.protocol.cores import arrival_from
from tests.protocol.gossip.nodes import WAIT_S, Summing


def leaf():
    """Returns a node that has just sent its networks to the root `B`, and that transfer."""
    node = Summing()
    node.hear("B", "B", attempt=1)
    node.hear("C", "B", attempt=1, parent="B")
    node.advance()
    (order,) = node.sent()
    assert (order.peer, order.purpose, order.weight) == ("B", "average", 1.0)
    return node, order


def summed_leaf():
    node, order = leaf()
    node.mean.answered(node.answer(order), "")
    node.advance()
    return node


def test_a_leaf_sends_its_networks_once_and_is_summed_when_they_are_accepted():
    node, order = leaf()
    node.advance()
    assert node.said("B")[-1].state == "summing"
    node.mean.answered(node.answer(order), "")
    node.advance()
    told = node.said("B")[-1]
    assert (told.state, told.parent, told.nodes) == ("summed", "B", 1)
    assert node.sent() == []


def test_handed_weight_comes_back_when_the_parent_is_lost_and_is_sent_again_on_its_return():
    node = summed_leaf()
    node.lose("B")
    node.connect("B", boot="restarted")
    node.mean.welcomed("B")
    node.hear("B", "B", attempt=1)
    node.advance()
    assert node.weights_sent() == [("B", 1.0)]


@pytest.mark.parametrize("is_disconnected", [True, False], ids=["disconnected", "silent"])
def test_weight_that_a_vanished_parent_took_goes_to_the_next_parent(is_disconnected):
    node = summed_leaf()
    if is_disconnected:
        node.lose("B")
    node.core.now = WAIT_S + 1
    node.hear("C", "C", attempt=2)
    node.advance()
    assert node.weights_sent() == [("C", 1.0)]


def test_weight_that_a_living_neighbor_holds_is_not_sent_to_a_new_parent():
    node = summed_leaf()
    node.hear("B", "C", attempt=2, parent="C")
    node.hear("C", "C", attempt=2)
    node.advance()
    told = node.said("C")[-1]
    assert (told.state, told.parent) == ("summed", "C")
    assert node.sent() == []


def test_a_node_that_loses_its_parent_begins_a_higher_tree():
    node = summed_leaf()
    node.lose("B")
    node.advance()
    told = node.said("C")[-1]
    assert (told.state, told.root, told.attempt, told.parent) == ("summing", "A", 2, "")


@pytest.mark.parametrize(
    ("tree", "joined"),
    [
        ({"root": "B", "progress": 2 * ROUND}, ("B", 0, "B")),
        ({"root": "B", "progress": 0}, ("A", 0, "")),
        ({"root": "B", "progress": 0, "attempt": 1}, ("B", 1, "B")),
        ({"root": "B", "progress": 2 * ROUND, "state": "training"}, ("A", 0, "")),
        ({"root": "A", "attempt": 3}, ("A", 4, "")),
    ],
    ids=["further", "behind", "later attempt", "still training", "from before a restart"],
)
def test_the_tree_of_the_latest_attempt_and_then_of_most_progress_wins(tree, joined):
    node = Summing()
    node.hear("B", **tree)
    node.advance()
    told = node.said("B")[-1]
    assert (told.root, told.attempt, told.parent) == joined


def test_a_state_that_was_overtaken_on_the_way_is_ignored():
    node = Summing("B")
    node.hear("B", "B", attempt=1, clock=8)
    node.hear("B", "B", "training", clock=7)
    node.advance()
    assert node.weights_sent() == [("B", 1.0)]


def test_networks_that_have_diverged_are_not_sent():
    node = Summing("B", None)
    node.hear("B", "B")
    node.advance()
    assert (node.sent(), node.said("B")[-1].state) == ([], "summed")


def test_a_parent_merges_by_weight_and_hands_on_the_sum():
    node = Summing(members="ABCDE")
    node.hear("B", "B", progress=2 * ROUND)
    node.hear("C", "B", progress=2 * ROUND, parent="A")
    shares = tuple((child, 1 / 3) for child in "CDE")
    came = arrival_from("C", "average", weight=3.0, number=ROUND, shares=shares)
    node.mean.keep(came, round=9)
    assert node.advance() is None, "the child has yet to say that it is summed"
    node.hear("C", "B", "summed", progress=2 * ROUND, parent="A", nodes=3)
    mix = node.advance()
    assert (mix.own, mix.weights) == (1.0, (3.0,))
    node.mean.merged(mix, {came.exchange: 0.75}, ())
    node.advance()
    (order,) = node.sent()
    assert (order.peer, order.weight, order.number) == ("B", 4.0, ROUND)
    node.mean.answered(node.answer(order), "")
    node.advance()
    assert (node.said("B")[-1].nodes, node.mean.lead) == (4, ROUND)


def test_a_root_that_has_diverged_is_no_part_of_the_mean():
    node = Summing("B", None)
    node.hear("B", "A", "summed", progress=0, parent="A", nodes=1)
    node.mean.keep(arrival_from("B", "average", weight=1.0), round=9)
    assert node.advance().own == 0
    node.advance()
    assert node.mean.held.number == 1


def test_the_root_sends_the_mean_to_its_children_and_ends_when_all_neighbors_have_it():
    node = Summing()
    node.hear("B", "A", "summed", parent="A", nodes=2)
    node.advance()
    assert (node.mean.held, node.mean.waits_for()) == (None, ["C"])
    node.hear("C", "A", "summed", parent="B", nodes=1)
    node.advance()
    node.advance()
    (order,) = node.sent()
    assert (order.peer, order.purpose, order.origin, order.number) == ("B", "adopt", "A", 3)
    for peer in "BC":
        assert not node.mean.is_over
        node.hear(peer, "A", "done", nodes=3)
        node.advance()
    assert (node.mean.is_over, node.mean.failure) == (True, "")


def test_only_a_greater_mean_from_the_parent_is_taken():
    node = summed_leaf()
    assert node.mean.unwanted(arrival_from("C", "average")) == ""
    assert node.mean.unwanted(arrival_from("C", "adopt", origin="B", number=2)) == "late"
    assert node.mean.unwanted(arrival_from("B", "adopt", origin="B", number=2)) == ""
    node.adopt(nodes=2)
    assert node.mean.unwanted(arrival_from("C", "average")) == "finished"
    node.hear("C", "C", "done", nodes=3)
    node.advance()
    assert node.mean.unwanted(arrival_from("C", "adopt", origin="C", number=1)) == "late"
    assert node.mean.unwanted(arrival_from("C", "adopt", origin="C", number=3)) == ""
    node.mean.end()
    assert node.mean.unwanted(arrival_from("C", "adopt", origin="C", number=3)) == "finished"


def test_a_parent_that_refuses_the_networks_three_times_is_left_out():
    node = Summing("B")
    node.hear("B", "B", attempt=1)
    for _ in range(3):
        node.advance()
        (order,) = node.sent()
        node.mean.answered(node.answer(order, "norm"), "norm")
    node.advance()
    assert node.sent() == []
    assert "the mean lacks" in node.mean.failure


@pytest.mark.parametrize(
    ("times", "is_lost", "until_s"),
    [
        ({}, True, WAIT_S),
        ({}, False, WAIT_S),
        ({"transfer_s": 7.0}, False, WAIT_S + 7),
        ({"wait_s": 1.0}, False, 10.0),
    ],
    ids=["lost", "silent", "silent on a slow link", "silent with a short wait"],
)
def test_a_missing_neighbor_is_waited_for_only_so_long(times, is_lost, until_s):
    node = Summing("B", **times)
    node.hear("B", "B", "training")
    if is_lost:
        node.lose("B")
    node.advance(until_s - 0.5)
    assert (node.mean.held, node.mean.waits_for()) == (None, ["B"])
    node.advance(until_s + 0.5)
    assert (node.mean.is_over, node.mean.held.number) == (True, 1)


@pytest.mark.parametrize(("trained_s", "until_s"), [(0.0, 30 * WAIT_S), (5000.0, 5000.0)])
def test_the_step_fails_when_a_neighbor_answers_but_never_comes(trained_s, until_s):
    node = Summing("B", trained_s=trained_s)
    for node.core.now in (until_s - 1, until_s):
        assert not node.mean.is_over
        node.hear("B", "B", "training")
        node.advance()
    assert node.mean.is_over
    assert "did not finish their mean in time" in node.mean.failure


@pytest.mark.parametrize(
    ("nodes", "left", "fails"), [(2, "", True), (3, "", False), (2, "C", False)]
)
def test_a_mean_is_a_failure_unless_its_nodes_outnumber_the_missing_ones(nodes, left, fails):
    node = Summing("BCD")
    for peer in "CD":
        node.hear(peer, peer, "training")
        node.lose(peer)
    for peer in left:
        node.neighborhood.leaves(node.neighborhood.links[peer])
    node.adopt(nodes)
    assert ("the mean lacks" in node.mean.failure) == fails
    node.mean.record()
    assert node.logged("averaged") == [{"nodes": nodes, "origin": "B", "unconfirmed": ["C", "D"]}]


def test_a_greater_mean_that_never_arrives_is_a_failure():
    node = Summing()
    node.adopt(nodes=2)
    node.hear("C", "C", "done", nodes=3)
    assert "did not reach this node" in node.mean.failure


def test_a_waiting_node_asks_again_every_two_seconds():
    node = summed_leaf()
    node.said("B")
    for now, asks in [(1.9, []), (2.0, [True]), (3.9, []), (4.0, [True])]:
        node.advance(now)
        assert [told.asks for told in node.said("B")] == asks


@pytest.mark.parametrize(
    ("asks", "answers", "replies"), [(True, True, 1), (True, False, 0), (False, True, 0)]
)
def test_a_question_is_answered_unless_the_node_is_held_up(asks, answers, replies):
    node = Summing()
    node.mean.hear("B", Branch(clock=1, state="summing", root="B", asks=asks), answers=answers)
    assert len(node.said("B")) == replies


def test_a_node_that_still_trains_puts_off_a_branch():
    node = Summing()
    early = LastMean(node.core, node.mean.settings, node.neighborhood, node.exchanges)
    assert early.unwanted(arrival_from("B", "average")) == "busy"


def test_without_a_wait_a_neighbor_that_still_trains_is_left_behind():
    node = Summing("B", wait_s=0.0)
    node.hear("B", "B", "training")
    node.advance()
    assert node.mean.participants == 1


def test_a_parent_waits_only_for_the_children_that_are_not_summed():
    node = Summing()
    node.hear("B", "A", "summed", parent="A", nodes=1)
    node.hear("C", "A", parent="A")
    assert node.mean.waits_for() == ["C"]


def test_a_node_that_has_the_greatest_mean_asks_for_no_other():
    node = Summing()
    node.adopt(nodes=3)
    assert node.said("B")[-1].parent == ""
