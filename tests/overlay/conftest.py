import pytest

from p2pgan.overlay.files import read


@pytest.fixture
def graph_in(tmp_path):
    """The graph of a file with this content."""

    def graph_in(content, suffix=".txt"):
        path = tmp_path / f"net{suffix}"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return read(path).graph

    return graph_in


@pytest.fixture
def edges_in(graph_in):
    """The same as `a-b b-c:WEIGHT ALONE`."""

    def edges_in(*file):
        graph = graph_in(*file)
        edges = [
            "-".join(sorted(ends)) + ("" if weight is None else f":{weight:g}")
            for *ends, weight in graph.edges(data="weight")
        ]
        return " ".join(sorted(edges) + [node for node in graph if not graph[node]])

    return edges_in
