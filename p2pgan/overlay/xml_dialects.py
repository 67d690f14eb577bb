"""GraphML and GEXF dialects of other programs.

They are normalized in place to the one form that networkx reads.
"""

from collections.abc import Callable
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element

from p2pgan.text.notes import note

_GRAPHML: Final = "{http://graphml.graphdrawing.org/xmlns}"
_YED: Final = "{http://www.yworks.com/xml/graphml}"
_GEXF: Final = "{http://www.gexf.net/1.2draft}"
_VIZ: Final = "{http://www.gexf.net/1.2draft/viz}"

_TYPES: Final = {
    **dict.fromkeys(("byte", "short", "int", "integer", "long", "biginteger"), "long"),
    **dict.fromkeys(("float", "double", "bigdecimal"), "double"),
    "boolean": "boolean",
}
"""Values of other types, such as lists and dates, stay the text that they are."""

_MISSING: Final = frozenset({"", "nan", "na", "null"})
_TIMES: Final = frozenset({"start", "end", "startopen", "endopen", "timestamp"})


class Directions(NamedTuple):
    """Edge directions as a document declares them."""

    mutual: set[tuple[object, object]]
    """The undirected edges of a graph that also has directed ones."""
    are_incidental: bool
    """Whether the document comes from an editor that makes every edge directed."""


def tidy_graphml(root: Element, at: str) -> Directions:
    """Sets the namespace, known types and one kind of edge; removes groups and missing values."""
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
    """Makes GEXF 1.2 of any version, with known types, one kind of edge and no missing values."""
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
                if value.attrib.setdefault("for", value.get("id", "")) in typed:  # 1.0 says `id`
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
        note(f"the first of {len(graphs)} graphs is read", at)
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
    """Lifts nodes and edges out of groups. A group is a node only if an edge ends at it."""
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
    """Keeps times if every spell and changing value has a start and an end."""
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
        note("times are left out; of a value that changes, the last is kept", at)
        _remove(graph, lambda element: element.tag == _GEXF + "spells")
        for group in changing:
            group.set("mode", "static")
        for element in timed:
            element.attrib = {k: v for k, v in element.attrib.items() if k not in _TIMES}
