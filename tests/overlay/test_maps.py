"""Maps of real networks: GML, parallel links, and delays and bandwidths from places and speeds."""

import json
import os
import tarfile
from pathlib import Path

import networkx as nx
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.errors import OverlayError
from p2pgan.overlay.files import read
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import link_values, unread_attributes
from p2pgan.overlay.resolve import overlay_of_graph
from p2pgan.plan.systems import system_of

WRITERS = {
    ".graphml": nx.write_graphml,
    ".gexf": nx.write_gexf,
    ".gml": nx.write_gml,
    ".json": lambda graph, path: path.write_text(
        json.dumps(nx.node_link_data(graph, edges="edges"))
    ),
}


@pytest.mark.parametrize("suffix", [*WRITERS, None])
def test_parallel_links_become_one_edge(tmp_path, suffix):
    graph = nx.MultiGraph()
    graph.add_edge(0, 1, bandwidth_mbps=10.0, latency_ms=8.0, line="old")
    graph.add_edge(1, 0, bandwidth_mbps=30.0, latency_ms=5.0, line="new")
    graph.add_edge(1, 2, bandwidth_mbps=7.0, latency_ms=1.0)
    if suffix:
        WRITERS[suffix](graph, tmp_path / f"map{suffix}")
    overlay = read(tmp_path / f"map{suffix}") if suffix else overlay_of_graph(graph)
    assert overlay.graph.number_of_edges() == 2
    assert link_values(overlay, "bandwidth_mbps")["0", "1"] == 40
    assert link_values(overlay, "latency_s")["1", "0"] == 0.005


def test_gml_may_repeat_labels_and_links_without_saying_so(graph_in):
    nodes = "".join(f'node [ id {n} label "Zürich" ]\n' for n in range(3))
    edges = "".join(f"edge [ source {a} target {b} ]\n" for a, b in ("01", "10", "12", "22"))
    for suffix in (".gml", ".txt"):
        graph = graph_in(f'Creator "us"\ngraph [\n{nodes}{edges}]', suffix)
        assert [*graph.edges] == [("0", "1"), ("1", "2")]
        assert graph.nodes["2"] == {"label": "Zürich"}


@pytest.mark.parametrize(
    "text",
    ["", "graph [", "graph [ node [ id 0 ] edge [ source 0 target 7 ] ]", "graph [ node 1 ]"],
)
def test_damaged_gml_is_refused(graph_in, text):
    with pytest.raises(OverlayError, match="GML"):
        graph_in(text, ".gml")


def test_delays_follow_the_globe_and_unknown_links_get_the_median():
    graph = nx.path_graph(["pole", "equator", "east", "west", "somewhere"])
    for node, place in zip(graph, [(90, 0), (0, 0), (0, 179), (0, -179)], strict=False):
        graph.nodes[node].update(Latitude=place[0], Longitude=place[1])
    graph.edges["pole", "equator"].update(LinkSpeedRaw=2.5e9, LinkSpeed="2.5", LinkSpeedUnits="G")
    overlay = Overlay("map", graph)
    delays, degree_s = link_values(overlay, "latency_s"), 40_030 / 360 / 200_000
    assert [delays[edge] / degree_s for edge in graph.edges] == pytest.approx(
        [90, 179, 2, 90], 1e-4
    )
    assert {*link_values(overlay, "bandwidth_mbps").values()} == {2500}
    assert not unread_attributes(overlay)
    graph.edges["east", "west"]["latency_ms"] = 3
    assert {*link_values(Overlay("map", graph), "latency_s").values()} == {0.003}


def test_a_place_off_the_globe_is_refused():
    graph = nx.path_graph(2)
    graph.nodes[0].update(lat=151.2, lon=-33.9)
    with pytest.raises(OverlayError, match="-90 to 90"):
        link_values(Overlay("map", graph), "latency_s")


@pytest.mark.slow
def test_all_maps_of_the_topology_zoo_have_the_nodes_and_links_of_networkx(tmp_path):
    archive = Path(os.environ.get("P2PGAN_DATA_DIR", tmp_path), "topology-zoo.tar.xz")
    if not archive.is_file():
        pytest.skip("the Internet Topology Zoo is not in P2PGAN_DATA_DIR")
    with tarfile.open(archive) as maps:
        maps.extractall(tmp_path, filter="data")
    paths = [*tmp_path.glob("graphml/*.graphml")]
    assert paths
    for path in paths:
        theirs = nx.read_graphml(path)
        links = {frozenset(ends) for ends in theirs.edges() if len({*ends}) == 2}
        for ours in (read(path).graph, read(tmp_path / "gml" / f"{path.stem}.gml").graph):
            assert ([*ours], {*map(frozenset, ours.edges)}) == ([*theirs], links), path.name


def test_a_coordinator_reaches_its_workers_by_the_routes_of_the_best_connected_node(tmp_path):
    graph = nx.Graph()
    for a, b, latency_ms, mbps in [
        (0, 1, 10, 100),
        (1, 2, 20, 10),
        (1, 3, 90, 1000),
        (2, 3, 5, 50),
    ]:
        graph.add_edge(a, b, latency_ms=latency_ms, bandwidth_mbps=mbps)
    nx.write_graphml(graph, tmp_path / "map.graphml")
    system = system_of(RunConfig(algorithm="fl-gan", overlay=str(tmp_path / "map.graphml")))
    star = system.with_hubs(system.overlay()).graph["coordinator"]
    assert [star[node]["latency_s"] for node in "0123"] == pytest.approx([0.01, 0, 0.02, 0.025])
    assert [star[node].get("bandwidth_mbps") for node in "0123"] == [100, None, 10, 10]
