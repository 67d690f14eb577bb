"""Gradient tracking against its formula, node by node in float64."""

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.mixing.drift import Tracking

NODES, SIZE, MOMENTS = 5, 7, 2


def rows(seed):
    """Networks, something like moments, and movements of 0."""
    exchanged = torch.from_numpy(np.random.default_rng(seed).normal(size=(NODES, 4 * SIZE)))
    exchanged[:, -SIZE:] = 0
    return exchanged.float()


@given(st.integers(0, 1000), st.booleans())
def test_it_is_the_formula(seed, is_pairwise):
    rng = np.random.default_rng(seed)
    exchanged, corrections = rows(seed), torch.zeros(NODES, SIZE)
    tracking = Tracking(exchanged, corrections)
    x = exchanged[:, :SIZE].double().numpy().copy()
    c = np.zeros((NODES, SIZE))
    for iterations in (3, 1, 4):
        sources = [1, 0, 3, 2, 4] if is_pairwise else rng.permutation(NODES).tolist()
        steps = rng.normal(size=(iterations, NODES, SIZE))
        start = x.copy()
        for step in steps:
            x += step + c
            exchanged[:, :SIZE] += torch.from_numpy(step).float() + corrections
        moves = (x - start) / iterations
        tracking.arrive(iterations)
        mix(mixing_rows([[source] for source in sources]), exchanged)
        tracking.depart()
        before = x.copy()
        for node, source in enumerate(sources):
            x[node] = (before[node] + before[source]) / 2
            c[node] += (moves[node] + moves[source]) / 2 - moves[node]
        np.testing.assert_allclose(exchanged[:, :SIZE], x, atol=1e-4)
        np.testing.assert_allclose(corrections, c, atol=1e-4)
        np.testing.assert_allclose(corrections.sum(0), 0, atol=1e-4)


def test_who_hears_from_nobody_corrects_nothing():
    exchanged, corrections = rows(0), torch.zeros(NODES, SIZE)
    tracking = Tracking(exchanged, corrections)
    for _ in range(3):
        exchanged[:, :SIZE] += 1
        tracking.arrive(2)
        np.testing.assert_allclose(exchanged[:, -SIZE:], 0.5, rtol=1e-5)
        tracking.depart()
    assert not corrections.any()


def test_who_is_given_networks_has_nothing_to_correct_in_them():
    exchanged, corrections = rows(0), torch.zeros(NODES, SIZE)
    tracking = Tracking(exchanged, corrections)
    exchanged.copy_(rows(1) + 1)
    tracking.begin()
    tracking.depart()
    assert not corrections.any()


@pytest.mark.parametrize("is_amid", [True, False])
def test_who_recalls_it_goes_on_from_there(is_amid):
    def played(cut):
        exchanged, corrections = rows(0), torch.zeros(NODES, SIZE)
        tracking = Tracking(exchanged, corrections)
        exchanged[:, :SIZE] += torch.arange(NODES)[:, None]
        tracking.arrive(1)
        if not is_amid:
            mix(mixing_rows([range(NODES)] * NODES), exchanged)
        if cut:
            memory = tracking.memory()
            exchanged, corrections = exchanged.clone(), torch.zeros(NODES, SIZE)
            exchanged[:, -SIZE:] = 0
            tracking = Tracking(exchanged, corrections)
            tracking.recall(memory)
        if is_amid:
            exchanged[:, :SIZE] += 1
            tracking.arrive(2)
            mix(mixing_rows([range(NODES)] * NODES), exchanged)
        tracking.depart()
        return corrections

    assert played(cut=False).any()
    assert torch.equal(played(cut=True), played(cut=False))
