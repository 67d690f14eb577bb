"""Derives edges from several flows or links: parallel links, routes to a hub, and traffic."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from typing import Any, TypeAlias

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph
from p2pgan.overlay.properties import link_values, property_of, with_units_in_names

Topology: TypeAlias = nx.Graph
"""The graph of an overlay, as networkx has it."""

TrafficGraph: TypeAlias = nx.DiGraph
"""A graph whose edges lead from senders to receivers."""

_HOP_S = 1e-9
"""Among equally quick routes, this prefers the one with fewest hops."""


def without_parallel_links(parts: RawGraph) -> RawGraph:
    """Returns a multigraph with one edge for all the links between two nodes; others unchanged."""
    if not parts.is_multigraph:
        return parts
    bundles: dict[tuple[str, ...], list[RawEdge]] = {}
    for edge in parts.edges:
        ends = [str(edge.source), str(edge.target)]
        bundles.setdefault(tuple(ends if parts.directed else sorted(ends)), []).append(edge)
    edges = [replace(links[0], attributes=_together(links)) for links in bundles.values()]
    return replace(parts, edges=edges, is_multigraph=False)


def _together(links: Sequence[RawEdge]) -> dict[str, Any]:
    """Returns the links' summed bandwidth, their least delay and loss, and else the first's."""
    merged, stated = {}, [with_units_in_names(link.attributes) for link in links]
    for name in dict.fromkeys(name for one in stated for name in one):
        values = [one[name] for one in stated if name in one]
        meaning = property_of(name) if all(type(one) in (int, float) for one in values) else ""
        if meaning == "bandwidth_mbps":
            merged[name] = sum(values)
        else:
            merged[name] = min(values) if meaning else values[0]
    return merged


def hub_of(overlay: Overlay) -> str:
    """Returns the node that has most neighbors; of several, the first."""
    return max(overlay.nodes, key=overlay.graph.degree)


def routes_from_hub(overlay: Overlay) -> dict[str, dict[str, float]]:
    """Returns the delay and bandwidth between each node and the one that has most neighbors.

    They are those of the quickest route: the sum of its delays, and its least bandwidth. A property
    that the overlay does not state is left out.
    """
    with suppress(OverlayError):  # a simulation of the links reports a bad value
        delays, bandwidths = (
            link_values(overlay, name) for name in ("latency_s", "bandwidth_mbps")
        )
        if not (delays or bandwidths):
            return {}
        hub = hub_of(overlay)
        paths = nx.single_source_dijkstra_path(
            overlay.graph, hub, weight=lambda a, b, _: delays.get((a, b), 0.0) + _HOP_S
        )
        routes: dict[str, dict[str, float]] = {}
        for node, path in paths.items():
            routes[node] = {"latency_s": sum(delays.get(edge, 0.0) for edge in pairwise(path))}
            if limits := [bandwidths[edge] for edge in pairwise(path) if edge in bandwidths]:
                routes[node]["bandwidth_mbps"] = min(limits)
        return routes
    return {}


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
