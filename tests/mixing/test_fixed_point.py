"""Means in whole numbers modulo 2³², against float64."""

import numpy as np
import pytest

from p2pgan.mixing.coordinator import shares
from p2pgan.mixing.secure_keys import MOST, WORD, clipped, decode, encode, rounded, step

LIMIT = 8.0


def mean_of(vectors, weights):
    """As masked updates are added up."""
    sum_P = np.zeros(vectors.shape[1], WORD)
    for vector_P, weight in zip(vectors, weights, strict=True):
        sum_P += encode(vector_P, weight, LIMIT)
    return decode(sum_P, weights.sum(), LIMIT)


@pytest.mark.parametrize("samples", [[1], [5, 5, 5], [1, 1000], [80] * 20, [*range(1, 101)]])
def test_the_mean_is_that_of_float64_to_half_a_step_of_each(samples):
    rng = np.random.default_rng(len(samples))
    vectors = rng.uniform(-LIMIT, LIMIT, (len(samples), 500)).astype(np.float32)
    weights = shares(samples, "samples")
    wanted = weights @ vectors.astype(np.float64)
    found = mean_of(vectors, weights)
    half_steps = len(samples) * step(LIMIT) / 2 + LIMIT * 2.0**-24  # the latter is float32's own
    assert np.abs(found - wanted).max() <= half_steps


def test_who_drops_out_is_made_up_for_by_the_others():
    vectors = np.array([[1.0, -2.0], [3.0, 4.0], [7.0, 7.0]], np.float32)
    weights = shares([1, 3, 4], "samples")
    left = mean_of(vectors[:2], weights[:2])
    assert left == pytest.approx([2.5, 2.5], abs=4 * step(LIMIT))


@pytest.mark.parametrize("value", [LIMIT, np.nextafter(np.float32(LIMIT), np.float32(9)), 1e30])
@pytest.mark.parametrize("workers", [1, 3, 7, 1000])
def test_a_sum_of_the_largest_never_wraps(value, workers):
    weights = shares([1] * workers, "uniform")
    for sign in (1, -1):
        vectors = np.full((workers, 1), sign * value, np.float32)
        assert mean_of(vectors, weights)[0] == pytest.approx(sign * LIMIT, rel=1e-6)
    assert np.floor(MOST * weights).sum() <= MOST


def test_what_is_clipped_is_counted():
    assert clipped(np.array([8.0, -8.0, 8.1, -9.0, 0.0], np.float32), LIMIT) == 2


def test_rounded_vectors_have_the_same_mean():
    """By which a simulation needs no words."""
    rng = np.random.default_rng(1)
    vectors = rng.normal(size=(5, 300)).astype(np.float32)
    weights = shares([1, 2, 3, 4, 5], "samples")
    rows = [rounded(row, weight, LIMIT) for row, weight in zip(vectors, weights, strict=True)]
    plain = weights @ np.array(rows, np.float64)
    assert np.abs(plain - mean_of(vectors, weights)).max() < 2.0**-22


def test_a_diverged_network_stays_one():
    found = rounded(np.array([np.nan, np.inf, 1.0], np.float32), 0.5, LIMIT)
    assert np.isnan(found[0])
    assert found[1:].tolist() == pytest.approx([LIMIT, 1.0])
