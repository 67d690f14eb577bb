"""A coordinator plans its rounds by the workers' earlier answers."""

import math

import pytest

from p2pgan.protocol.coordinator.roster import WorkerPace, round_plan
from p2pgan.protocol.timers import FORBEARANCE


def pace_of(*iterations_s, link_s=0.0):
    """Returns the pace of a worker that has answered requests for ten iterations."""
    pace = WorkerPace()
    pace.iterations = 10
    for iteration_s in iterations_s:
        pace.train_s = 10 * iteration_s
        pace.observe(link_s + 10 * iteration_s)
    return pace


def test_one_hiccup_lengthens_a_worker_s_limit_but_not_its_expected_time():
    pace = pace_of(50, 1, 9, 1, link_s=2.0)
    assert (pace.expected_s(0), pace.expected_s(5)) == (2.0, 7.0)
    assert pace.limit_s == FORBEARANCE * 92, "the fourth last answer is forgotten"
    assert pace_of().expected_s(1) == math.inf


@pytest.mark.parametrize(("time_s", "iterations"), [(99, 10), (12, 10), (7, 5), (2.5, 1), (1, 1)])
def test_a_worker_gets_the_iterations_that_fit_beside_its_transfers(time_s, iterations):
    assert pace_of(1, link_s=2.0).fitting(time_s, 10) == iterations


def test_a_worker_that_misses_six_rounds_before_its_first_answer_is_asked_for_one_iteration():
    new, known = pace_of(), pace_of(1)
    assert new.fitting(1.0, 10) == 10
    assert [new.miss_round() for _ in range(6)] == [False] * 5 + [True]
    assert new.fitting(1.0, 10) == 1
    assert not any(known.miss_round() for _ in range(6))


@pytest.mark.parametrize(
    ("other", "quorum", "uses_late", "iterations", "is_laggard"),
    [
        ({"iteration_s": 1.125}, 1, True, 10, False),
        ({"iteration_s": 2}, 1, True, 5, False),
        ({"iteration_s": 2}, 2, True, 10, False),
        ({"iteration_s": 16}, 1, False, 1, True),
        ({"link_s": 6.0}, 1, True, 5, False),
        ({"link_s": 7.0}, 1, True, 10, True),
        ({"link_s": 7.0}, 1, False, 4, False),
    ],
    ids=["alike", "slower", "needed", "very slow", "far", "too far", "too far but awaited"],
)
def test_the_fastest_quorum_sets_the_round(other, quorum, uses_late, iterations, is_laggard):
    """The fast worker takes 10 s, so another has 11.5 s, of which it should train for 5 s."""
    pace = pace_of(other.get("iteration_s", 1), link_s=other.get("link_s", 0.0))
    paces = {"fast": pace_of(1), "other": pace, "new": pace_of()}
    plan = round_plan(paces, 10, quorum, uses_late=uses_late)
    assert plan.iterations == {"fast": 10, "other": iterations, "new": 10}
    assert plan.laggards == ({"other"} if is_laggard else set())
