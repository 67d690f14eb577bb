import math

import networkx as nx
import numpy as np
import pytest

from p2pgan.overlay import analysis
from p2pgan.overlay.analysis import (
    metropolis_hastings,
    sparse_gap,
    sparse_metropolis_hastings,
    spectral_gap,
)
from p2pgan.overlay.graph import Overlay

GRAPHS = {
    "pair": nx.path_graph(2),
    "path": nx.path_graph(500),
    "star": nx.star_graph(200),
    "complete": nx.complete_graph(30),
    "bipartite, where the least eigenvalue decides": nx.complete_bipartite_graph(20, 20),
    "lollipop": nx.lollipop_graph(20, 300),
    "regular": nx.random_regular_graph(10, 300, seed=0),
    "tree": nx.barabasi_albert_graph(400, 1, seed=0),
    "scale-free": nx.barabasi_albert_graph(300, 2, seed=0),
    "small world": nx.connected_watts_strogatz_graph(300, 4, 0.02, seed=0),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", GRAPHS)
@pytest.mark.parametrize("is_factored", [True, False])
def test_the_gap_is_that_of_all_eigenvalues(name, is_factored, monkeypatch):
    if not is_factored:
        monkeypatch.setattr(analysis, "CYCLES_MAX", -1)
        monkeypatch.setattr(analysis, "FACTOR_COST_MAX", -1)
    overlay = Overlay("graph", GRAPHS[name])
    w_NN, dense_NN = sparse_metropolis_hastings(overlay), metropolis_hastings(overlay)
    np.testing.assert_allclose(w_NN.toarray(), dense_NN, atol=1e-14)
    assert sparse_gap(w_NN) == (pytest.approx(spectral_gap(dense_NN), rel=1e-5), True)


def ring(nodes):
    w_NN = sparse_metropolis_hastings(Overlay("ring", nx.cycle_graph(nodes)))
    return w_NN, 4 / 3 * math.sin(math.pi / nodes) ** 2


@pytest.mark.slow
def test_a_long_ring_has_its_closed_form():
    w_NN, gap = ring(5000)
    assert sparse_gap(w_NN) == (pytest.approx(gap, rel=1e-6), True)


def test_an_unfinished_iteration_gives_an_upper_bound(monkeypatch):
    for name in ("CYCLES_MAX", "FACTOR_COST_MAX", "LANCZOS_COST_MAX"):
        monkeypatch.setattr(analysis, name, -1)
    w_NN, gap = ring(2000)
    found = sparse_gap(w_NN)
    assert not found.is_exact
    assert gap < found.value < 1e-3


def test_a_ring_that_lanczos_does_not_finish_is_factored(monkeypatch):
    monkeypatch.setattr(analysis, "STEPS_BEFORE_FACTORING", 10)
    monkeypatch.setattr(analysis, "LANCZOS_COST_MAX", 0)
    w_NN, gap = ring(100)
    assert sparse_gap(w_NN) == (pytest.approx(gap, rel=1e-5), True)
