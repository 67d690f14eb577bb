"""Where discriminators go."""

import networkx as nx
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.mixing.peer_selection import Tours, extended, stops

ROUNDS = 200


def neighbors_of(graph):
    return [sorted(graph[node]) for node in sorted(graph)]


def mean_absence(graph, *, is_random):
    """Rounds since a discriminator was at a node, over all of both, once all are under way."""
    neighbors, rng = neighbors_of(graph), np.random.default_rng(0)
    tours = Tours(len(graph), is_random=is_random)
    seen_NN, absences = np.zeros((len(graph), len(graph))), []
    for round_ in range(ROUNDS):
        tours.swap(neighbors, rng)
        seen_NN[tours.held, range(len(graph))] = round_
        if round_ >= ROUNDS / 2:
            absences.append((round_ - seen_NN).mean())
    return float(np.mean(absences))


def test_a_discriminator_goes_where_it_has_not_been_for_longest():
    rng = np.random.default_rng(0)
    assert stops(["a", "b", "c"], ["c", "b", "new"], rng) == ["new", "b", "c"]
    unknown = {stops([], ["a", "b"], rng)[0] for _ in range(20)}
    assert unknown == {"a", "b"}, "those that it does not know are drawn"


def test_a_trail_names_no_node_twice():
    assert extended(["a", "b", "c"], "a") == ["b", "c", "a"]


@given(seed=st.integers(0, 1000), nodes=st.integers(1, 12), is_random=st.booleans())
def test_neighbors_change_places_in_pairs_and_none_is_lost(seed, nodes, is_random):
    graph = nx.gnp_random_graph(nodes, 0.5, seed=seed)
    tours, rng = Tours(nodes, is_random=is_random), np.random.default_rng(seed)
    for _ in range(5):
        before = list(tours.held)
        sources = tours.swap(neighbors_of(graph), rng)
        assert sorted(tours.held) == list(range(nodes))
        for node, source in enumerate(sources):
            assert sources[source] == node
            assert source == node or graph.has_edge(node, source)
            assert tours.held[node] == before[source]
        alone = [node for node, source in enumerate(sources) if source == node]
        assert not graph.subgraph(alone).edges, "two neighbors were both left alone"


def test_on_a_ring_they_travel_round_and_round():
    """Ten nodes in ten rounds: 0 to 9 rounds ago, 4.5 in the mean."""
    ring = nx.cycle_graph(10)
    assert mean_absence(ring, is_random=False) == pytest.approx(4.5)
    assert mean_absence(ring, is_random=True) > 9


@pytest.mark.parametrize(
    "graph", [nx.complete_graph(10), nx.random_regular_graph(4, 30, seed=1), nx.path_graph(8)]
)
def test_elsewhere_they_come_round_sooner_than_at_random(graph):
    assert mean_absence(graph, is_random=False) < 0.8 * mean_absence(graph, is_random=True)
