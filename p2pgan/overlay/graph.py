"""Defines and validates the overlay, the graph that says which nodes may talk to each other.

`Overlay` is a thin, frozen wrapper around a networkx graph. Node ids are strings. The nodes keep
the order of the file or generator, which determines every index (row `i` of a matrix `[N, P]`
belongs to `nodes[i]`).
"""

import json
import re
import unicodedata
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from numbers import Real
from typing import Any

import networkx as nx

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.overlay.addresses import check_address, check_public_key

# Validation of nodes and edges.
#
# Every reader turns its file into `RawGraph`, whose nodes and edges carry their locations.
# `assemble` applies the one list of rules, so all formats give the same errors.

Attributes = Mapping[str, Any]

ID_LENGTH_MAX = 64
"""Maximum length of a node id, which names a directory and is sent in every message."""

NUMERIC = frozenset({"weight", "latency_s", "latency_ms", "bandwidth_mbps"})
"""Edge attributes that are numbers, even if a file stores them as text."""

_OWN: Mapping[str, tuple[str, Callable[[object, str], str]]] = {
    "address": ("an address", check_address),
    "public_key": ("a public key", check_public_key),
}
"""Attributes that must be unique among nodes, each with a description and its validator."""

_ID_REFUSED = re.compile(r"^\.|^\s|\s$|[/\\]")

_OF_ONE_DIRECTION = frozenset(
    {"id", "label", "name", "shared name", "shared_name", "SUID", "color", "selected"}
)
"""Attributes that editors use to name and draw an edge; they may differ by direction."""


@dataclass(frozen=True)
class RawNode:
    """An unvalidated node, with its location for errors."""

    id: object
    attributes: Attributes
    at: str


@dataclass(frozen=True)
class RawEdge:
    """An unvalidated edge, with its location for errors."""

    source: object
    target: object
    attributes: Attributes
    at: str


@dataclass(frozen=True)
class RawGraph:
    """An unvalidated graph. A directed one must list each edge in both directions."""

    attributes: Attributes
    nodes: Iterable[RawNode]
    edges: Iterable[RawEdge]
    directed: bool = False
    is_multigraph: bool = False
    """Whether repeated edges are parallel links, which `maps.without_parallel_links` joins."""
    plain_edges: Iterable[tuple[str, str]] = ()
    """Further edges, which need no check: they join two known nodes, and have no attributes."""


def composed(text: str) -> str:
    """Returns the text in Unicode NFC form; macOS stores accents apart from their letters."""
    return unicodedata.normalize("NFC", text)


def take_apart(graph: nx.Graph, at: str) -> RawGraph:
    """Converts any networkx graph to a `RawGraph`, including a multigraph's parallel edges."""
    parts = _parts_once(graph, at)
    return replace(parts, edges=list(parts.edges))


def _parts_once(graph: nx.Graph, at: str) -> RawGraph:
    """Converts a networkx graph to a `RawGraph` whose edges can be iterated only once."""
    return RawGraph(
        attributes=graph.graph,
        nodes=[RawNode(node, data, f"{at}: node `{node}`") for node, data in graph.nodes.items()],
        edges=(
            RawEdge(source, target, data, f"{at}: edge `{source}` - `{target}`")
            for source, target, data in graph.edges(data=True)
        ),
        directed=graph.is_directed(),
        is_multigraph=graph.is_multigraph(),
    )


def _parts_to_check(graph: nx.Graph, at: str) -> RawGraph:
    """Spares a plain graph the check of each edge, of which a complete one may have a million."""
    parts = _parts_once(graph, at)
    has_attributes = any(any(peers.values()) for _, peers in graph.adjacency())
    if parts.directed or parts.is_multigraph or has_attributes or nx.number_of_selfloops(graph):
        return parts
    ids = {node: str(node) for node in graph}
    return replace(parts, edges=(), plain_edges=((ids[a], ids[b]) for a, b in graph.edges))


def assemble(parts: RawGraph, at: str) -> nx.Graph:
    """Validates a parsed graph and builds a frozen undirected networkx graph with string ids.

    A repeated edge, in either direction, must have equal attributes and counts once.

    Raises:
        OverlayError: if there are no nodes; if an id, address or public key is invalid or repeated;
            if an edge leads to an unknown node or to itself, is repeated with other attributes, or
            is one-way in a directed graph; or if JSON cannot hold an attribute.
    """
    graph = nx.Graph()
    graph.graph.update(_checked_attributes(parts.attributes, at))
    _add_nodes(graph, parts.nodes)
    if not graph:
        raise OverlayError(message="the overlay has no nodes", at=at)
    arcs = _add_edges(graph, parts.edges)
    graph.add_edges_from(parts.plain_edges)
    if parts.directed:
        _check_symmetric(arcs)
    return nx.freeze(graph)


def _add_nodes(graph: nx.Graph, nodes: Iterable[RawNode]) -> None:
    places: dict[str, str] = {}
    owners: dict[str, str] = {}
    for part in nodes:
        node = _checked_id(part.id, part.at)
        if node in places:
            raise OverlayError(
                message=f"the node id `{node}` appears twice (first at {places[node]})",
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
                    message=f"nodes `{owners[own]}` and `{node}` share {what}: `{own}`",
                    at=part.at,
                )
        graph.add_nodes_from([(node, attributes)])


def _add_edges(graph: nx.Graph, edges: Iterable[RawEdge]) -> dict[tuple[str, str], str]:
    """Adds the edges to `graph`, and maps each `(source, target)` to its location in the input."""
    arcs: dict[tuple[str, str], str] = {}
    ids = {composed(node): node for node in graph}
    for part in edges:
        source, target = (
            _known_end(graph, ids, end, part.at) for end in (part.source, part.target)
        )
        if source == target:
            raise OverlayError(
                message=f"node `{source}` has an edge to itself",
                hint="remove this self loop",
                at=part.at,
            )
        attributes = _checked_attributes(part.attributes, part.at, ("source", "target"))
        if graph.has_edge(source, target) and _differ(graph.edges[source, target], attributes):
            first = arcs.get((source, target)) or arcs[target, source]
            raise OverlayError(
                message=f"the edge `{source}` - `{target}` is repeated with attributes "
                f"`{attributes}`, but has `{dict(graph.edges[source, target])}` at {first}",
                at=part.at,
                hint="list the edge once, or give both entries the same attributes",
            )
        arcs.setdefault((source, target), part.at)
        graph.add_edges_from([(source, target, attributes)])
    return arcs


def _check_symmetric(arcs: Mapping[tuple[str, str], str]) -> None:
    for (source, target), at in arcs.items():
        if (target, source) not in arcs:
            raise OverlayError(
                message=f"the directed edge `{source}` -> `{target}` has no reverse, but an "
                "overlay must be undirected",
                at=at,
                hint="run `p2pgan overlay convert IN OUT.json --undirected` to drop directions",
            )


def _differ(one: Attributes, other: Attributes) -> bool:
    return any(one.get(name) != other.get(name) for name in {*one, *other} - _OF_ONE_DIRECTION)


def _known_end(graph: nx.Graph, ids: Mapping[str, str], end: object, at: str) -> str:
    if type(end) in (str, int) and (known := ids.get(str(end))) == str(end):
        return known
    node = _checked_id(end, at)
    if node in graph:
        return node
    if composed(node) not in ids:
        raise unknown_name(OverlayError, "a node of the overlay", node, graph.nodes, at)
    return ids[composed(node)]


def is_id(text: str) -> bool:
    """Returns whether a text is a valid node id."""
    fits = text.isprintable() and not _ID_REFUSED.search(text)
    return fits and 1 <= len(text) <= ID_LENGTH_MAX


def _checked_id(given: object, at: str) -> str:
    if type(given) is not bool and isinstance(given, str | Real) and is_id(str(given)):
        return str(given)
    raise OverlayError(
        expected=f"a node id of 1 to {ID_LENGTH_MAX} printable characters, "
        "without a slash, a leading dot, or a space at either end",
        got=f"`{json_text(given)}`",
        at=at,
    )


def _checked_attributes(
    attributes: Attributes, at: str, reserved: tuple[str, ...] = ()
) -> dict[str, Any]:
    for name, value in attributes.items():
        try:
            if not isinstance(name, str):
                raise TypeError(f"the name {name!r} is not a string")
            if name in reserved:
                raise ValueError("node-link JSON reserves this name")
            json.dumps({name: value}, allow_nan=False, ensure_ascii=False).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise OverlayError(
                expected="attributes that JSON can store (text, finite numbers, Booleans, lists)",
                got=f"`{name}` = `{str(value)[:80]}` ({error})",
                at=at,
            ) from None
    return dict(attributes)


def json_text(value: object) -> str:
    """Returns a value as short JSON for an error message, or its type name if that fails."""
    try:
        text = json.dumps(value)
    except TypeError, ValueError, RecursionError:
        text = type(value).__name__
    return text if len(text) <= 80 else text[:79] + "…"


DEFAULT_NODES = 10


@dataclass(frozen=True, eq=False)
class Overlay:
    """An immutable, named, non-empty undirected graph without self loops.

    Any networkx graph may be given; ids become text, and the graph is copied, checked and frozen.

    Raises:
        OverlayError: if the graph is invalid; see `assemble`.
    """

    name: str
    graph: nx.Graph

    def __post_init__(self) -> None:
        at = f"overlay `{self.name}`"
        graph = assemble(_parts_to_check(self.graph, at), at)
        graph.graph = {"name": self.name} | graph.graph | {"name": self.name}
        object.__setattr__(self, "graph", graph)

    @cached_property
    def nodes(self) -> tuple[str, ...]:
        """The node ids, in the order of the file or generator."""
        return tuple(self.graph.nodes)

    @property
    def description(self) -> str:
        """A one-line description of the overlay, or an empty string."""
        return str(self.graph.graph.get("description", ""))

    @property
    def family(self) -> str:
        """The specification that generated the overlay, such as `watts-strogatz:4,0.1`, if any."""
        return str(self.graph.graph.get("family", ""))

    @cached_property
    def _index(self) -> Mapping[str, int]:
        return {node: index for index, node in enumerate(self.nodes)}

    def neighbors(self, node: str) -> tuple[str, ...]:
        """Returns the peers that `node` may talk to, in node order.

        Raises:
            OverlayError: if there is no such node; the hint is the nearest id.
        """
        self._check_known(node)
        return tuple(sorted(self.graph[node], key=self._index.__getitem__))

    @cached_property
    def adjacency(self) -> Mapping[str, frozenset[str]]:
        """The neighbors of every node. All nodes of a simulation share this mapping."""
        return {node: frozenset(self.graph[node]) for node in self.nodes}

    def neighbor_indices(self) -> tuple[tuple[int, ...], ...]:
        """Returns, for each node in order, the sorted indices of its neighbors in `nodes`."""
        return self._neighbor_indices

    @cached_property
    def _neighbor_indices(self) -> tuple[tuple[int, ...], ...]:
        index = self._index.__getitem__
        return tuple(tuple(sorted(map(index, self.graph[node]))) for node in self.nodes)

    def address(self, node: str) -> str | None:
        """Returns a node's address, such as `tcp://10.0.0.3:5550`, or `None` if it has none.

        Raises:
            OverlayError: if there is no such node.
        """
        self._check_known(node)
        address: str | None = self.graph.nodes[node].get("address")
        return address

    @cached_property
    def public_keys(self) -> Mapping[str, str]:
        """The CURVE public keys that the overlay lists, by node id."""
        keys = self.graph.nodes(data="public_key")
        return {node: key for node, key in keys if key is not None}

    def with_addresses(self, addresses: Mapping[str, str]) -> Overlay:
        """Returns a copy with these addresses; nodes that are not named keep theirs.

        Raises:
            OverlayError: for an unknown node, or an invalid or repeated address.
        """
        graph = nx.Graph(self.graph)
        for node, address in addresses.items():
            self._check_known(node)
            graph.nodes[node]["address"] = check_address(address, f"node `{node}`")
        return Overlay(self.name, graph)

    def first(self, count: int) -> Overlay:
        """Returns the subgraph on the first `count` nodes, with all edges among them.

        Raises:
            OverlayError: if `count` is below 1 or above the number of nodes.
        """
        at = f"overlay `{self.name}`"
        if count < 1:
            raise OverlayError(expected="at least 1 node", got=f"`{count}`", at=at)
        if count > len(self.nodes):
            raise OverlayError(
                message=f"{count} nodes were requested, but the overlay has only {len(self.nodes)}",
                at=at,
                hint=f"ask for {len(self.nodes)} nodes or fewer, or use a larger overlay",
            )
        if count == len(self.nodes):
            return self
        kept = self.nodes[:count]
        graph = nx.Graph()
        # The original description no longer applies: a part of a ring is not a ring.
        graph.graph["description"] = f"The first {count} nodes of {self.name}."
        graph.add_nodes_from((node, self.graph.nodes[node]) for node in kept)
        graph.add_edges_from(self.graph.subgraph(kept).edges(data=True))
        return Overlay(self.name, graph)

    def without(self, node: str) -> Overlay:
        """Returns the subgraph without `node`, which may be disconnected.

        Raises:
            OverlayError: if there is no such node, or it is the only one.
        """
        self._check_known(node)
        if len(self.nodes) == 1:
            raise OverlayError(
                message=f"the overlay has no nodes besides `{node}`", at=f"overlay `{self.name}`"
            )
        graph = nx.Graph(self.graph)
        graph.remove_node(node)
        return Overlay(self.name, graph)

    def with_hub(
        self,
        hub: str,
        about: Mapping[str, Any] | None = None,
        edges: Mapping[str, Any] | None = None,
    ) -> Overlay:
        """Returns a star graph that links every node to a new central node `hub`, and to no other.

        `about` holds the attributes of the new node, and `edges` those of its edge to each node.

        Raises:
            OverlayError: if a node has that id already.
        """
        if hub in self._index:
            raise OverlayError(
                message=f"the overlay already has a node `{hub}`", at=f"overlay `{self.name}`"
            )
        graph = nx.Graph()
        graph.graph["description"] = f"The nodes of {self.name} around `{hub}`."
        graph.add_node(hub, **(about or {}))
        graph.add_nodes_from(self.graph.nodes(data=True))
        graph.add_edges_from((hub, node, dict((edges or {}).get(node, {}))) for node in self.nodes)
        return Overlay(self.name, graph)

    def components(self) -> list[tuple[str, ...]]:
        """Returns the connected components, each in node order, sorted by their first nodes."""
        pieces = (sorted(piece, key=self._index.__getitem__) for piece in self._pieces())
        return sorted(map(tuple, pieces), key=lambda piece: self._index[piece[0]])

    def _pieces(self) -> Iterable[set[str]]:
        pieces: Iterable[set[str]] = nx.connected_components(self.graph)
        return pieces

    def check_connected(self) -> None:
        """Checks that there is a path between any two nodes.

        Raises:
            OverlayError: if the overlay is disconnected; it lists the components, shortened if
                needed.
        """
        components = self.components()
        if len(components) > 1:
            again = "try another seed, " if self.family else ""
            raise OverlayError(
                message=f"the overlay is not connected; it has {len(components)} components: "
                f"{_shortened_components(components)}",
                at=f"overlay `{self.name}`",
                hint=f"{again}add edges, or pass `--allow-disconnected`",
            )

    def _check_known(self, node: str) -> None:
        if node not in self._index:
            at = f"overlay `{self.name}`"
            raise unknown_name(OverlayError, "a node id", node, self.nodes, at)


_SHOWN = 5


def _shortened_components(components: list[tuple[str, ...]]) -> str:
    shown = "; ".join(_shortened(component) for component in components[:_SHOWN])
    return shown + (f"; … {len(components) - _SHOWN} more" if len(components) > _SHOWN else "")


def _shortened(component: tuple[str, ...]) -> str:
    shown = ", ".join(f"`{node}`" for node in islice(component, _SHOWN))
    return shown + (f", … ({len(component)} nodes)" if len(component) > _SHOWN else "")


type Topology = nx.Graph
"""The graph of an overlay, as networkx has it."""

type TrafficGraph = nx.DiGraph
"""A graph whose edges lead from senders to receivers."""


def traffic_graph(nodes: Iterable[str], flows: Iterable[tuple[str, str, int, int]]) -> TrafficGraph:
    """Sums up flows, each a sender, a receiver, a number of `transfers` and their `bytes`."""
    graph = nx.DiGraph()
    graph.add_nodes_from(nodes)
    for sender, receiver, transfers, size_bytes in flows:
        graph.add_edge(sender, receiver)
        edge = graph.edges[sender, receiver]
        edge["transfers"] = edge.get("transfers", 0) + transfers
        edge["bytes"] = edge.get("bytes", 0) + size_bytes
    return graph
