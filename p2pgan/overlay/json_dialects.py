"""JSON dialects of other graph libraries, converted to node-link JSON.

Unrecognized documents pass unchanged, so that `parts_of` reports the error with its place.
"""

from typing import Any

Tables = dict[str, Any]


def as_node_link(document: Any) -> Any:
    """Node-link tables of a document of NetworkX, graphology (Sigma), Cytoscape, D3 or vis.js."""
    if _are_objects(document) and document and "data" in document[0]:
        document = {"elements": document}
    if not isinstance(document, dict) or not document:
        return document
    if "nodes" not in document:
        return _cytoscape(document) if "elements" in document else _neighbors(document)
    if _are_pairs(document.get("graph")):
        document = document | {"graph": dict(document["graph"])}
    nodes = document["nodes"]
    if not nodes or not _are_objects(nodes):
        return document
    if "id" not in nodes[0] and "data" in nodes[0]:
        return _cytoscape({"elements": document})
    if "id" not in nodes[0] and "key" in nodes[0]:
        return _graphology(document)
    name = next((name for name in ("edges", "links") if name in document), None)
    if name is None:
        return _adjacency(document)
    return _with_named_ends(document, name) if _are_objects(document[name]) else document


def _are_objects(rows: Any) -> bool:
    return isinstance(rows, list) and all(isinstance(row, dict) for row in rows)


def _are_pairs(rows: Any) -> bool:
    return isinstance(rows, list) and all(
        isinstance(row, list) and len(row) == 2 and isinstance(row[0], str) for row in rows
    )


def _inner(row: Tables, name: str) -> Tables:
    return inner if isinstance(inner := row.get(name), dict) else {}


def _cytoscape(document: Tables) -> Tables:
    elements = document["elements"]
    if _are_objects(elements):
        rows, elements = elements, {"nodes": [], "edges": []}
        for row in rows:
            elements[
                "edges" if {"source", "target"} <= _inner(row, "data").keys() else "nodes"
            ].append(row)
    if not isinstance(elements, dict):
        return document
    nodes, edges = elements.get("nodes", []), elements.get("edges", [])
    if not _are_objects(nodes) or not _are_objects(edges):
        return elements
    nodes = [
        _inner(row, "data") | ({"position": row["position"]} if "position" in row else {})
        for row in nodes
    ]
    edges = [{k: v for k, v in _inner(row, "data").items() if k != "id"} for row in edges]
    # A compound node is a box around others, unless an edge ends at it.
    boxes = {str(row["parent"]) for row in nodes if "parent" in row}
    boxes -= {str(row.get(end)) for row in edges for end in ("source", "target")}
    graph = document.get("data", {})
    return document | {
        "graph": dict(graph) if _are_pairs(graph) else graph,
        "nodes": [row for row in nodes if str(row.get("id")) not in boxes],
        "edges": edges,
    }


def _graphology(document: Tables) -> Tables:
    edges = document.get("edges", [])
    if _are_objects(edges):
        edges = [
            _inner(row, "attributes") | {end: row.get(end) for end in ("source", "target")}
            for row in edges
        ]
    return {
        "directed": _inner(document, "options").get("type") == "directed",
        "graph": _inner(document, "attributes"),
        "nodes": [_inner(row, "attributes") | {"id": row.get("key")} for row in document["nodes"]],
        "edges": edges,
    }


def _adjacency(document: Tables) -> Tables:
    """NetworkX's `adjacency_data`."""
    nodes, lists = document["nodes"], document.get("adjacency")
    if not isinstance(lists, list) or len(lists) != len(nodes) or not all(map(_are_objects, lists)):
        return document
    edges = [
        {k: v for k, v in peer.items() if k != "id"}
        | {"source": node.get("id"), "target": peer.get("id")}
        for node, peers in zip(nodes, lists, strict=True)
        for peer in peers
    ]
    return document | {"edges": edges}


def _neighbors(document: Tables) -> Tables:
    """NetworkX's `to_dict_of_lists` and `to_dict_of_dicts`, in which every node is a key."""
    edges = []
    for node, peers in document.items():
        if not isinstance(peers, list | dict) or any(str(peer) not in document for peer in peers):
            return document
        about = peers if isinstance(peers, dict) else {}
        if not _are_objects([*about.values()]):
            return document
        edges += [about.get(str(peer), {}) | {"source": node, "target": peer} for peer in peers]
    return {"nodes": [{"id": node} for node in document], "edges": edges} if edges else document


def _with_named_ends(document: Tables, name: str) -> Tables:
    """Converts vis.js's `from` and `to`, and D3's `name` and list indices, to ids."""
    nodes, edges = document["nodes"], document[name]
    if not edges:
        return document
    if all("from" in row and "source" not in row for row in edges):
        renamed = {"from": "source", "to": "target"}
        edges = [{renamed.get(key, key): value for key, value in row.items()} for row in edges]
    if all("name" in row and "id" not in row for row in nodes):
        nodes = [row | {"id": row["name"]} for row in nodes]
    ids = [row.get("id") for row in nodes]
    ends = (row.get(end) for row in edges for end in ("source", "target"))
    are_places = all(type(end) is int and 0 <= end < len(ids) for end in ends)
    if are_places and all(isinstance(node, str) and not node.isdecimal() for node in ids):
        edges = [row | {end: ids[row[end]] for end in ("source", "target")} for row in edges]
    return document | {"nodes": nodes, name: edges}
