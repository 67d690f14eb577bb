"""Reads GraphML, GEXF and GML, and writes the first two and DOT. networkx knows the formats.

Only GEXF has times and positions. A node or edge with `spells`, `[[start, end], …]`, exists during
those intervals; an attribute `[[value, start, end], …]` changes over time; `viz` is `{"position":
{"x": 1.0, "y": 2.0, "z": 0.0}}`. Of a graph's own attributes, it keeps name and description.
"""

import io
import json
import math
import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final
from xml.etree import ElementTree as ET
from xml.sax.saxutils import escape

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay, RawGraph, RawNode, json_text, take_apart
from p2pgan.text.decoding import syntax_hint
from p2pgan.text.escaping import printable

_OF_EDITORS: Final = re.compile(r'yworks\.com|"SUID"|"Edge Label"|(?i:<creator>gephi)')
"""Matches the files of yEd, Cytoscape and Gephi, which make every edge directed."""

_NOT_XML: Final = re.compile("[^\t\n\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")

_MALFORMED: Final = (
    nx.NetworkXException,
    ET.ParseError,
    LookupError,
    ValueError,
    TypeError,
    AttributeError,
    RuntimeError,
)
"""What networkx raises for a document that is no valid graph."""

_GEXF_OWN: Final = ("start", "end", "pid", "parents", "slices", "type", "key", "networkx_key")
"""Attribute names reserved by GEXF or by networkx's writer."""


def parse_graphml(text: str, at: str) -> RawGraph:
    """Parses the first graph of a GraphML document.

    Raises:
        OverlayError: if the document is not GraphML or cannot be read as a graph.
    """
    return _from_xml(text, nx.read_graphml, "GraphML", at)


def parse_gexf(text: str, at: str) -> RawGraph:
    """Parses a GEXF document. Nodes are identified by their ids, not their labels.

    Raises:
        OverlayError: if the document is not GEXF or cannot be read as a graph.
    """
    # Every version is read as 1.2, which all supported versions of networkx know.
    text = re.sub(r'(?<=xmlns=")[^"]*gexf[^"]*', "http://www.gexf.net/1.2draft", text, count=1)
    return _from_xml(text, _read_gexf, "GEXF", at)


def _read_gexf(file: io.BytesIO) -> nx.Graph:
    graph = nx.read_gexf(file)
    graph.graph = {
        key: graph.graph[key] for key in graph.graph if key == "name" or "default" in key
    }
    if description := ET.fromstring(file.getvalue()).findtext("{*}meta/{*}description"):
        graph.graph["description"] = description
    for node, attributes in graph.nodes.items():
        if attributes.get("label") in (None, node):
            attributes.pop("label", None)
    return graph


def parse_gml(text: str, at: str) -> RawGraph:
    """Parses a GML document. Nodes are identified by their ids, since labels may repeat.

    Raises:
        OverlayError: if the document cannot be read as a graph.
    """
    if not re.search(r"(?m)^\s*multigraph\s", text):  # most programs never declare parallel edges
        text = re.sub(r"\bgraph\s*\[", r"\g<0> multigraph 1 ", text, count=1)
    with _reading("GML", at):
        graph = nx.parse_gml(text.encode("ascii", "xmlcharrefreplace").decode(), label="id")
    return _parts(graph, text, at)


def _from_xml(text: str, read: Callable[[io.BytesIO], nx.Graph], form: str, at: str) -> RawGraph:
    root = _document(text, at)
    with _reading(form, at):
        graph = read(io.BytesIO(ET.tostring(root)))
    # networkx merges repeated nodes, and takes a misspelled end of an edge for a new node.
    declared = root.iterfind("{*}graph//{*}node")
    ids = [node.get("id") for node in declared if node.find("{*}graph") is None]
    parts = _parts(graph, text, at)
    known = {node.id: node.attributes for node in parts.nodes}
    nodes = [RawNode(id_, known.get(id_, {}), f"{at}: node {i}") for i, id_ in enumerate(ids)]
    return replace(parts, nodes=nodes)


def _document(text: str, at: str) -> ET.Element:
    """Parses XML, and moves the edges inside groups of nodes to their graph."""
    if declaration := re.search(r"<!DOCTYPE\s+\w*", text):  # its entities can expand to gigabytes
        raise OverlayError(
            message=f"for safety, XML with a document type is not read: `{declaration[0]}`",
            at=at,
            hint="remove the `<!DOCTYPE ...>` declaration from the file",
        )
    try:
        root = ET.fromstring(text.lstrip(" \t\n") if text.lstrip().startswith("<?") else text)
    except ET.ParseError as error:
        line, column = error.position
        raise OverlayError(
            message=f"the file is not valid XML: {str(error).partition(':')[0]}",
            at=f"{at}: line {line}, column {column + 1}",
            hint=syntax_hint(text.split("\n")[line - 1][column : column + 3]),
        ) from None
    if root.tag == "graphml":
        root.set("xmlns", "http://graphml.graphdrawing.org/xmlns")
    for key in root.findall("{*}key"):  # networkx needs a name, which GraphML leaves optional
        key.attrib.setdefault("attr.name", key.get("id", ""))
    if len(graphs := root.findall("{*}graph")) > 1:
        message = f"the file holds {len(graphs)} graphs"
        raise OverlayError(message=message, at=at, hint="save each in its own file")
    for graph in graphs:
        for group in graph.findall(".//{*}node/{*}graph"):
            graph.extend(child for child in group if child.tag.endswith(("node", "edge")))
            group.clear()
    return root


@contextmanager
def _reading(form: str, at: str) -> Iterator[None]:
    """Turns whatever networkx raises for a malformed document into an `OverlayError`."""
    try:
        with warnings.catch_warnings(action="ignore"):  # they concern features without use here
            yield
    except RecursionError:
        raise
    except _MALFORMED as error:
        reason = f"unknown value {error}" if isinstance(error, KeyError) else str(error)
        message = f"the file is not a valid {form} graph: {reason or 'no graph found'}"
        raise OverlayError(message=message, at=at) from None


def _parts(graph: nx.Graph, text: str, at: str) -> RawGraph:
    """Returns a graph with its default values applied, and without links of a node to itself."""
    graph.remove_edges_from([*nx.selfloop_edges(graph)])
    of_edges = (attributes for *_, attributes in graph.edges(data=True))
    for scope, rows in (("node_default", graph.nodes.values()), ("edge_default", of_edges)):
        defaults = graph.graph.pop(scope, {})
        for row in rows:
            row.update({**defaults, **row})
            for name in [name for name in row if name == "id" or _is_missing(row[name])]:
                del row[name]
    parts = take_apart(graph, at)
    return replace(parts, directed=parts.directed and not _OF_EDITORS.search(text))


def _is_missing(value: object) -> bool:
    return value is None or (isinstance(value, float) and math.isnan(value))


def render_graphml(overlay: Overlay) -> bytes:
    """Returns the overlay as GraphML.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    written = io.BytesIO()
    graph = _writable(overlay, overlay.graph.graph, "GraphML", ("node_default", "edge_default"))
    nx.write_graphml_xml(graph, written)
    return written.getvalue() + b"\n"


def render_gexf(overlay: Overlay) -> bytes:
    """Returns the overlay as GEXF 1.2.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    if "schedule" in overlay.graph.graph:
        message, hint = "GEXF cannot store edges that change each round", "save it as `.json`"
        raise OverlayError(message=message, at=f"overlay `{overlay.name}`", hint=hint)
    about = {"name": overlay.name, "description": overlay.description}
    graph = _writable(overlay, about, "GEXF", (*_GEXF_OWN, "viz", "spells"))
    for rows in (graph.nodes, graph.edges):
        _unify_types(list(rows.values()))
    written, description = io.BytesIO(), escape(graph.graph.pop("description")).encode()
    nx.write_gexf(graph, written)
    # Without the date, the same overlay always gives the same file.
    data = re.sub(rb' lastmodifieddate="[^"]*"', b"", written.getvalue(), count=1)
    meta = b"  <description>%s</description>\n  " % description if description else b""
    return data.replace(b"</meta>", meta + b"</meta>", 1) + b"\n"


def _unify_types(rows: list[dict[str, Any]]) -> None:
    """Gives each attribute one type over all rows: GEXF declares it once.

    A mix of integers and floats becomes floats, and any other mix becomes text.
    """
    for name in {name for row in rows for name in row}:
        having = [row for row in rows if name in row]
        if len(kinds := {type(row[name]) for row in having}) > 1:
            for row in having:
                row[name] = float(row[name]) if kinds == {int, float} else _text(row[name])


def _writable(
    overlay: Overlay, about: Mapping[str, Any], form: str, reserved: tuple[str, ...]
) -> nx.Graph:
    """Returns a copy of the graph whose attributes all survive writing and reading."""
    graph, at = nx.Graph(overlay.graph), f"overlay `{overlay.name}`"
    graph.graph = dict(about)
    rows = {at: graph.graph}
    rows |= {f"{at}: node `{node}`": row for node, row in graph.nodes.items()}
    rows |= {f"{at}: edge `{a}` - `{b}`": row for (a, b), row in graph.edges.items()}
    for place, row in rows.items():
        for name, value in list(row.items()):
            if value is None or name == "id":
                del row[name]
            elif form == "GEXF" and (own := _timed_or_placed(name, value)):
                row[name] = own
            elif name in reserved or not _fits_xml(name, value):
                raise OverlayError(
                    expected=f"text, numbers, true or false that XML can hold, under a name that "
                    f"{form} does not reserve",
                    got=f"`{name}` = `{json_text(value)}`",
                    at=place,
                    hint="save the overlay as `.json`, or remove the attribute",
                )
    return graph


def _fits_xml(name: str, value: object) -> bool:
    return isinstance(value, str | int | float) and not _NOT_XML.search(f"{name}{value}")


def _timed_or_placed(name: str, value: Any) -> object:
    """Returns a position or values over time in the form that networkx writes; else `None`."""
    match name, value:
        case "viz", {"position": {"x": x, "y": y, "z": z}} if _are_numbers([x, y, z], 3):
            return {"position": {"x": float(x), "y": float(y), "z": float(z)}}
        case _, [*rows] if all(_are_numbers(row, 2 if name == "spells" else 3) for row in rows):
            return [tuple(map(float, row)) for row in rows]
    return None


def _are_numbers(row: object, count: int) -> bool:
    if not isinstance(row, list | tuple) or len(row) != count:
        return False
    return all(isinstance(one, int | float) and not isinstance(one, bool) for one in row)


def render_dot(overlay: Overlay) -> bytes:
    """Returns the overlay as an undirected graph for Graphviz, with all attributes as text."""
    graph = overlay.graph
    items = [(_quoted(node), row) for node, row in graph.nodes.items()]
    items += [(f"{_quoted(a)} -- {_quoted(b)}", row) for a, b, row in graph.edges(data=True)]
    lines = [f"graph {_quoted(overlay.name)} {{"]
    for item, row in items:
        pairs = ", ".join(f"{_quoted(name)}={_quoted(_text(row[name]))}" for name in row)
        lines.append(f"  {item} [{pairs}];" if pairs else f"  {item};")
    return ("\n".join([*lines, "}"]) + "\n").encode()


def _text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def _quoted(text: str) -> str:
    # A quoted DOT string needs escapes only for quotes and a trailing backslash. Ampersands are
    # escaped too, since Graphviz would draw an entity such as `&lt;` as its character.
    text = re.sub(r"&(?=#?\w+;)", "&amp;", "\n".join(map(printable, text.split("\n"))))
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
