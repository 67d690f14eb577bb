"""Derives the current overlay as members join and leave.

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
"""Minimum number of links for a newcomer; with one, a single departure would isolate it."""

Adjacency = dict[str, set[str]]
"""The neighbors of every node, in node order."""


def adjacency_now(
    base: Overlay, joined: Sequence[tuple[int, str]], gone: Collection[str], *, mend: bool = True
) -> Adjacency:
    """Returns the neighbors of each current member: base nodes first, then newcomers in order.

    Args:
        base: the overlay that the run started with.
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


def overlay_now(base: Overlay, joined: Sequence[tuple[int, str]], gone: Collection[str]) -> Overlay:
    """Returns the current overlay, after the nodes in `joined` arrived and those in `gone` left.

    The edges come from `adjacency_now`. Node and edge attributes are copied from `base`, the
    initial overlay. A node that has joined gets the attribute `join_order`, from 1.

    Raises:
        OverlayError: if no node is left.
    """
    links = adjacency_now(base, joined, gone)
    graph = nx.Graph()
    graph.add_nodes_from((node, base.graph.nodes.get(node, {})) for node in links)
    nx.set_node_attributes(graph, {node: since for since, node in joined}, "join_order")
    for node, peers in links.items():
        for peer in sorted(peers):
            graph.add_edge(node, peer, **(base.graph.get_edge_data(node, peer) or {}))
    return Overlay(base.name, graph)


def star_now(base: Overlay, hub: str, joined: Sequence[tuple[int, str]]) -> Overlay:
    """Returns the star graph `base` with each late joiner linked to the central node `hub`.

    `joined` holds `(arrival order, node id)` pairs.
    """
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
    """Returns a hash of two ids, joined by a separator that no id can contain."""
    return hashlib.blake2b(f"{node}\x1f{other}".encode(), digest_size=16).digest()
