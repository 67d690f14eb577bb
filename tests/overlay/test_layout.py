import networkx as nx
import numpy as np
import pytest

from p2pgan.overlay.bends import gap
from p2pgan.overlay.generate import generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import positions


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


def test_many_nodes_are_laid_out_quickly() -> None:
    assert np.isfinite(positions(family("random-regular", 300))).all()


def test_positions_do_not_depend_on_edge_attributes() -> None:
    plain = nx.path_graph(4)
    heavy = nx.path_graph(4)
    heavy.edges[0, 1]["weight"] = 1000
    np.testing.assert_array_equal(positions(Overlay("a", plain)), positions(Overlay("b", heavy)))


def test_leaves_of_the_same_hubs_are_pushed_apart() -> None:
    where = positions(family("barabasi-albert", 300))
    assert gap(where) > 0.02 * np.ptp(where, axis=0).max()
