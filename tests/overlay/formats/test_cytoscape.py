import json

import networkx as nx

from p2pgan.overlay.formats.nodelink import render_cytoscape as render
from p2pgan.overlay.graph import Overlay


def test_elements_have_ids_data_and_places():
    graph = nx.Graph([("a", "b", {"sent": 3, "id": "a"})])
    graph.nodes["a"]["position"] = {"x": 1.0, "y": -2.0}
    document = json.loads(render(Overlay("two", graph)))
    assert document["data"]["name"] == "two"
    assert document["elements"] == {
        "nodes": [
            {"data": {"id": "a"}, "position": {"x": 1.0, "y": -2.0}},
            {"data": {"id": "b"}},
        ],
        "edges": [{"data": {"source": "a", "target": "b", "sent": 3, "id": "e0"}}],
    }
