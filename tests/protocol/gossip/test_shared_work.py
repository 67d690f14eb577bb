"""A paired node gains progress only by merged work, doubts single claims, and keeps its strikes."""

import pytest

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.gossip.shared_work import ROUND, Contribution
from p2pgan.protocol.messages import Standing
from tests.protocol.gossip.nodes import Paired


class Guarded(Paired):
    def __init__(self, **choices):
        super().__init__(is_guarded=True, **choices)

    def meet_and_merge(self, round_, claim=None, share=0.5):
        """Meets the partner, which gets a `share`. Networks that get none are out of line."""
        self.meet(round_)
        came = self.receive(round_, number=self.pairs.progress[0] if claim is None else claim)
        mix = self.pairs.take(round_)
        self.pairs.used(mix, {came.exchange: share}, [came.exchange] * (not share))
        return mix

    def train_alone(self, rounds):
        self.disconnect("B")
        for round_ in rounds:
            self.pairs.trained(10)
            self.seek(round_)
        self.connect("B")

    def questions(self):
        return [one.progress for one in self.said("C") if isinstance(one, Standing) and one.asks]


def test_training_after_three_missed_meetings_sets_a_node_back_until_its_next_merge():
    node = Guarded()
    assert node.pairs.record == Contribution(0, 0, is_in_step=False)
    node.meet_and_merge(1)
    node.train_alone(range(2, 7))
    assert node.pairs.record == Contribution(ROUND, 3 * ROUND, is_in_step=False)
    assert (node.pairs.lag.trained, node.pairs.lag.unshared) == (3 * ROUND, 2 * ROUND)
    node.meet_and_merge(7)
    assert node.pairs.record == Contribution(3 * ROUND, 3 * ROUND, is_in_step=True)


@pytest.mark.parametrize(("confirmed", "lead"), [(0, 0), (2, 2), (3, 3), (9, 4)])
def test_a_lead_counts_as_far_as_it_is_confirmed_and_merged(confirmed, lead):
    node = Guarded()
    assert node.pairs.told("C", Standing(clock=0, progress=(confirmed * ROUND,)))
    mix = node.meet_and_merge(4, claim=4 * ROUND, share=0.25)
    assert (mix.weights, mix.apart, mix.turn) == (((1 + lead) ** 2,), (lead,), 3)
    assert node.pairs.progress == [lead * ROUND / 4]
    assert node.questions() == [(0,)] * (confirmed < 3)


@pytest.mark.parametrize(
    ("round_", "used_s", "asks"), [(4, 1.0, False), (5, 0.0, True), (1, 1.5, True)]
)
def test_an_offer_from_far_ahead_gets_a_second_opinion(round_, used_s, asks):
    node = Guarded(limit_s=60.0)
    node.pace.begin(0.0)
    node.offer(round_, "training", used_s=used_s)
    assert node.questions() == [(0,)] * asks
    assert node.pace.limit.used_s(0.0) == 0
    node.pairs.told("C", Standing(clock=0, progress=(0,), used_s=30.0, asks=True))
    assert [(one.progress, one.used_s, one.asks) for one in node.said("C")] == [
        ((0,), used_s, False)
    ]


def test_a_standing_must_fit_the_run():
    assert not Guarded().pairs.told("C", Standing(clock=0, progress=(0, 0)))


@pytest.mark.parametrize(
    ("event", "is_late"),
    [
        (lambda pairs, link: pairs.welcomed(link), True),
        (lambda pairs, link: (pairs.trained(10), pairs.welcomed(link)), False),
        (lambda pairs, link: pairs.begin(0), True),
        (lambda pairs, link: pairs.stood_still(), True),
        (lambda pairs, link: pairs.recall(PeerState(clock=0, round=0, iterations=0)), True),
        (lambda pairs, link: None, False),
    ],
    ids=["welcomed", "welcomed later", "begins", "stood still", "resumed", "in step"],
)
def test_a_node_that_knows_that_it_is_late_believes_one_of_two_neighbors(event, is_late):
    node = Guarded(limit_s=60.0)
    node.pace.begin(0.0)
    node.disconnect("D")
    node.disconnect("B")
    event(node.pairs, node.connect("B", round_=7))
    node.offer(7, "training", used_s=30.0)
    assert node.pace.limit.used_s(0.0) == 30 * is_late


def test_three_strikes_leave_a_partner_out_even_across_restarts():
    node = Guarded()
    node.meet_and_merge(1, share=0.0)
    node.pairs.failed_gate("B", "late")
    node.pairs.failed_gate("B", "norm")
    node = resumed(node, 1)
    assert node.meet_and_merge(2, share=0.0).weights == (1.0,)
    (news,) = node.logged("peer_out_of_line")
    assert (news["peer"], news["round"], news["reason"]) == ("B", 2, "distance")
    assert not node.pairs.record.is_in_step
    assert resumed(node, 2).meet_and_merge(3).weights == (0.0,)


def resumed(node, rounds, more=0):
    again = Guarded()
    state = PeerState(clock=0, round=rounds, iterations=10 * rounds + more)
    again.pairs.recall(node.pairs.remembered(state))
    return again


@pytest.mark.parametrize("rounds", [0, 2, 5])
@pytest.mark.parametrize("more", [0, 5])
def test_a_restart_changes_neither_progress_nor_work(rounds, more):
    node = Guarded()
    node.train_alone(range(1, rounds + 1))
    again = resumed(node, rounds, more)
    node.pairs.trained(more)
    for one in (node, again):
        assert one.pairs.round == rounds
        one.train_alone(range(rounds + 1, rounds + 4))
    assert again.pairs.record == node.pairs.record
    assert again.pairs.lag.trained == node.pairs.lag.trained


@pytest.mark.parametrize(
    ("choices", "rounds", "merges", "lead", "code"),
    [
        ({}, 7, False, None, None),
        ({}, 8, False, None, "unsent"),
        ({}, 8, True, 99 * ROUND, None),
        ({"limit_s": 60.0}, 1, False, None, "unsent"),
        ({"limit_s": 60.0}, 8, True, 99 * ROUND, "fell_behind"),
    ],
)
def test_a_node_reports_training_that_has_reached_no_one(choices, rounds, merges, lead, code):
    node = Guarded(**choices)
    if merges:
        node.meet_and_merge(1)
    problems = [(one.code, one.nodes) for one in node.pairs.problems(rounds, lead)]
    assert problems == ([(code, ["A"])] if code else [])
