import io

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import OverlayError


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
    with pytest.raises(OverlayError, match=r"without its reverse.*line 2"):
        edges_in("0 1 0\n1 0 1\n0 0 0")
