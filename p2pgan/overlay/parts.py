"""Validation of nodes and edges.

Every reader turns its file into `Parts`, whose nodes and edges carry their locations.
`assemble` applies the one list of rules, so all formats give the same errors.
"""

import json
import re
import unicodedata
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from numbers import Real
from typing import Any

import networkx as nx

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.overlay.addresses import check_address, check_public_key
from p2pgan.text.notes import note

Attributes = Mapping[str, Any]

ID_LENGTH_MAX = 64
"""Characters of a node id: it names a directory of the run and travels in every message."""

NUMERIC = frozenset({"weight", "latency_s", "latency_ms", "bandwidth_mbps"})
"""Attributes of edges that are numbers, also where a file has them as text."""

_OWN: Mapping[str, tuple[str, Callable[[object, str], str]]] = {
    "address": ("an address", check_address),
    "public_key": ("a public key", check_public_key),
}
"""Attributes that no two nodes share, and what checks them."""

_ID_REFUSED = re.compile(r"^\.|^\s|\s$|[/\\]")

_OF_ONE_DIRECTION = frozenset(
    {"id", "label", "name", "shared name", "shared_name", "SUID", "color", "selected"}
)
"""How editors name and draw an edge; its two directions need not agree on that."""


@dataclass(frozen=True)
class NodePart:
    """An unvalidated node, with its location for errors."""

    id: object
    attributes: Attributes
    at: str


@dataclass(frozen=True)
class EdgePart:
    """An unvalidated edge, with its location for errors."""

    source: object
    target: object
    attributes: Attributes
    at: str


@dataclass(frozen=True)
class Parts:
    """An unvalidated graph. A directed one must list each edge in both directions."""

    attributes: Attributes
    nodes: Iterable[NodePart]
    edges: Iterable[EdgePart]
    directed: bool = False
    ignores_directions: bool = False
    """Whether an edge in one direction is taken for both, with a note."""


def composed(text: str) -> str:
    """Accents as one character with their letter (NFC); macOS stores them apart."""
    return unicodedata.normalize("NFC", text)


def take_apart(graph: nx.Graph, at: str) -> Parts:
    """The parts of any networkx graph; multigraphs give each parallel edge."""
    return Parts(
        attributes=graph.graph,
        nodes=[NodePart(node, data, f"{at}: node `{node}`") for node, data in graph.nodes.items()],
        edges=[
            EdgePart(source, target, data, f"{at}: edge `{source}` - `{target}`")
            for source, target, data in graph.edges(data=True)
        ],
        directed=graph.is_directed(),
    )


def assemble(parts: Parts, at: str) -> nx.Graph:
    """Validates the parts and builds a frozen undirected graph with text ids.

    A repeated edge, in either direction, must have equal attributes and counts once.

    Raises:
        OverlayError: for no nodes, an id that is no id or comes twice, an edge to an unknown node
            or to itself, a repeated edge with other attributes, a one-way edge in a directed graph,
            an attribute that JSON cannot hold, or an address or public key that cannot be one or
            comes twice.
    """
    graph = nx.Graph()
    graph.graph.update(_checked_attributes(parts.attributes, at))
    _add_nodes(graph, parts.nodes)
    if not graph:
        raise OverlayError(expected="at least one node", got="an empty graph", at=at)
    arcs = _add_edges(graph, parts.edges)
    if parts.directed:
        _check_symmetric(arcs, is_lenient=parts.ignores_directions)
    return nx.freeze(graph)


def _add_nodes(graph: nx.Graph, nodes: Iterable[NodePart]) -> None:
    places: dict[str, str] = {}
    owners: dict[str, str] = {}
    for part in nodes:
        node = _checked_id(part.id, part.at)
        if node in places:
            raise OverlayError(
                expected="node ids that differ as text",
                got=f"`{node}` again (first at {places[node]})",
                at=part.at,
            )
        places[node] = part.at
        attributes = _checked_attributes(part.attributes, part.at, ("id",))
        for name, (what, check) in _OWN.items():
            if attributes.get(name) is None:
                continue
            own = check(attributes[name], part.at)
            if owners.setdefault(own, node) != node:
                raise OverlayError(
                    expected=f"{what} of the node's own",
                    got=f"`{own}`, which is that of node `{owners[own]}`",
                    at=part.at,
                )
        graph.add_nodes_from([(node, attributes)])


def _add_edges(graph: nx.Graph, edges: Iterable[EdgePart]) -> dict[tuple[str, str], str]:
    """Adds the edges; returns the place of each as it was written, from source to target."""
    arcs: dict[tuple[str, str], str] = {}
    ids = {composed(node): node for node in graph}
    for part in edges:
        source, target = (
            _known_end(graph, ids, end, part.at) for end in (part.source, part.target)
        )
        if source == target:
            raise OverlayError(
                expected="an edge between two nodes",
                got=f"a self loop at `{source}`",
                at=part.at,
            )
        attributes = _checked_attributes(part.attributes, part.at, ("source", "target"))
        if graph.has_edge(source, target) and _differ(graph.edges[source, target], attributes):
            first = arcs.get((source, target)) or arcs[target, source]
            raise OverlayError(
                expected=f"the attributes of this edge as at {first}: "
                f"`{dict(graph.edges[source, target])}`",
                got=f"`{attributes}` for `{source}` - `{target}`",
                at=part.at,
                hint="an overlay has one undirected edge between two nodes",
            )
        arcs.setdefault((source, target), part.at)
        graph.add_edges_from([(source, target, attributes)])
    return arcs


def _check_symmetric(arcs: Mapping[tuple[str, str], str], *, is_lenient: bool) -> None:
    for (source, target), at in arcs.items():
        if (target, source) not in arcs:
            if is_lenient:
                note("directions of edges are ignored: neighbors talk both ways", at)
                return
            raise OverlayError(
                expected="an undirected graph, or each edge in both directions",
                got=f"a directed edge `{source}` -> `{target}` without its reverse",
                at=at,
                hint="`p2pgan overlay convert IN OUT.json --undirected` ignores directions",
            )


def _differ(one: Attributes, other: Attributes) -> bool:
    return any(one.get(name) != other.get(name) for name in {*one, *other} - _OF_ONE_DIRECTION)


def _known_end(graph: nx.Graph, ids: Mapping[str, str], end: object, at: str) -> str:
    node = _checked_id(end, at)
    if node in graph:
        return node
    if composed(node) not in ids:
        raise unknown_name(OverlayError, "a node of the overlay", node, graph.nodes, at)
    return ids[composed(node)]


def is_id(text: str) -> bool:
    """Whether a text is a valid node id."""
    fits = text.isprintable() and not _ID_REFUSED.search(text)
    return fits and 1 <= len(text) <= ID_LENGTH_MAX


def _checked_id(given: object, at: str) -> str:
    if type(given) is not bool and isinstance(given, str | Real) and is_id(str(given)):
        return str(given)
    raise OverlayError(
        expected=f"a node id of 1 to {ID_LENGTH_MAX} printable characters, "
        "no slash and no dot or space at its start",
        got=f"`{json_text(given)}`",
        at=at,
    )


def _checked_attributes(
    attributes: Attributes, at: str, reserved: tuple[str, ...] = ()
) -> dict[str, Any]:
    for name, value in attributes.items():
        try:
            if not isinstance(name, str):
                raise TypeError(f"the name {name!r} is no text")
            if name in reserved:
                raise ValueError("node-link JSON needs the name for itself")
            json.dumps({name: value}, allow_nan=False, ensure_ascii=False).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise OverlayError(
                expected="attributes of text, finite numbers, true, false or lists of them",
                got=f"`{name}` = `{str(value)[:80]}` ({error})",
                at=at,
            ) from None
    return dict(attributes)


def json_text(value: object) -> str:
    """A value as JSON for an error, shortened; its type's name where JSON cannot hold it."""
    try:
        text = json.dumps(value)
    except (TypeError, ValueError, RecursionError):
        text = type(value).__name__
    return text if len(text) <= 80 else text[:79] + "…"
