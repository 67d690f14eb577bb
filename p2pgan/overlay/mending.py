"""The current overlay as members join and leave.

Every node applies this pure rule to its own view of the membership. Equal views give equal
overlays, regardless of the order in which news arrived.

Newcomers attach in order of arrival to as many earlier members as the base's median degree, at
least two. Rendezvous hashing picks these, so later arrivals change nothing for earlier ones.

Departed members are then removed in order of ids, and the neighbors of each are joined in a path,
in hash order. This preserves connectivity, and no node gains more than one link by a removal.
"""

import hashlib
import heapq
from collections.abc import Collection, Sequence
from itertools import pairwise
from statistics import median
from typing import Final

import networkx as nx

from p2pgan.overlay.graph import Overlay, is_id

LINKS_MIN: Final = 2
"""Fewest links of a newcomer: with one, a single departure would isolate it."""

Adjacency = dict[str, set[str]]
"""The neighbors of every node, in node order."""


def adjacency_now(
    base: Overlay, joined: Sequence[tuple[int, str]], gone: Collection[str], *, mend: bool = True
) -> Adjacency:
    """The neighbors of each current member: base nodes first, then in order of arrival.

    Args:
        base: the overlay of the beginning.
        joined: arrival rank and id of each newcomer; ids break ties. Invalid ids and those of the
            base are ignored.
        gone: departed members.
        mend: whether the neighbors of a departed member are linked with each other.
    """
    links = {node: set(base.graph[node]) for node in base.nodes}
    degree = max(LINKS_MIN, int(median(map(len, links.values())) + 0.5))
    for _, node in sorted(joined):
        if node not in links and is_id(node):
            _attach(links, node, degree)
    for node in sorted(gone):
        if node in links:
            _remove(links, node, mend=mend)
    return links


def overlay_now(
    base: Overlay, joined: Sequence[tuple[int, str]], gone: Collection[str], *, mend: bool = True
) -> Overlay:
    """`adjacency_now` as an overlay that keeps the attributes of the base.

    Raises:
        OverlayError: if no node is left.
    """
    links = adjacency_now(base, joined, gone, mend=mend)
    graph = nx.Graph()
    graph.add_nodes_from((node, base.graph.nodes.get(node, {})) for node in links)
    for node, peers in links.items():
        for peer in sorted(peers):
            graph.add_edge(node, peer, **(base.graph.get_edge_data(node, peer) or {}))
    return Overlay(base.name, graph)


def star_now(base: Overlay, hub: str, joined: Sequence[tuple[int, str]]) -> Overlay:
    """The star `base` with each newcomer joined to its hub; `joined` as for `adjacency_now`."""
    graph = nx.Graph(base.graph)
    for _, node in sorted(joined):
        if is_id(node):
            graph.add_edge(hub, node)
    return Overlay(base.name, graph)


def _attach(links: Adjacency, node: str, degree: int) -> None:
    chosen = heapq.nlargest(degree, links, key=lambda other: _rank(node, other))
    links[node] = set(chosen)
    for other in chosen:
        links[other].add(node)


def _remove(links: Adjacency, node: str, *, mend: bool) -> None:
    peers = sorted(links.pop(node), key=lambda other: _rank(node, other))
    for peer in peers:
        links[peer].discard(node)
    if mend:
        for one, other in pairwise(peers):
            links[one].add(other)
            links[other].add(one)


def _rank(node: str, other: str) -> bytes:
    """A hash of the two; the separator is in no id."""
    return hashlib.blake2b(f"{node}\x1f{other}".encode(), digest_size=16).digest()
