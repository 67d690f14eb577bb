import json

import networkx as nx
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.formats.nodelink import parse, parts_of, render, to_node_link
from p2pgan.overlay.graph import Overlay, assemble

PAIR = {"nodes": [{"id": "a"}, {"id": "b"}], "edges": [{"source": "a", "target": "b"}]}


def refused(tables):
    with pytest.raises(OverlayError) as caught:
        assemble(parts_of(tables, "x.json"), "x.json")
    return caught.value


def edges_of(tables):
    return sorted(map(sorted, assemble(parts_of(tables, "x.json"), "x.json").edges))


def test_networkx_reads_what_we_write():
    graph = nx.Graph([("a", "b", {"latency_ms": 2.5})])
    written = json.loads(render(Overlay("pair", graph)))
    again = nx.node_link_graph(written, edges="edges")
    assert again.edges["a", "b"] == {"latency_ms": 2.5}
    assert again.graph == {"name": "pair"}
    assert not again.is_directed()
    assert not again.is_multigraph()


@pytest.mark.parametrize("key", ["edges", "links"])
def test_old_and_new_files_of_networkx_are_read(key):
    graph = nx.karate_club_graph()
    tables = nx.node_link_data(graph, edges=key)
    again = assemble(parts_of(tables, "x.json"), "x.json")
    assert again.number_of_edges() == 78
    assert again.edges["0", "1"] == {"weight": 4}


def test_a_node_or_an_edge_stands_on_each_line():
    graph = nx.Graph([("a", "b", {"x": 1})])
    graph.nodes["a"]["label"] = "Zürich"
    assert render(Overlay("pair", graph)).decode() == (
        '{\n  "directed": false,\n  "multigraph": false,\n  "graph": {"name": "pair"},\n'
        '  "nodes": [\n    {"id": "a", "label": "Zürich"},\n    {"id": "b"}\n  ],\n'
        '  "edges": [\n    {"source": "a", "target": "b", "x": 1}\n  ]\n}\n'
    )


def test_no_edges_are_still_json():
    alone = Overlay("alone", nx.empty_graph(1))
    assert json.loads(render(alone)) == to_node_link(alone)


def test_a_directed_file_needs_both_directions():
    back = {"source": "b", "target": "a"}
    assert edges_of({**PAIR, "directed": True, "edges": [*PAIR["edges"], back]}) == [["a", "b"]]
    error = refused({**PAIR, "directed": True})
    assert error.at == "x.json: $.edges[0]"
    assert "reverse" in error.message


@pytest.mark.parametrize(
    ("tables", "place", "expected"),
    [
        ([], "$", "a JSON object"),
        ({}, "$", "the key `nodes`"),
        ({"nodes": []}, "$", "the key `edges`"),
        ({"nodes": {}, "edges": []}, "$.nodes", "a list"),
        ({"nodes": [], "edges": []}, "", "no nodes"),
        ({"nodes": ["a"], "edges": []}, "$.nodes[0]", "a JSON object"),
        ({"nodes": [{"name": "a"}], "edges": []}, "$.nodes[0]", "the key `id`"),
        ({"nodes": [{"id": None}], "edges": []}, "$.nodes[0]", "a node id"),
        ({"nodes": [{"id": [0, 1]}], "edges": []}, "$.nodes[0]", "a node id"),
        ({"nodes": [{"id": 1}, {"id": "1"}], "edges": []}, "$.nodes[1]", "`1`"),
        ({**PAIR, "edges": [{"source": "a"}]}, "$.edges[0]", "the key `target`"),
        ({**PAIR, "edges": 3}, "$.edges", "a list"),
        ({**PAIR, "links": PAIR["edges"], "edges": [7]}, "$.edges[0]", "a JSON object"),
        ({**PAIR, "graph": []}, "$.graph", "a JSON object"),
        ({**PAIR, "edges": [{"source": "a", "target": "c"}]}, "$.edges[0]", "a node of the"),
        ({**PAIR, "edges": [{"source": "a", "target": "a"}]}, "$.edges[0]", "self loop"),
        ({**PAIR, "nodes": [{"id": "a", "address": "b:1"}]}, "$.nodes[0]", "tcp://HOST:PORT"),
    ],
)
def test_errors_name_the_place(tables, place, expected):
    error = refused(tables)
    assert error.at == (f"x.json: {place}" if place else "x.json")
    assert expected in str(error)


@pytest.mark.parametrize(
    ("data", "place", "got"),
    [
        ('{"nodes": [', "x.json: line 1, column 12", "Expecting value"),
        ("", "x.json: line 1, column 1", "Expecting value"),
        ('{"nodes":\n [}', "x.json: line 2, column 3", "Expecting value"),
        ('{"nodes": [' + "9" * 5000 + "]}", "x.json", "digits"),
    ],
)
def test_what_is_no_json_names_the_line(data, place, got):
    with pytest.raises(OverlayError) as caught:
        parse(data, "x.json")
    assert caught.value.at == place
    assert got in str(caught.value)


def test_infinity_is_refused_where_it_stands():
    data = '{"nodes": [{"id": "a"}, {"id": "b", "x": Infinity}], "edges": []}'
    with pytest.raises(OverlayError, match=r"`x` = `inf`.*x.json: \$.nodes\[1\]"):
        assemble(parse(data, "x.json"), "x.json")


WEIGHTED = nx.Graph([("a", "b", {"weight": 2})])
NODES = [{"id": "a"}, {"id": "b"}]
EDGE = {"source": "a", "target": "b", "weight": 2}


@pytest.mark.parametrize(
    "document",
    [
        nx.cytoscape_data(WEIGHTED),
        {
            "nodes": NODES,
            "edges": [EDGE | {"id": 7}, EDGE | {"id": 8, "source": "b", "target": "a"}],
        },
        {"nodes": NODES, "edges": [EDGE | {"weight": "2", "km": float("nan")}]},
    ],
)
def test_every_dialect_gives_the_same(edges_in, document):
    assert edges_in(json.dumps(document), ".json") == "a-b:2"


def test_a_key_that_comes_twice_loses_nothing_silently(edges_in):
    with pytest.raises(OverlayError, match=r"`edges`.*twice"):
        edges_in('{"nodes": [{"id": 1}], "edges": [1], "edges": []}', ".json")


def test_a_comma_after_the_last_item_gets_its_own_hint():
    with pytest.raises(OverlayError, match="remove the comma"):
        parse('{"nodes": [{"id": "a"},]}', "x.json")
