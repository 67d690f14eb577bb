"""Graphs as networkx makes them."""

import networkx as nx
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.given import keep, overlay_of_graph
from p2pgan.overlay.resolve import resolve


@pytest.mark.parametrize(
    "graph",
    [
        nx.grid_2d_graph(2, 3),
        nx.karate_club_graph(),
        nx.random_geometric_graph(5, 2, seed=0),
        nx.planted_partition_graph(2, 3, 1, 1),
    ],
)
def test_a_graph_is_found_by_its_name_with_its_edges_and_order(graph):
    found = resolve(keep(overlay_of_graph(graph)), None, None, allow_disconnected=False)
    assert (nx.to_numpy_array(found.graph) == nx.to_numpy_array(graph)).all()


@pytest.mark.parametrize(
    ("graph", "said"),
    [(nx.DiGraph([(0, 1)]), "directed"), (nx.Graph([(1, "1")]), "twice"), ([(0, 1)], "`list`")],
)
def test_what_is_no_overlay_is_refused(graph, said):
    with pytest.raises(OverlayError, match=said):
        overlay_of_graph(graph)
