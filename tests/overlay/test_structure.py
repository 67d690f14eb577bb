import networkx as nx
import numpy as np
import pytest

from p2pgan.overlay import analysis
from p2pgan.overlay.analysis import adjacency, clustering, diameter, push_times
from p2pgan.overlay.graph import Overlay
from tests.overlay.rumors import naive_rounds

GRAPHS = [
    nx.empty_graph(1),
    nx.path_graph(2),
    nx.cycle_graph(3),
    nx.cycle_graph(11),
    nx.star_graph(9),
    nx.complete_graph(70),
    nx.lollipop_graph(3, 9),
    nx.circulant_graph(90, [1, 9]),
    *(nx.random_regular_graph(3, 150, seed=seed) for seed in range(4)),
    *(nx.powerlaw_cluster_graph(120, 2, 0.5, seed=seed) for seed in range(4)),
]


@pytest.mark.sampled
@pytest.mark.parametrize("graph", GRAPHS)
def test_figures_are_those_of_networkx(graph, monkeypatch):
    monkeypatch.setattr(analysis, "ROWS_AT_ONCE", 50)
    adjacency_NN, longest = adjacency(Overlay("graph", graph)), nx.diameter(graph)
    assert clustering(adjacency_NN) == pytest.approx(nx.average_clustering(graph), abs=1e-12)
    assert diameter(adjacency_NN) == (longest, True)
    monkeypatch.setattr(analysis, "SWEEPS", 1)
    assert diameter(adjacency_NN) == (longest, True)
    monkeypatch.setattr(analysis, "DIAMETER_COST_MAX", 0)
    found, is_exact = diameter(adjacency_NN)
    assert found == longest if is_exact else longest / 2 <= found <= longest


@pytest.mark.slow
@pytest.mark.parametrize("graph", [nx.star_graph(4), nx.cycle_graph(7), nx.lollipop_graph(4, 2)])
def test_rumors_take_as_long_as_when_rounds_are_played(graph):
    overlay, rng, trials = Overlay("graph", graph), np.random.default_rng(0), 600
    played = [naive_rounds(overlay, int(rng.integers(len(graph))), rng) for _ in range(trials)]
    drawn = push_times(adjacency(overlay), rng, trials)
    assert np.mean(drawn) == pytest.approx(np.mean(played), abs=5 * np.std(played) / trials**0.5)
    assert np.std(drawn) == pytest.approx(np.std(played), rel=0.2)


@pytest.mark.parametrize(
    ("graph", "longest"), [(nx.cycle_graph(7), 3), (nx.lollipop_graph(3, 4), 5)]
)
def test_as_many_edges_as_nodes_make_a_ring_only_if_no_node_has_three(graph, longest):
    assert diameter(adjacency(Overlay("graph", graph))) == (longest, True)


def test_a_diameter_that_the_sweeps_miss_is_searched_for_or_called_a_bound(monkeypatch):
    adjacency_NN = adjacency(Overlay("path", nx.Graph([(0, 1), (0, 2), (1, 3), (2, 4)])))
    monkeypatch.setattr(analysis, "SWEEPS", 1)  # from the middle
    assert diameter(adjacency_NN) == (4, True)
    monkeypatch.setattr(analysis, "DIAMETER_COST_MAX", 0)
    assert diameter(adjacency_NN) == (2, False)


def test_a_rumor_on_a_path_of_three_takes_three_rounds_on_average():
    """The middle needs 1 + 2 rounds for both ends; an end needs 1, and the middle then 2."""
    times = push_times(adjacency(Overlay("path", nx.path_graph(3))), np.random.default_rng(0), 100)
    assert min(times) == 2
    assert np.mean(times) == pytest.approx(3, abs=0.45)
