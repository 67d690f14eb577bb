"""In the last mean, a node counts by its merged work, and the guard checks every arrival."""

import pytest

from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.shared_work import ROUND, Contribution
from tests.protocol.cores import arrival_from
from tests.protocol.gossip.nodes import WAIT_S, Summing

RUN = 100 * ROUND


class Weighed(Summing):
    """One of the nodes `A` to `F`, which has done a `part` of the run's work."""

    def __init__(self, part=1.0, suspects=(), progress=RUN):
        super().__init__(members="ABCDEF")
        self.mean.count_by(Contribution(progress, int(part * RUN), is_in_step=True), suspects)
        self.mean.begin(0.0, is_sound=True)

    def hear(self, peer, root, state="summing", **fields):
        super().hear(peer, root, state, **{"progress": RUN, "own_progress": RUN} | fields)

    def gather(self, **fields):
        """Returns the merge of the branch of `C` and `D`, on its way to the root `B`."""
        self.hear("B", "B", attempt=1)
        self.hear("C", "B", "summed", attempt=1, parent="A", nodes=2)
        usual = {"weight": 1.5, "number": RUN, "shares": (("C", 2 / 3), ("D", 1 / 3))}
        self.mean.keep(arrival_from("C", "average", **usual | fields), round=9)
        return self.advance()

    def offer_mean(self, nodes=6):
        came = arrival_from(
            "B", "adopt", origin="B", number=nodes, shares=(("A", 0.25), ("B", 0.75))
        )
        self.hear("B", "B", "done", nodes=nodes)
        self.advance()
        assert self.mean.unwanted(came) == ""
        self.mean.keep(came, round=9)
        assert self.mean.unwanted(came) == "late"
        self.advance()
        return came

    def dropped(self):
        return [(one["peer"], one["reason"]) for one in self.logged("vector_dropped")]


@pytest.mark.parametrize("suspects", [None, ()], ids=["unguarded", "guarded"])
def test_a_parent_hands_on_the_weight_and_the_shares_of_its_branch(suspects):
    node = Weighed(part=0.5, suspects=suspects)
    mix = node.gather()
    assert (mix.own, mix.weights, isinstance(mix, do.GuardedMix)) == (0.5, (1.5,), suspects == ())
    node.mean.merged(mix, {mix.arrivals[0].exchange: 0.75}, ())
    node.advance()
    (order,) = node.sent()
    assert (order.peer, order.weight, order.number, order.round) == ("B", 2.0, RUN, 9)
    assert dict(order.shares) == pytest.approx({"A": 0.25, "C": 0.5, "D": 0.25})
    assert (node.said("B")[-1].own_progress, node.mean.lead) == (RUN, RUN)


def test_a_branch_gets_no_weight_beyond_its_nodes_nor_for_the_receiver():
    assert Weighed().gather(weight=50.0).weights == (1.5,)
    assert Weighed().gather(weight=2.0, shares=(("A", 0.5), ("C", 0.5))).weights == (1.0,)


@pytest.mark.parametrize(
    ("progress", "claim", "rounds"),
    [(RUN, RUN, 0), (RUN - 2 * ROUND, RUN, 2), (RUN, RUN - ROUND, 1), (RUN, 2 * RUN, 0)],
)
def test_the_guard_allows_for_the_lag_of_either_side(progress, claim, rounds):
    assert Weighed(progress=progress).gather(number=claim).apart == (rounds,)


def test_a_branch_that_is_out_of_line_adds_nothing_and_is_left_out():
    node = Weighed()
    mix = node.gather()
    node.mean.merged(mix, {mix.arrivals[0].exchange: 0.0}, [mix.arrivals[0].exchange])
    node.advance()
    (order,) = node.sent()
    assert (order.weight, order.shares, node.mean.left_out) == (1.0, (("A", 1.0),), {"C"})


@pytest.mark.parametrize(
    ("suspects", "reason", "is_merged"),
    [("C", "late", False), ((), "norm", False), ((), "late", True), (None, "norm", True)],
)
def test_the_networks_of_a_suspect_are_dropped_unseen(suspects, reason, is_merged):
    node = Weighed(suspects=suspects)
    node.mean.failed_gate("C", reason)
    assert (node.gather() is not None) == is_merged
    assert node.dropped() == [("C", "out_of_line")] * (not is_merged)


@pytest.mark.parametrize("score", [0.0, 1.0])
def test_a_mean_is_held_only_once_the_guard_has_let_it_pass(score):
    node = Weighed()
    came = node.offer_mean()
    assert node.told(do.GuardedJudge) == [do.GuardedJudge(arrival=came, apart=1.0)]
    assert (node.mean.held, node.mean.unwanted(came)) == (None, "late")
    node.mean.judged(score)
    if score:
        assert (node.dropped(), node.mean.left_out) == ([("B", "out_of_line")], {"B"})
    else:
        assert [one["weight"] for one in node.logged("vector_mixed")] == [1.0]
    assert (node.mean.participants, node.mean.in_mean) == ((0, set()) if score else (6, {*"AB"}))


def test_a_mean_that_is_never_judged_is_accounted_for():
    node = Weighed()
    node.offer_mean()
    node.mean.let_go()
    assert (node.dropped(), node.mean.judging) == ([("B", "finished")], None)


def test_a_neighbor_that_is_left_out_gets_the_mean_but_holds_no_one_up():
    node = Weighed(suspects="C")
    came = node.offer_mean()
    node.mean.judged(0.0)
    node.hear("C", "B", parent="A")
    node.advance(WAIT_S - 1)
    (order,) = node.sent()
    assert (order.peer, order.data, order.shares, order.round) == ("C", came.data, came.shares, 9)
    assert not node.mean.is_over
    node.advance(WAIT_S)
    assert (node.mean.is_over, node.mean.failure) == (True, "")
    node.mean.record()
    (record,) = node.logged("averaged")
    assert (record["shares"], record["left_out"]) == (dict(came.shares), ["C"])


@pytest.mark.parametrize(("nodes", "parent"), [(3, ""), (4, "B")])
def test_the_mean_of_a_minority_is_not_followed(nodes, parent):
    node = Weighed()
    node.hear("B", "B", "done", nodes=nodes)
    node.advance()
    assert node.said("B")[-1].parent == parent
