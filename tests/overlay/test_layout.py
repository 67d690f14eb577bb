import networkx as nx
import numpy as np
import pytest
from scipy.sparse import csr_array

from p2pgan.overlay.generate import generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import (
    NODE_SHARE,
    Places,
    along,
    bends,
    curves,
    form_of,
    gap,
    least_stress,
    positions,
)


def family(spec: str, nodes: int) -> Overlay:
    return generate(spec, nodes, np.random.default_rng(0))


def test_pieces_are_drawn_apart() -> None:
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
def test_no_two_nodes_lie_on_each_other(spec: str, nodes: int) -> None:
    where = positions(family(spec, nodes))
    assert where.shape == (nodes, 2)
    distances = np.linalg.norm(where[:, None] - where[None], axis=-1)
    assert distances[~np.eye(nodes, dtype=bool)].min() > 0.05


def test_a_grid_lies_in_rows() -> None:
    where = positions(family("grid:2,3", 6))
    assert where.tolist() == [[0, 0], [1, 0], [2, 0], [0, -1], [1, -1], [2, -1]]


@pytest.mark.parametrize("said", ["grid", "grid:2,9", "torus:x,y", "torus:0,0"])
def test_a_file_that_lies_about_its_sides_is_drawn_anyhow(said: str) -> None:
    graph = nx.path_graph(6)
    graph.graph["family"] = said
    assert np.isfinite(positions(Overlay("liar", graph))).all()


@pytest.mark.slow
def test_many_nodes_are_laid_out_quickly() -> None:
    assert np.isfinite(positions(family("random-regular", 300))).all()


def test_positions_do_not_depend_on_edge_attributes() -> None:
    plain = nx.path_graph(4)
    heavy = nx.path_graph(4)
    heavy.edges[0, 1]["weight"] = 1000
    np.testing.assert_array_equal(positions(Overlay("a", plain)), positions(Overlay("b", heavy)))


@pytest.mark.slow
def test_leaves_of_the_same_hubs_are_pushed_apart() -> None:
    where = positions(family("barabasi-albert", 300))
    assert gap(where) > 0.02 * np.ptp(where, axis=0).max()


def placed(graph: nx.Graph) -> Places:
    return least_stress(csr_array(nx.to_scipy_sparse_array(graph, dtype=float)))


def stress_of(graph: nx.Graph, places_N2: Places) -> float:
    hops_NN = np.asarray(nx.floyd_warshall_numpy(graph, weight=None))
    lengths_NN = np.linalg.norm(places_N2[:, None] - places_N2[None], axis=2)
    upper = np.triu_indices(len(graph), 1)
    return float((((lengths_NN - hops_NN) ** 2)[upper] / hops_NN[upper] ** 2).sum())


def test_a_path_becomes_a_straight_line_of_its_length() -> None:
    places = placed(nx.path_graph(12))
    assert np.linalg.norm(places[0] - places[-1]) == pytest.approx(11, rel=0.01)
    assert stress_of(nx.path_graph(12), places) < 0.01


@pytest.mark.slow
@pytest.mark.parametrize(
    "graph",
    [
        nx.random_regular_graph(4, 30, seed=1),
        nx.barabasi_albert_graph(60, 2, seed=1),
        nx.convert_node_labels_to_integers(nx.grid_2d_graph(6, 8)),
        nx.balanced_tree(3, 3),
    ],
    ids=["regular", "scale-free", "grid", "tree"],
)
def test_the_stress_is_as_low_as_that_of_kamada_and_kawai(graph: nx.Graph) -> None:
    """Theirs ends in one of many minima, too: none is the lowest for certain."""
    theirs = nx.kamada_kawai_layout(graph, weight=None)
    theirs_N2 = np.array([theirs[node] for node in graph])
    # Their lengths are scaled anew at the end; the stress is least at one scale.
    scales = np.linspace(0.2, 2, 400) * nx.diameter(graph) / np.ptp(theirs_N2)
    least = min(stress_of(graph, scale * theirs_N2) for scale in scales)
    assert stress_of(graph, placed(graph)) < 1.1 * least


def test_the_same_graph_is_always_laid_out_alike() -> None:
    graph = nx.barabasi_albert_graph(80, 2, seed=3)
    np.testing.assert_array_equal(placed(graph), placed(graph))


@pytest.mark.parametrize("graph", [nx.star_graph(9), nx.complete_graph(7), nx.hypercube_graph(4)])
def test_nodes_that_nothing_tells_apart_lie_apart(graph: nx.Graph) -> None:
    places = placed(graph)
    lengths = np.linalg.norm(places[:, None] - places[None], axis=2)
    assert lengths[~np.eye(len(graph), dtype=bool)].min() > 0.2


def test_nodes_beyond_the_landmarks_lie_among_them(monkeypatch: pytest.MonkeyPatch) -> None:
    graph = nx.convert_node_labels_to_integers(nx.grid_2d_graph(9, 9))
    whole = stress_of(graph, placed(graph))
    monkeypatch.setattr("p2pgan.overlay.layout.LANDMARKS_MAX", 40)
    assert stress_of(graph, placed(graph)) < 2 * whole + 10


def test_one_node_lies_at_the_origin() -> None:
    assert placed(nx.empty_graph(1)).tolist() == [[0, 0]]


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
