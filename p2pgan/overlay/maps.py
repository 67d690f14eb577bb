"""Turns the map of a real network, which may have parallel links, into an overlay's edges."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from p2pgan.overlay._properties import property_of
from p2pgan.overlay.graph import RawEdge, RawGraph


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
    merged = {}
    for name in dict.fromkeys(name for link in links for name in link.attributes):
        values = [link.attributes[name] for link in links if name in link.attributes]
        meaning = property_of(name) if all(type(one) in (int, float) for one in values) else ""
        if meaning == "bandwidth_mbps":
            merged[name] = sum(values)
        else:
            merged[name] = min(values) if meaning else values[0]
    return merged
