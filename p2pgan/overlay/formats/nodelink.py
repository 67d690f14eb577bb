"""Reads and writes overlays as JSON: networkx's node-link form, and Cytoscape's elements.

Built-in overlays, group files and a run's `overlay.json` are node-link JSON. They are read row by
row, since networkx would take a misspelled end of an edge for a new node.
"""

import json
import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, json_text
from p2pgan.text.decoding import syntax_hint
from p2pgan.text.reading import shallow

_ENDS = ("source", "target")


def to_node_link(overlay: Overlay) -> dict[str, Any]:
    """Returns the overlay as a node-link dictionary, in which all keys and ids are strings."""
    tables: dict[str, Any] = nx.node_link_data(overlay.graph, edges="edges")
    # networkx puts ids after the attributes, where they are hard to find.
    for rows in ("nodes", "edges"):
        tables[rows] = [dict(sorted(row.items(), key=_ids_first)) for row in tables[rows]]
    return tables


def _ids_first(item: tuple[str, Any]) -> bool:
    return item[0] not in ("id", *_ENDS)


def render(overlay: Overlay) -> bytes:
    """Returns node-link JSON with one node or edge per line, for readable diffs."""
    graph, ids = overlay.graph, {node: _json(node) for node in overlay.nodes}
    nodes = [_json({"id": node, **about}) for node, about in graph.nodes.items()]
    edges = [
        _json({"source": source, "target": target, **about})
        if about
        else f'{{"source": {ids[source]}, "target": {ids[target]}}}'
        for source, target, about in graph.edges(data=True)
    ]
    lines = [
        '  "directed": false',
        '  "multigraph": false',
        f'  "graph": {_json(graph.graph)}',
        f'  "nodes": {_rows(nodes)}',
        f'  "edges": {_rows(edges)}',
    ]
    return ("{\n" + ",\n".join(lines) + "\n}\n").encode()


def render_cytoscape(overlay: Overlay) -> bytes:
    """Returns the overlay as JSON of the form `{"elements": {"nodes": […], "edges": […]}}`.

    A node is drawn at its `position` attribute, such as `{"x": 10, "y": 20}` in pixels with y
    pointing down. An edge's `id` attribute is replaced, since element ids must be unique.
    """
    tables = to_node_link(overlay)
    prefix = "e"
    while any(re.fullmatch(f"{prefix}[0-9]+", node) for node in overlay.nodes):
        prefix += "e"
    nodes = [_element(row) for row in tables["nodes"]]
    edges = [_element(row | {"id": f"{prefix}{i}"}) for i, row in enumerate(tables["edges"])]
    document = {"data": tables["graph"], "elements": {"nodes": nodes, "edges": edges}}
    return f"{_json(document)}\n".encode()


def _element(row: dict[str, Any]) -> dict[str, Any]:
    return {"data": _without(row, "position")} | _only(row, "position")


def _rows(rows: list[str]) -> str:
    if not rows:
        return "[]"
    return "[\n    " + ",\n    ".join(rows) + "\n  ]"


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


def parse(text: str, at: str) -> RawGraph:
    """Parses a file of node-link or Cytoscape JSON into an unvalidated graph.

    Raises:
        OverlayError: if the file is not JSON, a key is missing, or a value has the wrong type.
    """
    try:
        tables = shallow(json.loads(text, object_pairs_hook=_object))
    except json.JSONDecodeError as error:
        place = f"{at}: line {error.lineno}, column {error.colno}"
        line = text.split("\n")[error.lineno - 1]
        hint = syntax_hint(line[max(0, error.colno - 20) : error.colno + 5])
        if "trailing comma" in error.msg:
            hint = "remove the comma after the last item"
        message = f"the file is not valid JSON: {error.msg}"
        raise OverlayError(message=message, at=place, hint=hint) from None
    except ValueError as error:
        raise OverlayError(message=f"cannot read the JSON file: {error}", at=at) from None
    is_cytoscape = isinstance(tables, dict) and "elements" in tables and "nodes" not in tables
    return parts_of(_from_cytoscape(tables, at) if is_cytoscape else tables, at)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Builds a JSON object without `NaN`, which pandas writes for missing data.

    Raises:
        ValueError: if a key appears twice.
    """
    if len(dict(pairs)) < len(pairs):
        ((key, _),) = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key `{key}` appears twice in one object")
    return {
        key: value for key, value in pairs if not (isinstance(value, float) and math.isnan(value))
    }


def _from_cytoscape(document: Mapping[str, Any], at: str) -> dict[str, Any]:
    """Converts Cytoscape's elements to a node-link dictionary."""
    elements = {"edges": [], **_table(document["elements"], f"{at}: $.elements")}
    nodes, edges = (
        [
            {**_table(_key(row, "data", place), place), **_only(row, "position")}
            for place, row in _listed(elements, name, at)
        ]
        for name in ("nodes", "edges")
    )
    about = document.get("data")  # networkx writes a list of pairs, which says little
    return {
        **document,
        "graph": about if isinstance(about, dict) else {},
        "nodes": nodes,
        "edges": [_without(row, "id") for row in edges],
    }


def parts_of(tables: object, at: str) -> RawGraph:
    """Parses a node-link dictionary into an unvalidated graph. Its edges may be called `links`.

    Raises:
        OverlayError: if a key is missing or a value has the wrong type.
    """
    root = _table(tables, f"{at}: $")
    edges = "links" if "edges" not in root and "links" in root else "edges"
    is_multigraph = root.get("multigraph") is True
    # `key` tells parallel edges of a multigraph apart; in a simple graph it is an attribute.
    own = (*_ENDS, "key") if is_multigraph else _ENDS
    return RawGraph(
        attributes=_table(root.get("graph", {}), f"{at}: $.graph"),
        nodes=[
            RawNode(_key(row, "id", place), _without(row, "id"), place)
            for place, row in _listed(root, "nodes", at)
        ],
        edges=[
            RawEdge(
                _key(row, "source", place), _key(row, "target", place), _without(row, *own), place
            )
            for place, row in _listed(root, edges, at)
        ],
        directed=root.get("directed", False) is True,
        is_multigraph=is_multigraph,
    )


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
        hint = "write the file as `networkx.node_link_data` does"
        raise OverlayError(message=f"the key `{name}` is missing (found {keys})", at=at, hint=hint)
    return table[name]


def _table(value: object, at: str) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise OverlayError(expected="a JSON object", got=f"`{json_text(value)}`", at=at)
    return value


def _without(row: Mapping[str, Any], *keys: str) -> dict[str, Any]:
    return {name: value for name, value in row.items() if name not in keys}


def _only(row: Mapping[str, Any], key: str) -> dict[str, Any]:
    return {key: row[key]} if key in row else {}
