from pathlib import Path

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.resolve import keep, overlay_of_graph, resolve


def resolved(spec, nodes=None, *, pieces=False, seed=0):
    return resolve(spec, nodes, np.random.default_rng(seed), allow_disconnected=pieces)


@pytest.mark.parametrize(
    ("spec", "nodes", "count"),
    [
        ("ring", None, 10),
        ("ring", 7, 7),
        ("grid:3,5", None, 15),
        ("watts-strogatz:4,0.1", 20, 20),
        ("small-world-50", None, 50),
        ("small-world", 12, 12),
        ("complete-5", 3, 3),
        ("complete", 1, 1),
    ],
)
def test_families_and_ready_files_by_name(spec, nodes, count):
    assert len(resolved(spec, nodes).nodes) == count


def test_a_path_is_read(tmp_path):
    path = tmp_path / "mine.edges"
    path.write_text("a b\nb c\nc d\n")
    assert resolved(str(path)).nodes == ("a", "b", "c", "d")
    assert resolved(str(path), 2).nodes == ("a", "b")


def test_a_file_in_this_folder_needs_no_slash(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.edges").write_text("a b\n")
    assert resolved("mine.edges").nodes == ("a", "b")


def test_too_few_nodes_in_a_file_are_an_error():
    with pytest.raises(OverlayError, match=r"6 nodes.* 5 - at") as caught:
        resolved("complete-5", 6)
    assert caught.value.at == "overlay `complete-5`"


@pytest.mark.parametrize(
    ("spec", "near"),
    [
        ("rign", "ring"),
        ("smal-world-50", "small-world-50"),
        ("erdos-reny:0.3", "erdos-renyi"),
        ("two-host-2", "two-hosts-2"),
    ],
)
def test_an_unknown_name_gets_the_nearest(spec, near):
    with pytest.raises(OverlayError, match=f"did you mean `{near}`"):
        resolved(spec)


def test_a_missing_file_is_no_unknown_name():
    with pytest.raises(OverlayError, match=r"No such file.*at nowhere/o.json"):
        resolved("nowhere/o.json")


def test_pieces_must_be_asked_for(tmp_path):
    path = tmp_path / "apart.edges"
    path.write_text("a b\nc d\n")
    with pytest.raises(OverlayError, match="2 components: `a`, `b`; `c`, `d`"):
        resolved(str(path))
    assert len(resolved(str(path), pieces=True).components()) == 2


def test_the_first_nodes_of_a_file_must_be_connected_themselves(tmp_path):
    path = tmp_path / "bridge.edges"
    path.write_text("# p2pgan nodes: a b c\na c\nc b\n")
    resolved(str(path))
    with pytest.raises(OverlayError, match="2 components: `a`; `b`"):
        resolved(str(path), 2)


def test_a_disconnected_draw_names_the_way_out():
    with pytest.raises(OverlayError, match=r"another seed.*--allow-disconnected"):
        resolved("erdos-renyi:0.01", 20)


def test_the_generator_decides_a_random_family():
    one, two, three = (resolved("random-regular", 20, seed=seed) for seed in (1, 1, 2))
    assert one.neighbor_indices() == two.neighbor_indices() != three.neighbor_indices()


def test_values_that_do_not_fit_name_the_option():
    """As where a recipe has chosen them."""
    with pytest.raises(OverlayError, match="from 2 to 3, got `4`") as caught:
        resolved("watts-strogatz:4,0.2", 4)
    assert "`--overlay`" in caught.value.hint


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
    [(nx.DiGraph([(0, 1)]), "directed"), (nx.Graph([(1, "1")]), "same id"), ([(0, 1)], "`list`")],
)
def test_what_is_no_overlay_is_refused(graph, said):
    with pytest.raises(OverlayError, match=said):
        overlay_of_graph(graph)
