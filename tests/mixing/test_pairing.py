"""The draw of pairs: neighbors agree on it, and it uses every edge."""

import networkx as nx
import numpy as np
import pytest

from p2pgan.mixing.pairing import Pairing, Pairings


def neighbors_of(graph):
    return {str(node): {*map(str, graph[node])} for node in graph}


def pairs_of(pairing, round_, group=0):
    partners = {node: pairing.partner(node, round_, group) for node in pairing.neighbors}
    assert all(peer is None or partners[peer] == node for node, peer in partners.items())
    return {frozenset(pair) for pair in partners.items() if pair[1] is not None}


def test_every_edge_of_every_small_graph_is_drawn_and_no_two_neighbors_sit_out():
    for seed, graph in enumerate(nx.graph_atlas_g()[1:209]):  # all of up to six nodes
        pairing = Pairing(neighbors_of(graph), seed)
        edges = {frozenset(map(str, edge)) for edge in graph.edges}
        rounds = [pairs_of(pairing, round_) for round_ in range(2 * len(graph))]
        assert set().union(*rounds) == edges
        assert all(edge & set().union(*pairs) for pairs in rounds for edge in edges)


@pytest.mark.parametrize("seed", range(5))
def test_the_draw_depends_on_the_seed_but_not_on_the_order_of_the_nodes(seed):
    neighbors = neighbors_of(nx.gnp_random_graph(12, 0.5, seed=seed))
    backward = {node: sorted(neighbors[node], reverse=True) for node in reversed(neighbors)}
    one, same, other = Pairing(neighbors, 1), Pairing(backward, 1), Pairing(neighbors, 2)
    assert all(pairs_of(one, round_) == pairs_of(same, round_) for round_ in range(20))
    assert any(pairs_of(one, round_) != pairs_of(other, round_) for round_ in range(20))


@pytest.mark.parametrize("graph", [nx.cycle_graph(16), nx.complete_graph(16)], ids=["ring", "all"])
def test_all_nodes_meet_in_every_round_and_the_second_group_goes_elsewhere(graph):
    pairing = Pairing(neighbors_of(graph), 3)
    for round_ in range(16):
        assert len(pairs_of(pairing, round_)) == 8
        assert pairs_of(pairing, round_).isdisjoint(pairs_of(pairing, round_, group=1))


def test_any_two_rounds_give_four_nodes_their_exact_mean():
    pairing = Pairing(neighbors_of(nx.complete_graph(4)), 0)
    for first in range(3):
        shares = np.eye(4)
        for pair in (*pairs_of(pairing, first), *pairs_of(pairing, first + 1)):
            rows = [*map(int, pair)]
            shares[rows] = shares[rows].mean(0)
        assert (shares == 0.25).all()


def test_the_pairs_follow_the_current_overlay_with_the_run_s_seed():
    ring, grown = neighbors_of(nx.cycle_graph(4)), neighbors_of(nx.complete_graph(8))
    pairings = Pairings(ring, 7)
    for asked, neighbors in [(grown, grown), (None, ring), (ring, ring)]:
        assert pairs_of(pairings.of(asked), 0) == pairs_of(Pairing(neighbors, 7), 0)
