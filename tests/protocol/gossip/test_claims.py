"""A paired node believes a lead in progress or time as far as a second neighbor confirms it."""

import pytest

from p2pgan.protocol.gossip.pace import Pace
from p2pgan.protocol.gossip.shared_work import ROUND, Claims
from tests.protocol.cores import Node


class Hearing(Node):
    def __init__(self, peers="BCD", *, is_late=False):
        super().__init__(peers, limit_s=60.0)
        self.pace = Pace(self.settings)
        self.pace.begin(0.0)
        self.claims = Claims(self.core, self.neighborhood, self.pace)
        self.claims.is_late = is_late


def test_a_lead_is_believed_up_to_the_second_highest_claim():
    claims = Hearing().claims
    assert claims.believed_progress("B", 0, 90 * ROUND) == 0
    claims.note_progress("C", 0, 20 * ROUND)
    assert claims.believed_progress("B", 0, 90 * ROUND) == 20 * ROUND
    assert claims.believed_progress("C", 0, 20 * ROUND) == 20 * ROUND
    for _ in range(5):
        claims.trained()
    assert claims.believed_progress("B", 0, 90 * ROUND) == 22 * ROUND, "two rounds are credited"
    claims.forget("C")
    assert claims.believed_progress("B", 0, 90 * ROUND) == 0


@pytest.mark.parametrize(
    ("peers", "is_late", "merges", "progress", "used_s"),
    [
        ("B", False, 0, 9 * ROUND, 0),
        ("B", True, 0, 9 * ROUND, 50),
        ("BC", False, 0, 0, 0),
        ("BC", True, 3, 9 * ROUND, 50),
        ("BC", True, 4, 0, 0),
        ("BCD", True, 0, 0, 0),
    ],
    ids=["leaf", "late leaf", "ring", "late in a ring", "in step again", "late among many"],
)
def test_one_claim_is_enough_only_where_no_second_can_be_expected(
    peers, is_late, merges, progress, used_s
):
    node = Hearing(peers, is_late=is_late)
    for _ in range(merges):
        node.claims.merged()
    assert node.claims.believed_progress("B", 0, 9 * ROUND) == progress
    assert node.claims.hear_time("B", 50.0) == (not used_s)
    assert node.pace.limit.used_s(0.0) == used_s


def test_the_clock_follows_the_second_earliest_neighbor():
    node = Hearing()
    node.claims.hear_time("B", 1e9)
    node.core.now = 5.0
    node.claims.hear_time("C", 30.0)
    assert node.pace.limit.used_s(6.0) == 31.0


def test_a_doubted_claim_makes_the_node_ask_its_other_neighbors_once_in_a_round():
    node = Hearing()
    for expected in (1, 0):
        node.claims.ask_others("B", [ROUND])
        assert [(one.asks, one.progress) for one in node.said("C")] == [(True, (ROUND,))] * expected
    node.claims.trained()
    node.claims.ask_others("B", [ROUND])
    assert node.said("B") == []
