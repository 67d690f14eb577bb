"""The failures that `overlay stats` names split the overlay, and no smaller ones do."""

import networkx as nx
import pytest

from p2pgan.overlay.analysis import cuts
from p2pgan.overlay.graph import Overlay


@pytest.mark.parametrize("seed", range(40))
def test_every_named_failure_is_a_smallest_one(seed):
    overlay = Overlay("random", nx.gnp_random_graph(2 + seed % 9, 0.55, seed))
    graph, connectivity = overlay.graph, nx.node_connectivity(overlay.graph)
    by_nodes, by_links = cuts(overlay, connectivity)
    assert bool(by_links) == nx.is_connected(graph)
    assert bool(by_nodes) == (0 < connectivity < len(graph) - 1)
    for nodes in by_nodes:
        assert len(nodes) == connectivity
        assert not nx.is_connected(nx.restricted_view(graph, nodes, []))
    for links in by_links:
        assert len(links) == nx.edge_connectivity(graph)
        assert not nx.is_connected(nx.restricted_view(graph, [], [*map(tuple, links)]))
