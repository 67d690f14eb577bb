"""What happened on the overlay, read back by networkx: totals, and who was there when.

Records of the run (`tests/views/conftest.py`) are a second apart, from 0.
"""

import json

import networkx as nx
import pytest

from p2pgan.overlay.files import read
from p2pgan.overlay.files import write as save
from p2pgan.overlay.graph import Overlay
from p2pgan.record.schema import NodeStarted, NodeStopped, VectorReceived, VectorSent
from p2pgan.views.exports.graph import graph_of


def exported(run, folder, format):
    path = folder / f"run.{format}"
    save(graph_of(run, format), path, format)
    return path


def alive(elements, at_s):
    """Nodes or edges that a timeline shows at a moment."""
    return [
        name
        for name, attributes in elements.items()
        if any(start <= at_s <= end for start, end in attributes["spells"])
    ]


def test_gexf_plays_the_run(run, tmp_path):
    graph = nx.read_gexf(exported(run, tmp_path, "gexf"))
    assert graph.graph["mode"] == "dynamic"
    ways = {1.0: [], 5.5: [("a", "b")], 8.5: [("b", "c")], 12.0: [], 21.5: [("a", "c")]}
    assert {at_s: alive(graph.edges, at_s) for at_s in ways} == ways
    there = {2.5: ["a"], 5.0: ["a", "b", "c"], 29.5: ["a", "b"], 32.5: ["a"], 34.0: []}
    assert {at_s: alive(graph.nodes, at_s) for at_s in there} == there


def test_scores_last_until_the_next(run, tmp_path):
    graph = nx.read_gexf(exported(run, tmp_path, "gexf"))
    (first, begun_s, until_s), (second, *_) = graph.nodes["b"]["fid"]
    assert (first, begun_s, second) == (20.0, 15.0, 10.0)
    assert until_s == pytest.approx(28.0, abs=1e-5)
    assert until_s < 28.0, "to Gephi both ends belong to a spell"
    assert [value for value, *_ in graph.nodes["c"]["fid"]] == [30.0], "then it diverged"


def test_who_comes_back_was_away(run, tmp_path, write):
    stopped = NodeStopped(reason="interrupted", iterations=1, rounds=1)
    run.events.unlink()
    lives = [("a", NodeStarted()), ("a", stopped), ("b", NodeStarted()), ("a", NodeStarted())]
    write(run.events, [*lives, ("a", stopped)])
    graph = nx.read_gexf(exported(run, tmp_path, "gexf"))
    assert graph.nodes["a"]["spells"] == [(0.0, 1.0), (3.0, 4.0)]


def test_clocks_may_differ(run, tmp_path, write):
    """By the wall clocks of two machines a vector can come before it was sent."""
    run.events.unlink()
    vector = {"round": 1, "nets": ["G"], "bytes": 1, "exchange": "e"}
    late = [("b", VectorReceived(peer="a", **vector)), ("a", VectorSent(peer="b", **vector))]
    write(run.events, late)
    graph = nx.read_gexf(exported(run, tmp_path, "gexf"))
    assert graph.edges["a", "b"]["spells"] == [(0.0, 1.0)]


@pytest.mark.parametrize("format", ["graphml", "json"])
def test_totals_come_back(run, tmp_path, format):
    graph = read(exported(run, tmp_path, format)).graph
    assert (graph.edges["a", "b"]["sent"], graph.edges["a", "b"]["received"]) == (3, 2)
    assert (graph.edges["a", "c"]["dropped"], graph.edges["a", "c"]["bytes_sent"]) == (1, 40)
    assert (graph.nodes["b"]["fid"], graph.nodes["b"]["rounds"]) == (10.0, 2)
    assert "fid" not in graph.nodes["c"]


def test_unused_edges_are_there_where_there_is_no_time(run, tmp_path):
    """With time they would be there always, since they have none."""
    save(Overlay("four", nx.complete_graph(["a", "b", "c", "d"])), run.overlay_json)
    plain = nx.read_graphml(exported(run, tmp_path, "graphml"))
    assert plain.number_of_edges() == 6
    assert plain.edges["a", "d"]["received"] == 0
    timed = nx.read_gexf(exported(run, tmp_path, "gexf"))
    assert set(timed) == {"a", "b", "c"}
    assert timed.number_of_edges() == 3


def test_a_log_alone_will_do(run):
    assert set(graph_of(run.events, "graphml").nodes) == {"a", "b", "c"}


def test_cytoscape_and_graphviz_know_the_places(run, tmp_path):
    elements = json.loads(exported(run, tmp_path, "cytoscape").read_bytes())["elements"]
    assert all({*node["position"]} == {"x", "y"} for node in elements["nodes"])
    text = exported(run, tmp_path, "dot").read_text()
    assert text.count('"pos"=') == 3
    assert '"penwidth"="4.2"' in text
