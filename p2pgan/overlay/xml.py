"""GraphML and GEXF, through networkx with additional checks.

Reading refuses entity declarations (a few lines can expand to gigabytes) and edges to undeclared
nodes, and applies default values. Writing omits `None` and attributes named `id`, and refuses
values that would not round-trip. Of a graph's own attributes GEXF keeps only name and description;
its `weight` is always a float and its `label` a text.

Only GEXF has times and positions. A node or edge with `spells`, `[[start, end], …]`, exists during
those intervals; an attribute `[[value, start, end], …]` changes over time; `viz` is `{"position":
{"x": 1.0, "y": 2.0, "z": 0.0}}`.
"""

import io
import re
import warnings
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Any
from xml.etree import ElementTree as ET
from xml.sax.saxutils import escape

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.parts import EdgePart, NodePart, Parts, json_text, take_apart
from p2pgan.overlay.xml_dialects import Directions, tidy_gexf, tidy_graphml
from p2pgan.text.decoding import decode, syntax_hint

_NOT_XML = re.compile("[^\t\n\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
_DEFAULTS = ("node_default", "edge_default")
_GEXF_OWN = frozenset(
    {"start", "end", "pid", "viz", "parents", "spells", "slices", "type", "key", "networkx_key"}
)
"""Attribute names reserved by GEXF or by networkx's writer."""

_MALFORMED = (
    nx.NetworkXException,
    ET.ParseError,
    KeyError,
    ValueError,
    TypeError,
    AttributeError,
    RuntimeError,
)
"""Exceptions of networkx for well-formed XML that is no valid graph."""


def parse_graphml(data: bytes, at: str) -> Parts:
    """The parts of the first graph of a GraphML document.

    Raises:
        OverlayError: if it is no GraphML that an overlay can be made of.
    """
    root = _document(data, at)
    directions = tidy_graphml(root, at)
    graph = _by_networkx(nx.read_graphml, root, "GraphML", at)
    return _parts(graph, _ids(root, at), directions, at)


def parse_gexf(data: bytes, at: str) -> Parts:
    """The parts of a GEXF document; node ids are its ids, not its labels.

    Raises:
        OverlayError: if it is no GEXF that an overlay can be made of.
    """
    root = _document(data, at)
    directions = tidy_gexf(root, at)
    graph = _by_networkx(nx.read_gexf, root, "GEXF", at)
    for name in ("mode", "description", "keywords"):  # NetworkX 3.7 reads the last two, even empty
        graph.graph.pop(name, None)
    for node, attributes in graph.nodes.items():
        if attributes.get("label") in (None, node):
            attributes.pop("label", None)
    description = root.find("./{*}meta/{*}description")
    if description is not None and description.text:
        graph.graph["description"] = description.text
    return _parts(graph, _ids(root, at), directions, at)


def render_graphml(overlay: Overlay) -> bytes:
    """The overlay as GraphML.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    written = io.BytesIO()
    nx.write_graphml_xml(_writable(overlay, "GraphML", frozenset(_DEFAULTS)), written)
    return written.getvalue() + b"\n"


def render_gexf(overlay: Overlay) -> bytes:
    """The overlay as GEXF 1.2.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    graph = _writable(overlay, "GEXF", _GEXF_OWN)
    for attributes in (graph.nodes, graph.edges):
        _unify_types(list(attributes.values()))
    written = io.BytesIO()
    graph.graph.pop("description", None)  # NetworkX 3.7 would write it a second time
    nx.write_gexf(graph, written)
    # The same overlay gives the same file on any day.
    data = re.sub(rb' lastmodifieddate="[^"]*"', b"", written.getvalue(), count=1)
    description = escape(overlay.description).encode()
    meta = (
        b"  <description>%s</description>\n  </meta>" % description if description else b"</meta>"
    )
    return data.replace(b"</meta>", meta, 1) + b"\n"


def _unify_types(rows: list[dict[str, Any]]) -> None:
    """Gives each attribute one type over all rows: GEXF declares it once.

    Whole numbers among others become floats, any other mixture text.
    """
    kinds: dict[str, set[type]] = {}
    for row in rows:
        for name, value in row.items():
            kinds.setdefault(name, set()).add(type(value))
    for row in rows:
        for name, value in row.items():
            if kinds[name] == {int, float}:
                row[name] = float(value)
            elif len(kinds[name]) > 1:
                row[name] = value if isinstance(value, str) else json_text(value)


class _Builder(ET.TreeBuilder):
    """Builds the tree of a document that has no document type, hence no entities of its own.

    The parser reports the type before it reads the declarations in it, whatever the encoding.
    """

    def __init__(self, at: str) -> None:
        super().__init__()
        self._at = at

    def doctype(self, name: str, public: str | None, system: str | None) -> None:
        raise OverlayError(
            expected="XML without DOCTYPE and ENTITY declarations",
            got=f"`<!DOCTYPE {name}`",
            at=self._at,
            hint="save the graph again without a document type",
        )


def _document(data: bytes, at: str) -> ET.Element:
    # Editors that save in another encoding leave the declaration as it is.
    named = re.match(rb"""\s*<\?xml[^>]*encoding=["']([\w.-]+)""", data)
    text = decode(data, at, OverlayError, declared=named[1].decode() if named else "")
    text = re.sub(r"\A\s*<\?xml\s[^>]*>", lambda found: re.sub(".", " ", found[0]), text)
    parser = ET.XMLParser(target=_Builder(at))
    try:
        parser.feed(text)
        root: ET.Element = parser.close()
    except ET.ParseError as error:
        line, column = error.position
        raise OverlayError(
            expected="XML",
            got=str(error).partition(":")[0],
            at=f"{at}: line {line}, column {column + 1}",
            hint=syntax_hint(text.split("\n")[line - 1][column : column + 3]),
        ) from None
    return root


def _by_networkx(read: Any, root: ET.Element, form: str, at: str) -> nx.Graph:
    try:
        with warnings.catch_warnings():  # of things that an overlay does not need
            warnings.simplefilter("ignore", UserWarning)
            return read(io.BytesIO(ET.tostring(root)))
    except _MALFORMED as error:
        got = f"the unknown value {error}" if isinstance(error, KeyError) else str(error)
        raise OverlayError(expected=f"a graph in {form}", got=got or "none", at=at) from None


def _ids(root: ET.Element, at: str) -> list[NodePart]:
    """Every node that is declared, in order; networkx also makes nodes of what edges name."""
    graph = root.find("./{*}graph")
    assert graph is not None, "networkx has found one"
    nodes = (element for element in graph.iter() if element.tag.rpartition("}")[2] == "node")
    return [NodePart(_id(node, at), {}, f"{at}: node {i}") for i, node in enumerate(nodes)]


def _id(node: ET.Element, at: str) -> str:
    if "id" not in node.attrib:
        raise OverlayError(expected="an `id` for every node", got=f"`{node.attrib}`", at=at)
    return node.attrib["id"]


def _parts(graph: nx.Graph, declared: Iterable[NodePart], directions: Directions, at: str) -> Parts:
    defaults = {scope: graph.graph.pop(scope, {}) for scope in _DEFAULTS}
    found = take_apart(graph, at)
    back = [
        EdgePart(part.target, part.source, part.attributes, part.at)
        for part in found.edges
        if (part.source, part.target) in directions.mutual
    ]
    return Parts(
        attributes=found.attributes,
        nodes=[
            NodePart(part.id, _own(defaults["node_default"], graph.nodes.get(part.id, {})), part.at)
            for part in declared
        ],
        edges=[
            EdgePart(
                part.source, part.target, _own(defaults["edge_default"], part.attributes), part.at
            )
            for part in (*found.edges, *back)
        ],
        directed=found.directed,
        ignores_directions=directions.are_incidental,
    )


def _own(defaults: Mapping[str, Any], attributes: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in {**defaults, **attributes}.items() if name != "id"}


def _writable(overlay: Overlay, form: str, reserved: frozenset[str]) -> nx.Graph:
    """A copy with only the attributes that round-trip."""
    graph = nx.Graph(overlay.graph)
    if form == "GEXF":
        graph.graph = {"name": overlay.name, "description": overlay.description}
    for at, attributes in _places(graph, f"overlay `{overlay.name}`"):
        for name, value in list(attributes.items()):
            if value is None or name == "id":
                del attributes[name]
            elif form == "GEXF" and (own := _placed(name, value) or _timed(name, value)):
                attributes[name] = own
            elif name in reserved:
                raise _unwritable(f"attributes of names that {form} keeps free", name, value, at)
            elif not isinstance(value, str | int | float):
                raise _unwritable(f"text, numbers, true or false in {form}", name, value, at)
            elif _NOT_XML.search(name) or (isinstance(value, str) and _NOT_XML.search(value)):
                raise _unwritable("characters that XML can hold", name, value, at)
    return graph


def _timed(name: str, value: object) -> list[tuple[float, ...]]:
    """Spells or timed values as floats, GEXF's one time type; empty for other values."""
    width = 2 if name == "spells" else 3
    rows = value if isinstance(value, list | tuple) else ()
    fit = all(isinstance(row, list | tuple) and len(row) == width for row in rows)
    return [tuple(map(float, row)) for row in rows] if fit and _numbers(chain(*rows)) else []


def _placed(name: str, value: object) -> dict[str, Any] | None:
    """`viz` with a position and nothing else."""
    position = value.get("position") if isinstance(value, dict) and len(value) == 1 else None
    if name != "viz" or not isinstance(position, dict) or {*position} != {"x", "y", "z"}:
        return None
    fits = _numbers(position.values())
    return {"position": {axis: float(at) for axis, at in position.items()}} if fits else None


def _numbers(values: Iterable[object]) -> bool:
    return all(isinstance(v, int | float) and not isinstance(v, bool) for v in values)


def _places(graph: nx.Graph, at: str) -> Iterator[tuple[str, dict[str, Any]]]:
    yield at, graph.graph
    for node, attributes in graph.nodes.items():
        yield f"{at}: node `{node}`", attributes
    for (source, target), attributes in graph.edges.items():
        yield f"{at}: edge `{source}` - `{target}`", attributes


def _unwritable(expected: str, name: str, value: object, at: str) -> OverlayError:
    return OverlayError(
        expected=expected,
        got=f"`{name}` = `{json_text(value)}`",
        at=at,
        hint="write `.json`, or leave the attribute out",
    )
