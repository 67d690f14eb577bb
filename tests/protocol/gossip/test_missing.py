"""Reports of missing nodes give one list, whatever their order."""

import numpy as np
import pytest

from p2pgan.protocol.gossip.confirmation import MissingNodes
from p2pgan.record.schema import PeerJoined, RoundFinished

REPORTS = [("a", "absent"), ("a", "died"), ("b", "left_early"), ("c", "left_out"), ("d", "absent")]


@pytest.mark.parametrize("seed", range(4))
def test_the_mildest_report_on_a_node_holds_and_none_is_news_twice(seed):
    missing = MissingNodes(())
    for place in np.random.default_rng(seed).permutation(len(REPORTS)):
        missing.hear([REPORTS[place]])
    assert dict(missing.listed()) == dict(REPORTS[1:])
    assert not missing.hear(REPORTS)


def test_a_share_refutes_any_report_and_a_vote_refutes_an_absence():
    missing = MissingNodes(())
    missing.hear(REPORTS)
    assert dict(missing.listed(holders={*"abc"})) == {"c": "left_out", "d": "absent"}
    missing.in_mean = {*"cd"}
    assert dict(missing.listed()) == {"a": "died", "b": "left_early"}


def test_a_restarted_node_calls_no_neighbor_absent_that_it_has_met_before():
    missing = MissingNodes("abc")
    missing.absences.add(PeerJoined(peer="a"))
    assert missing.look(met={"b"}, left_out=())
    assert missing.listed() == (("c", "absent"),)


@pytest.mark.parametrize(("iterations", "reason"), [(50, "died"), (160, "left_early")])
def test_a_neighbor_that_misses_the_training_after_a_resume_is_reported(iterations, reason):
    missing = MissingNodes("ab")
    missing.absences.resume("ab", iterations=40)
    missing.absences.add(PeerJoined(peer="a"))
    assert not missing.look(met={*"ab"}, left_out=())
    missing.absences.add(RoundFinished(round=5, iterations=iterations))
    assert missing.look(met={*"ab"}, left_out=())
    assert missing.listed() == (("b", reason),)


def test_a_long_list_keeps_the_gravest_cases():
    missing = MissingNodes(())
    missing.hear([*((str(node), "died") for node in range(20)), ("z", "absent")])
    assert missing.listed()[0] == ("z", "absent")
    assert len(missing.listed()) == 8


def test_the_list_of_a_finished_result_stays():
    missing = MissingNodes("x")
    missing.settle((("b", "left_early"),))
    assert not missing.hear(REPORTS)
    assert missing.listed(holders={"b"}) == (("b", "left_early"),)
