import json

import networkx as nx
import pytest

from p2pgan.errors import OverlayError

PAIR = nx.Graph([("a", "b", {"weight": 2})])
NODES = [{"id": "a"}, {"id": "b"}]
EDGE = {"source": "a", "target": "b", "weight": 2}


@pytest.mark.parametrize(
    "document",
    [
        nx.adjacency_data(PAIR),
        nx.cytoscape_data(PAIR),
        nx.to_dict_of_dicts(PAIR),
        [{"data": row} for row in ({"id": "box"}, {"id": "a", "parent": "box"}, NODES[1], EDGE)],
        {
            "nodes": [{"key": "a"}, {"key": "b"}],
            "edges": [{"source": "a", "target": "b", "attributes": {"weight": 2}}],
        },
        {
            "nodes": NODES,
            "edges": [EDGE | {"id": 7}, EDGE | {"id": 8, "source": "b", "target": "a"}],
        },
        {"nodes": NODES, "edges": [{"from": "a", "to": "b", "weight": "2", "km": float("nan")}]},
        {"nodes": [{"name": "a"}, {"name": "b"}], "links": [EDGE | {"source": 0, "target": 1}]},
    ],
)
def test_every_dialect_gives_the_same(edges_in, document):
    assert edges_in(json.dumps(document), ".json") == "a-b:2"


def test_a_key_that_comes_twice_loses_nothing_silently(edges_in):
    with pytest.raises(OverlayError, match="`edges` twice"):
        edges_in('{"nodes": [{"id": 1}], "edges": [1], "edges": []}', ".json")
