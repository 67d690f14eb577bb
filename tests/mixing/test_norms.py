"""Norms of vectors against what is usual."""

import math

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pgan.mixing.guard import Segment, UsualNorms, norms


def vector(*norms):
    """Two values for each norm."""
    return np.repeat(np.array(norms, dtype=np.float32) / math.sqrt(2), 2)


def usual(*norms, factor=10.0):
    return UsualNorms([Segment(2, norm) for norm in norms], factor)


def test_every_part_has_its_norm():
    rng = np.random.default_rng(0)
    values = rng.normal(size=1000).astype(np.float32)
    found = norms(values, [Segment(1), Segment(899), Segment(100, is_squared=True)])
    exact = values.astype(np.float64)
    expected = [
        abs(exact[0]),
        math.sqrt(sum(x * x for x in exact[1:900])),
        math.sqrt(sum(abs(x) for x in exact[900:])),
    ]
    assert found == pytest.approx(expected, rel=1e-5)


def test_what_float32_cannot_square_is_infinite():
    assert norms(np.full(4, 1e30, np.float32), [Segment(4)]).tolist() == [math.inf]
    assert norms(np.full(4, 3e38, np.float32), [Segment(4, is_squared=True)]).tolist() == [math.inf]


@pytest.mark.parametrize("factor", [100, 1000, 1e30])
def test_one_part_that_is_too_large_is_enough(factor):
    own = usual(16.0, 1.0)
    assert own.admit("A", vector(16.0, 1.0), 1)
    assert not own.admit("A", vector(16.0, factor), 1)
    assert not own.admit("A", vector(16.0 * factor, 1.0), 1)
    assert own.usual == (16.0, 1.0)


def test_what_nobody_knows_is_told_by_the_first_round():
    own = usual(0.0)
    for sender, norm in (("A", 3.0), ("B", 4.0), ("C", 1e6)):
        assert own.admit(sender, vector(norm), 1)
    assert not own.admit("C", vector(math.inf), 1)
    assert not own.admit("C", vector(1e6), 2)
    assert own.usual == pytest.approx((4.0,))


def test_gradients_may_differ_by_the_square_of_the_factor():
    own = UsualNorms([Segment(2, 1.0), Segment(2, 1.0, varies=True)], 10.0)
    assert own.admit("A", vector(9.0, 99.0), 1)
    assert not own.admit("A", vector(9.0, 101.0), 1)
    assert not own.admit("A", vector(11.0, 99.0), 1)


def test_the_usual_follows_honest_growth():
    """A random walk of weights: the norm of a network that trains for long."""
    own = usual(1.0)
    for round_ in range(1, 5000):
        assert own.admit("A", vector(math.sqrt(1 + round_)), round_)


@pytest.mark.slow
def test_who_sends_more_raises_the_usual_no_faster():
    """As much as it gets through each time, and all that comes is from there."""
    patient, hasty = usual(1.0), usual(1.0)
    for round_ in range(1, 1001):
        for own, times in ((patient, 1), (hasty, 20)):
            for _ in range(times):
                assert own.admit("A", vector(9.99 * own.usual[0]), round_)
    assert patient.usual == pytest.approx(hasty.usual)
    assert hasty.usual[0] < 10.5


def test_a_minority_does_not_raise_it_at_all():
    own = usual(1.0)
    for round_ in range(1, 300):
        for honest in "BCD":
            assert own.admit(honest, vector(1.0), round_)
        assert own.admit("A", vector(9.0), round_)
    assert own.usual == pytest.approx((1.0,))


@given(st.lists(st.tuples(st.sampled_from("ABC"), st.floats(0, 1e20), st.integers(0, 1))))
@settings(max_examples=50)
def test_no_sender_makes_the_bound_narrower(sent):
    own, round_ = usual(2.0), 1
    for sender, norm, rounds in sent:
        round_ += rounds
        own.admit(sender, vector(norm), round_)
        assert own.usual[0] >= 2.0
    assert own.admit("D", vector(19.0), round_ + 1)


@pytest.mark.parametrize(
    ("part", "age", "bound"),
    [
        (Segment(2, 1.0, drift=2.0), 0, 10),
        (Segment(2, 1.0, drift=2.0), 9, 60),
        (Segment(2, 1.0, trained=5.0), 3, 10),
        (Segment(2, 1.0, trained=5.0), 4, 50),
    ],
)
def test_the_bound_allows_for_what_training_can_reach_at_a_vector_s_age(part, age, bound):
    own = UsualNorms([part], 10.0)
    assert not own.admit("A", vector(1.01 * bound), 1, age)
    assert own.admit("A", vector(0.99 * bound), 1, age)


def test_the_age_of_an_accepted_vector_holds_for_all_senders():
    own = UsualNorms([Segment(2, 1.0, drift=1.0)], 10.0)
    assert not own.admit("A", vector(1e6), 1, age=100)
    assert not own.admit("B", vector(99.0), 1)
    assert own.admit("A", vector(1.0), 1, age=100)
    assert own.admit("B", vector(99.0), 1)


def test_the_usual_moves_once_a_round_by_steps_that_shrink():
    own = usual(1.0)
    for round_ in (1, 1, 1, 2, 2, 3):
        assert own.admit("A", vector(9.0), round_)
    assert own.usual == pytest.approx((math.exp(1 / 20 + 1 / 22),))
