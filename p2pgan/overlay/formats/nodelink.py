"""Reads and writes overlays as node-link JSON, and reads other libraries' JSON dialects.

Built-in overlays and a run's `overlay.json` use node-link JSON. networkx called the edge list
`links` before 3.4, and `edges` since. Both are read, and `edges` is written.
"""

import json
import math
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, json_text
from p2pgan.text.decoding import decode, syntax_hint

# JSON dialects of other graph libraries, converted to node-link JSON.
#
# Unrecognized documents pass unchanged, so that `parts_of` reports the error with its place.

Tables = dict[str, Any]


def as_node_link(document: Any) -> Any:
    """Converts a NetworkX, graphology (Sigma), Cytoscape, D3 or vis.js document to node-link."""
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
    # A compound node only groups other nodes and is dropped, unless an edge ends at it.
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
    """Converts the output of NetworkX's `adjacency_data`."""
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
    """Converts NetworkX's `to_dict_of_lists` and `to_dict_of_dicts`, keyed by node."""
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
    """Rewrites vis.js and D3 edges so that each has node ids as its `source` and `target`.

    vis.js calls these keys `from` and `to`, and D3 may refer to nodes by `name` or by list index.
    `name` is the document's key for the edge list.
    """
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


_OF_NODES = frozenset({"id"})
_OF_EDGES = frozenset({"source", "target", "key"})


def to_node_link(overlay: Overlay) -> dict[str, Any]:
    """Returns the overlay as a node-link dictionary, in which all keys and ids are strings."""
    tables: dict[str, Any] = nx.node_link_data(overlay.graph, edges="edges")
    # networkx puts ids after the attributes, where they are hard to find.
    for rows in ("nodes", "edges"):
        tables[rows] = [dict(sorted(row.items(), key=_ids_first)) for row in tables[rows]]
    return tables


def _ids_first(item: tuple[str, Any]) -> bool:
    return item[0] not in ("id", "source", "target")


def parts_of(tables: object, at: str) -> RawGraph:
    """Parses a node-link dictionary into an unvalidated graph.

    Raises:
        OverlayError: if a key is missing or a value has the wrong type.
    """
    root = _table(tables, f"{at}: $")
    edges = "links" if "edges" not in root and "links" in root else "edges"
    return RawGraph(
        attributes=_table(root.get("graph", {}), f"{at}: $.graph"),
        nodes=list(_nodes(root, at)),
        edges=list(_edges(root, edges, at)),
        directed=root.get("directed", False) is True,
    )


def parse(data: bytes, at: str) -> RawGraph:
    """Parses a JSON file, in node-link form or another dialect, into an unvalidated graph.

    Raises:
        OverlayError: if the file is not JSON, a key is missing, or a value has the wrong type.
    """
    text = decode(data, at, OverlayError)
    try:
        tables = json.loads(text, object_pairs_hook=_object)
    except json.JSONDecodeError as error:
        place = f"{at}: line {error.lineno}, column {error.colno}"
        hint = syntax_hint(
            text.split("\n")[error.lineno - 1][max(0, error.colno - 20) : error.colno + 5]
        )
        if text[: error.pos].rstrip().endswith(",") and text.startswith(("]", "}"), error.pos):
            hint = "remove the comma after the last item"
        message = f"the file is not valid JSON: {error.msg}"
        raise OverlayError(message=message, at=place, hint=hint) from None
    except (ValueError, RecursionError) as error:
        reason = "values are nested too deeply" if isinstance(error, RecursionError) else error
        raise OverlayError(message=f"cannot read the JSON file: {reason}", at=at) from None
    return parts_of(as_node_link(tables), at)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Builds a dictionary from the key-value pairs of a JSON object, for `json.loads`.

    A duplicate key raises `ValueError`. `NaN` values, which pandas writes for missing data, are
    dropped.
    """
    if len(dict(pairs)) < len(pairs):
        ((key, _),) = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key `{key}` appears twice in one object")
    return {
        key: value for key, value in pairs if not (isinstance(value, float) and math.isnan(value))
    }


def render(overlay: Overlay) -> bytes:
    """Returns node-link JSON with one node or edge per line, for readable diffs."""
    tables = to_node_link(overlay)
    lines = [
        f'  "{key}": {_rows(value) if isinstance(value, list) else _json(value)}'
        for key, value in tables.items()
    ]
    return ("{\n" + ",\n".join(lines) + "\n}\n").encode()


def _rows(rows: list[dict[str, Any]]) -> str:
    if not rows:
        return "[]"
    return "[\n" + ",\n".join(f"    {_json(row)}" for row in rows) + "\n  ]"


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


def _nodes(root: Mapping[str, Any], at: str) -> Iterator[RawNode]:
    for place, row in _listed(root, "nodes", at):
        yield RawNode(_key(row, "id", place), _without(row, _OF_NODES), place)


def _edges(root: Mapping[str, Any], name: str, at: str) -> Iterator[RawEdge]:
    # `key` tells parallel edges of a multigraph apart; in a simple graph it is an attribute.
    own = _OF_EDGES if root.get("multigraph") is True else _OF_EDGES - {"key"}
    for place, row in _listed(root, name, at):
        ends = _key(row, "source", place), _key(row, "target", place)
        yield RawEdge(*ends, _without(row, own), place)


def _listed(root: Mapping[str, Any], name: str, at: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    rows = _key(root, name, f"{at}: $")
    if not isinstance(rows, list):
        raise OverlayError(expected="a list", got=f"`{json_text(rows)}`", at=f"{at}: $.{name}")
    for index, row in enumerate(rows):
        place = f"{at}: $.{name}[{index}]"
        yield place, _table(row, place)


def _key(table: Mapping[str, Any], name: str, at: str) -> Any:
    if name not in table:
        keys = ", ".join(f"`{key}`" for key in list(table)[:10]) or "no key at all"
        raise OverlayError(message=f"the key `{name}` is missing (found {keys})", at=at)
    return table[name]


def _table(value: object, at: str) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise OverlayError(expected="a JSON object", got=f"`{json_text(value)}`", at=at)
    return value


def _without(row: Mapping[str, Any], keys: frozenset[str]) -> dict[str, Any]:
    return {name: value for name, value in row.items() if name not in keys}
