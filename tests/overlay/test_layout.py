import networkx as nx
import numpy as np
import pytest

from p2pgan.overlay.generate import generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import NODE_SHARE, along, bends, curves, form_of, gap, positions


def family(spec, nodes):
    return generate(spec, nodes, np.random.default_rng(0))


def test_pieces_are_drawn_apart():
    overlay = Overlay("apart", nx.Graph([(0, 1), (1, 2), (3, 4), (5, 6)]))
    where = positions(overlay)
    for one in overlay.components():
        for other in overlay.components():
            if one != other:
                gaps = [
                    np.linalg.norm(where[overlay.nodes.index(a)] - where[overlay.nodes.index(b)])
                    for a in one
                    for b in other
                ]
                assert min(gaps) > 0.3


@pytest.mark.parametrize(
    ("spec", "nodes"),
    [("complete", 2), ("ring", 10), ("star", 12), ("torus", 12), ("random-regular", 30)],
)
def test_no_two_nodes_lie_on_each_other(spec, nodes):
    where = positions(family(spec, nodes))
    assert where.shape == (nodes, 2)
    distances = np.linalg.norm(where[:, None] - where[None], axis=-1)
    assert distances[~np.eye(nodes, dtype=bool)].min() > 0.05


def test_a_grid_lies_in_rows():
    where = positions(family("grid:2,3", 6))
    assert where.tolist() == [[0, 0], [1, 0], [2, 0], [0, -1], [1, -1], [2, -1]]


@pytest.mark.parametrize("said", ["grid", "grid:2,9", "torus:x,y", "torus:0,0"])
def test_a_file_that_lies_about_its_sides_is_drawn_anyhow(said):
    graph = nx.path_graph(6)
    graph.graph["family"] = said
    assert np.isfinite(positions(Overlay("liar", graph))).all()


@pytest.mark.slow
def test_many_nodes_are_laid_out_quickly():
    assert np.isfinite(positions(family("random-regular", 300))).all()


def test_positions_do_not_depend_on_edge_attributes():
    plain = nx.path_graph(4)
    heavy = nx.path_graph(4)
    heavy.edges[0, 1]["weight"] = 1000
    np.testing.assert_array_equal(positions(Overlay("a", plain)), positions(Overlay("b", heavy)))


@pytest.mark.slow
def test_leaves_of_the_same_hubs_are_pushed_apart():
    where = positions(family("barabasi-albert", 300))
    assert gap(where) > 0.02 * np.ptp(where, axis=0).max()


def placed(graph):
    return positions(Overlay("free", nx.convert_node_labels_to_integers(graph)))


def test_a_large_overlay_is_laid_out_too(monkeypatch):
    monkeypatch.setattr("p2pgan.overlay.layout.STRESS_MAX", 10)
    assert gap(placed(nx.grid_2d_graph(6, 7))) > 0.1


def test_the_same_graph_is_always_laid_out_alike():
    graph = nx.barabasi_albert_graph(80, 2, seed=3)
    np.testing.assert_array_equal(placed(graph), placed(graph))


@pytest.mark.parametrize("graph", [nx.star_graph(9), nx.complete_graph(7), nx.hypercube_graph(4)])
def test_nodes_that_nothing_tells_apart_lie_apart(graph):
    places = placed(graph)
    lengths = np.linalg.norm(places[:, None] - places[None], axis=2)
    assert lengths[~np.eye(len(graph), dtype=bool)].min() > 0.2


@pytest.mark.slow
@pytest.mark.parametrize("family", ["ring", "watts-strogatz", "complete", "torus", "star", "grid"])
def test_no_edge_passes_under_a_third_node(family):
    overlay = generate(family, 50, np.random.default_rng(0))
    form, where = form_of(overlay), positions(overlay)
    pairs = np.array(list(overlay.graph.edges), dtype=int)
    radius = NODE_SHARE[form] * gap(where)
    for pair, bend in zip(pairs, bends(form, where, where[pairs]), strict=True):
        points = np.vstack([along(curve, 60) for curve in curves(where[pair], bend)])
        others = np.delete(where, pair, axis=0)
        assert np.abs(points[:, None] - others).max(axis=2).min() > radius


def test_an_edge_bends_only_around_a_node_in_its_way():
    where = np.array([[0.0, 0.0], [1.0, 0.0], [2.0, 0.0]])
    short, long = bends("free", where, where[[[0, 1], [0, 2]]])
    assert short == []
    assert abs(along(curves(where[[0, 2]], long)[0], 3)[1, 1]) > NODE_SHARE["free"]


def test_the_gap_is_that_of_the_nearest_pair():
    where = np.random.default_rng(0).random((20, 2))
    assert gap(where) == min(np.abs(a - b).max() for i, a in enumerate(where) for b in where[:i])
