"""Writes the JSON of Cytoscape and Cytoscape.js."""

import json
import re
from typing import Any

from p2pgan.overlay.formats.nodelink import to_node_link
from p2pgan.overlay.graph import Overlay


def render(overlay: Overlay) -> bytes:
    """Returns the overlay as JSON of the form `{"elements": {"nodes": […], "edges": […]}}`.

    A node is drawn at its `position` attribute, such as `{"x": 10, "y": 20}` in pixels with y
    pointing down. An edge's `id` attribute is replaced, since element ids must be unique.
    """
    tables = to_node_link(overlay)
    prefix = "e"
    while any(re.fullmatch(f"{prefix}[0-9]+", node) for node in overlay.nodes):
        prefix += "e"
    document = {
        "data": tables["graph"],
        "elements": {
            "nodes": [_element(row) for row in tables["nodes"]],
            "edges": [
                _element(row | {"id": f"{prefix}{i}"}) for i, row in enumerate(tables["edges"])
            ],
        },
    }
    return (json.dumps(document, ensure_ascii=False, allow_nan=False) + "\n").encode()


def _element(row: dict[str, Any]) -> dict[str, Any]:
    data = {name: value for name, value in row.items() if name != "position"}
    return {"data": data} | ({"position": row["position"]} if "position" in row else {})
