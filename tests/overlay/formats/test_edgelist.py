import io

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.formats.edgelist import parse, render
from p2pgan.overlay.graph import Overlay, assemble
from p2pgan.text.decoding import decode


def read(text):
    data = text.encode() if isinstance(text, str) else text
    return assemble(parse(decode(data, "x.edges", OverlayError), "x.edges"), "x.edges")


def refused(text):
    with pytest.raises(OverlayError) as caught:
        read(text)
    return caught.value


def test_a_plain_list_is_read_in_order_of_appearance():
    graph = read("# any comment\n\n2 1\n1 0  # and another\r\n\t3 2 \n")
    assert list(graph.nodes) == ["2", "1", "0", "3"]
    assert sorted(map(sorted, graph.edges)) == [["0", "1"], ["1", "2"], ["2", "3"]]


@pytest.mark.parametrize(
    ("rest", "attributes"),
    [
        ("", {}),
        ("{}", {}),
        ("{'latency_ms': 2.5, 'site': 'a b'}", {"latency_ms": 2.5, "site": "a b"}),
        ("{'x': 1} # why", {"x": 1}),
        ("2.5", {"weight": 2.5}),
        ("3", {"weight": 3}),
    ],
)
def test_attributes_follow_the_ids(rest, attributes):
    assert read(f"a b {rest}").edges["a", "b"] == attributes


@pytest.mark.parametrize("data", [True, False])
def test_what_networkx_writes_is_read(data):
    graph = nx.karate_club_graph()
    written = io.BytesIO()
    nx.write_edgelist(graph, written, data=data)
    again = read(written.getvalue())
    assert again.number_of_edges() == 78
    assert again.edges["0", "1"] == ({"weight": 4} if data else {})


def test_networkx_reads_what_we_write():
    graph = nx.Graph([("a", "b", {"note": "no. #1\\", "x": 2}), ("b", "c")])
    graph.add_node("lonely", address="tcp://h:1")
    again = nx.read_edgelist(io.BytesIO(render(Overlay("o", graph))))
    assert set(again.nodes) == {"a", "b", "c"}
    assert again.edges["a", "b"] == {"note": "no. #1\\", "x": 2}


def test_what_has_no_place_stands_in_comments():
    graph = nx.Graph()
    graph.add_nodes_from(["b", "a", "lonely"])
    graph.add_edge("a", "b", latency_ms=20.0)
    graph.nodes["a"]["address"] = "tcp://h:1"
    text = render(Overlay("o", graph)).decode()
    assert text.splitlines() == [
        "# p2pgan graph: {'name': 'o'}",
        "# p2pgan nodes: b a lonely",
        "# p2pgan node: a {'address': 'tcp://h:1'}",
        "b a {'latency_ms': 20.0}",
    ]
    again = read(text)
    assert list(again.nodes) == ["b", "a", "lonely"]
    assert again.nodes["a"] == {"address": "tcp://h:1"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("alone", "two node ids"),
        ("alone # for sure", "two node ids"),
        ("a b c", "attributes such as"),
        ("a b {'x': open('y')}", "attributes such as"),
        ("a b {'x': ", "attributes such as"),
        ("a b [1]", "attributes such as"),
        ("a b True", "attributes such as"),
        ("a b {'\\d': 1", "attributes such as"),
        ("a b " + "(" * 5000, "attributes such as"),
        ("a b {{}: 1}", "attributes such as"),
        ("a b {1: 1}", "attributes that JSON"),
        ("a a", "itself"),
        ("# p2pgan graph: x", "attributes such as"),
        ("# p2pgan node: a {'address': 7}", "an address"),
    ],
)
def test_errors_name_the_line(line, expected):
    error = refused(f"x y\n{line}\n")
    assert expected in (error.message or error.expected)
    assert error.at in ("x.edges: line 2", "x.edges: node `a`")


def test_files_without_edges_or_text_are_refused():
    assert "no nodes" in refused("# nothing\n").message
    assert "UTF-8" in str(refused(b"a \x00\x81\n"))


@pytest.mark.parametrize("node", ["node 1", "a#b"])
def test_ids_that_would_be_cut_are_not_written(node):
    overlay = Overlay("o", nx.Graph([(node, "b")]))
    with pytest.raises(OverlayError, match=f"`{node}`.* - at overlay `o`"):
        render(overlay)


@pytest.mark.parametrize(
    "text",
    [
        "# Adjacency list\na b c\nb\nd",
        "a: b, c\nb: a\nd:",
        "a: b c\nd:",
        'node,neighbors\na,"b, c"\nd,',
        ",a,b,c,d\na,0,1,1,0\nb,1,0,0,0\nc,1,0,0,0\nd,0,0,0,0",
        "Our links;;\n;a;b;c;d\na;;x;x;\nb;;;;\nd;;;;\nc;;;;",
        "a b c d\n0 1 1 0\n1 0 0 0\n1 0 0 0\n0 0 0 0",
    ],
)
def test_lists_and_matrices(edges_in, text):
    assert edges_in(text) == "a-b a-c d"


@pytest.mark.parametrize("size", [3, 4, 9])
def test_what_networkx_and_numpy_write(graph_in, size):
    graph = nx.relabel_nodes(nx.wheel_graph(size), str)
    matrix = io.StringIO()
    np.savetxt(matrix, nx.to_numpy_array(graph))
    assert graph_in(matrix.getvalue()).adj == graph.adj
    assert graph_in("\n".join(nx.generate_adjlist(graph)), ".adjlist").adj == graph.adj


def test_entries_are_weights(edges_in):
    assert edges_in("0;0,5;0\n0,5;0;2\n0;2;0") == "0-1:0.5 1-2:2"


def test_a_matrix_must_be_symmetric_or_a_triangle(edges_in):
    with pytest.raises(OverlayError, match=r"`1` -> `2`.*line 2"):
        edges_in("0 1 0\n1 0 1\n0 0 0")


def test_the_diagonal_of_a_matrix_is_ignored(edges_in):
    assert edges_in(",a,b,c\na,9,0,2\nb,0,0,3\nc,2,3,0") == "a-c:2 b-c:3"


def test_a_failed_formula_below_a_header_is_told_to_be_a_number():
    error = refused("source,target,latency_ms\na,b,5\nb,c,#DIV/0!\n")
    assert error.at.endswith("line 3")
    assert error.hint.startswith("write a number")
