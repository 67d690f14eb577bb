"""Reads and writes GraphML and GEXF through networkx, with additional checks.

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
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import Any, Final, NamedTuple
from xml.etree import ElementTree as ET
from xml.etree.ElementTree import Element
from xml.sax.saxutils import escape

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, json_text, take_apart
from p2pgan.text.decoding import decode, syntax_hint
from p2pgan.text.notes import note

# GraphML and GEXF dialects of other programs.
#
# They are normalized in place to the one form that networkx reads.

_GRAPHML: Final = "{http://graphml.graphdrawing.org/xmlns}"
_YED: Final = "{http://www.yworks.com/xml/graphml}"
_GEXF: Final = "{http://www.gexf.net/1.2draft}"
_VIZ: Final = "{http://www.gexf.net/1.2draft/viz}"

_TYPES: Final = {
    **dict.fromkeys(("byte", "short", "int", "integer", "long", "biginteger"), "long"),
    **dict.fromkeys(("float", "double", "bigdecimal"), "double"),
    "boolean": "boolean",
}
"""The XML type used for each declared type. Others, such as lists and dates, stay text."""

_MISSING: Final = frozenset({"", "nan", "na", "null"})
_TIMES: Final = frozenset({"start", "end", "startopen", "endopen", "timestamp"})


class Directions(NamedTuple):
    """What a GraphML or GEXF file says about the direction of its edges."""

    mutual: set[tuple[object, object]]
    """The undirected edges of a graph that also has directed ones."""
    are_incidental: bool
    """Whether the document comes from an editor that makes every edge directed."""


def tidy_graphml(root: Element, at: str) -> Directions:
    """Rewrites a GraphML document in place into the form that networkx can read.

    It unifies namespaces, attribute types and edge directions, flattens node groups, and removes
    missing values. Returns what the document said about edge directions.
    """
    own = root.tag.rpartition("}")[0]
    for element in root.iter():
        space, _, name = element.tag.rpartition("}")
        if space == own:
            element.tag = _GRAPHML + name
    keys = root.findall("{*}key")
    for key in keys:
        key.attrib.setdefault("attr.name", key.get("id", ""))
        _set_type(key, "attr.type")
    typed = {key.get("id") for key in keys if key.get("attr.type") != "string"}
    for data in root.iter(_GRAPHML + "data"):
        if data.get("key") in typed:
            data.text = (data.text or "").strip().lower()
    _remove(root, lambda data: data.get("key", "") in typed and data.text in _MISSING)
    graph = _first_graph(root, at)
    _flatten(graph)
    usual = "true" if graph.get("edgedefault") == "directed" else "false"

    def is_directed(edge: Element) -> bool:
        arrows = edge.find(f".//{_YED}Arrows")
        has_one_head = arrows is None or [*arrows.attrib.values()].count("none") == 1
        return edge.attrib.pop("directed", usual) in ("true", "1") and has_one_head

    of_editor = any(
        "yfiles.type" in key.attrib or key.get("attr.name") in ("SUID", "shared name", "Edge Label")
        for key in keys
    )
    of_editor |= any("yworks.com" in element.tag for element in root.iter())
    return Directions(_unify_edges(graph, "edgedefault", is_directed), of_editor)


def tidy_gexf(root: Element, at: str) -> Directions:
    """Rewrites a GEXF document of any version in place into GEXF 1.2, which networkx can read.

    It unifies attribute types and edge directions, and removes missing values. Returns what the
    document said about edge directions.
    """
    for element in root.iter():
        space, _, name = element.tag.rpartition("}")
        element.tag = (_VIZ if space.endswith("viz") else _GEXF) + name.replace("slice", "spell")
    graph = _first_graph(root, at)
    for scope in ("node", "edge"):
        declared = graph.findall(f"{{*}}attributes[@class='{scope}']/{{*}}attribute")
        for attribute in declared:
            attribute.attrib.setdefault("title", attribute.get("id", ""))
            _set_type(attribute, "type")
        typed = {one.get("id") for one in declared if one.get("type") != "string"}
        for values in graph.findall(f".//{{*}}{scope}/{{*}}attvalues"):
            for value in list(values):
                # GEXF 1.0 uses `id`.
                if value.attrib.setdefault("for", value.get("id", "")) in typed:
                    value.set("value", value.get("value", "").strip().lower())
                    if value.get("value") in _MISSING:
                        values.remove(value)
    _tidy_times(graph, at)
    usual = graph.get("defaultedgetype")
    mutual = _unify_edges(
        graph, "defaultedgetype", lambda edge: edge.attrib.pop("type", usual) == "directed"
    )
    return Directions(mutual, "gephi" in root.findtext("{*}meta/{*}creator", "").lower())


def _first_graph(root: Element, at: str) -> Element:
    graphs = root.findall("{*}graph")
    if len(graphs) > 1:
        note(f"only the first of {len(graphs)} graphs is read", at)
    return graphs[0] if graphs else Element("graph")


def _remove(root: Element, is_unwanted: Callable[[Element], bool]) -> None:
    for parent in list(root.iter()):
        parent[:] = [child for child in parent if not is_unwanted(child)]


def _set_type(declaration: Element, name: str) -> None:
    is_list = any(key.endswith("list") for key in declaration.attrib)
    kind = "string" if is_list else _TYPES.get(declaration.get(name, "").lower(), "string")
    declaration.set(name, kind)
    missing = {""} if kind == "string" else _MISSING
    _remove(declaration, lambda default: (default.text or "").strip().lower() in missing)


def _flatten(graph: Element) -> None:
    """Moves the nodes and edges of nested GraphML graphs (node groups) to the top level.

    The node that represents a group is kept only if an edge connects to it.
    """
    nodes, edges = (list(graph.iter(_GRAPHML + name)) for name in ("node", "edge"))
    ends = {edge.get(end) for edge in edges for end in ("source", "target")}
    nodes = [node for node in nodes if node.find("{*}graph") is None or node.get("id") in ends]
    nested = {_GRAPHML + name for name in ("graph", "node", "edge")}
    _remove(graph, lambda element: element.tag in nested)
    for node in nodes:
        node.attrib.pop("yfiles.foldertype", None)
    graph.extend(nodes + edges)


def _unify_edges(
    graph: Element, default: str, is_directed: Callable[[Element], bool]
) -> set[tuple[object, object]]:
    edges = graph.findall(".//{*}edge")
    mutual = [edge for edge in edges if not is_directed(edge)]
    is_undirected = len(mutual) == len(edges)
    graph.set(default, "undirected" if is_undirected else "directed")
    return set() if is_undirected else {(edge.get("source"), edge.get("target")) for edge in mutual}


def _tidy_times(graph: Element, at: str) -> None:
    """Removes all time information from a dynamic GEXF graph if any interval is open-ended.

    It also sets the graph's time format to numbers or dates, whichever the file uses.
    """
    is_numeric = graph.get("timeformat", "double").lower() in _TYPES
    timed = [element for element in graph.iter() if _TIMES & element.attrib.keys()]
    has_dates = any(
        "-" in one.get(end, "")[1:5] and "e" not in one.get(end, "")
        for one in timed
        for end in _TIMES
    )
    graph.set("timeformat", "double" if is_numeric and not has_dates else "date")
    changing = graph.findall("{*}attributes[@mode='dynamic']")
    spells = graph.findall(".//{*}spell")
    for group in changing:
        ids = {attribute.get("id") for attribute in group}
        owners = graph.iter(_GEXF + group.get("class", ""))
        spells += [
            value
            for owner in owners
            for value in owner.findall("{*}attvalues/*")
            if value.get("for") in ids
        ]
    is_endless = any("inf" in one.get(end, "").lower() for one in timed for end in _TIMES)
    if is_endless or not all({"start", "end"} <= spell.attrib.keys() for spell in spells):
        note("times are ignored; a value that changes over time keeps its last value", at)
        _remove(graph, lambda element: element.tag == _GEXF + "spells")
        for group in changing:
            group.set("mode", "static")
        for element in timed:
            element.attrib = {k: v for k, v in element.attrib.items() if k not in _TIMES}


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
"""The exceptions that networkx raises for well-formed XML that is not a valid graph."""


def parse_graphml(data: bytes, at: str) -> RawGraph:
    """Parses the first graph of a GraphML document.

    Raises:
        OverlayError: if the document is not GraphML or cannot be read as a graph.
    """
    root = _document(data, at)
    directions = tidy_graphml(root, at)
    graph = _by_networkx(nx.read_graphml, root, "GraphML", at)
    return _parts(graph, _ids(root, at), directions, at)


def parse_gexf(data: bytes, at: str) -> RawGraph:
    """Parses a GEXF document. Nodes are identified by their ids, not their labels.

    Raises:
        OverlayError: if the document is not GEXF or cannot be read as a graph.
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
    """Returns the overlay as GraphML.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    written = io.BytesIO()
    nx.write_graphml_xml(_writable(overlay, "GraphML", frozenset(_DEFAULTS)), written)
    return written.getvalue() + b"\n"


def render_gexf(overlay: Overlay) -> bytes:
    """Returns the overlay as GEXF 1.2.

    Raises:
        OverlayError: if an attribute cannot be written.
    """
    graph = _writable(overlay, "GEXF", _GEXF_OWN)
    for attributes in (graph.nodes, graph.edges):
        _unify_types(list(attributes.values()))
    written = io.BytesIO()
    graph.graph.pop("description", None)  # NetworkX 3.7 would write it a second time
    nx.write_gexf(graph, written)
    # Remove the date, so that the same overlay always gives the same file.
    data = re.sub(rb' lastmodifieddate="[^"]*"', b"", written.getvalue(), count=1)
    description = escape(overlay.description).encode()
    meta = (
        b"  <description>%s</description>\n  </meta>" % description if description else b"</meta>"
    )
    return data.replace(b"</meta>", meta, 1) + b"\n"


def _unify_types(rows: list[dict[str, Any]]) -> None:
    """Gives each attribute one type over all rows: GEXF declares it once.

    A mix of integers and floats becomes floats, and any other mix becomes text.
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
    """A tree builder that refuses a DOCTYPE, so that a document cannot define entities.

    The parser reports the DOCTYPE before it reads the declarations in it, in any encoding.
    """

    def __init__(self, at: str) -> None:
        super().__init__()
        self._at = at

    def doctype(self, name: str, public: str | None, system: str | None) -> None:
        raise OverlayError(
            message="for safety, XML with a DOCTYPE or ENTITY declaration is not read: `<!DOCTYPE "
            f"{name}`",
            at=self._at,
            hint="remove the `<!DOCTYPE ...>` declaration from the file",
        )


def _document(data: bytes, at: str) -> ET.Element:
    # Editors that save in another encoding often leave the old declaration in place.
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
            message=f"the file is not valid XML: {str(error).partition(':')[0]}",
            at=f"{at}: line {line}, column {column + 1}",
            hint=syntax_hint(text.split("\n")[line - 1][column : column + 3]),
        ) from None
    return root


def _by_networkx(read: Any, root: ET.Element, form: str, at: str) -> nx.Graph:
    try:
        with warnings.catch_warnings():  # they concern features that overlays do not use
            warnings.simplefilter("ignore", UserWarning)
            return read(io.BytesIO(ET.tostring(root)))
    except _MALFORMED as error:
        reason = f"unknown value {error}" if isinstance(error, KeyError) else str(error)
        message = f"the file is not a valid {form} graph: {reason or 'no graph found'}"
        raise OverlayError(message=message, at=at) from None


def _ids(root: ET.Element, at: str) -> list[RawNode]:
    """Returns the nodes that the XML document declares, in order.

    The graph from networkx cannot be used for this: it also has nodes that only an edge mentions.
    """
    graph = root.find("./{*}graph")
    assert graph is not None, "networkx has found one"
    nodes = (element for element in graph.iter() if element.tag.rpartition("}")[2] == "node")
    return [RawNode(_id(node, at), {}, f"{at}: node {i}") for i, node in enumerate(nodes)]


def _id(node: ET.Element, at: str) -> str:
    if "id" not in node.attrib:
        raise OverlayError(message=f"a node has no `id`: `{node.attrib}`", at=at)
    return node.attrib["id"]


def _parts(
    graph: nx.Graph, declared: Iterable[RawNode], directions: Directions, at: str
) -> RawGraph:
    defaults = {scope: graph.graph.pop(scope, {}) for scope in _DEFAULTS}
    raw = take_apart(graph, at)
    back = [
        RawEdge(part.target, part.source, part.attributes, part.at)
        for part in raw.edges
        if (part.source, part.target) in directions.mutual
    ]
    return RawGraph(
        attributes=raw.attributes,
        nodes=[
            RawNode(part.id, _own(defaults["node_default"], graph.nodes.get(part.id, {})), part.at)
            for part in declared
        ],
        edges=[
            RawEdge(
                part.source, part.target, _own(defaults["edge_default"], part.attributes), part.at
            )
            for part in (*raw.edges, *back)
        ],
        directed=raw.directed,
        ignores_directions=directions.are_incidental,
    )


def _own(defaults: Mapping[str, Any], attributes: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in {**defaults, **attributes}.items() if name != "id"}


def _writable(overlay: Overlay, form: str, reserved: frozenset[str]) -> nx.Graph:
    """Returns a copy of the graph with only the attributes that survive writing and reading."""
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
                raise _unwritable(
                    f"an attribute name that {form} does not reserve", name, value, at
                )
            elif not isinstance(value, str | int | float):
                raise _unwritable(f"text, numbers, true or false in {form}", name, value, at)
            elif _NOT_XML.search(name) or (isinstance(value, str) and _NOT_XML.search(value)):
                raise _unwritable("characters that XML can hold", name, value, at)
    return graph


def _timed(name: str, value: object) -> list[tuple[float, ...]]:
    """Converts a time-dependent attribute to rows of floats for GEXF; empty for other attributes.

    The attribute `spells` has rows `[start, end]`, and any other has rows `[value, start, end]`.
    """
    width = 2 if name == "spells" else 3
    rows = value if isinstance(value, list | tuple) else ()
    fit = all(isinstance(row, list | tuple) and len(row) == width for row in rows)
    return [tuple(map(float, row)) for row in rows] if fit and _numbers(chain(*rows)) else []


def _placed(name: str, value: object) -> dict[str, Any] | None:
    """Returns a GEXF `viz` (drawing) attribute with its x, y and z position converted to floats.

    Returns `None` for any other attribute, or if `viz` holds more than a position.
    """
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
        hint="save the overlay as `.json`, or remove the attribute",
    )
