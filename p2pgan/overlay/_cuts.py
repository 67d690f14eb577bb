"""Finds the smallest failures of nodes and of links that would split an overlay."""

from collections import Counter
from typing import NamedTuple

import networkx as nx

from p2pgan.files import natural
from p2pgan.overlay.analysis import CONNECTIVITY_COST_MAX
from p2pgan.overlay.graph import Overlay


class Cuts(NamedTuple):
    """Groups of nodes, and groups of links, each of which splits an overlay if all of it fails.

    Every single node or link that does so is listed. If there is none, one smallest group is, or
    `None` if finding it would take too long.
    """

    split_by_nodes: list[list[str]] | None
    split_by_links: list[list[list[str]]] | None


def cuts(overlay: Overlay, connectivity: int | None) -> Cuts:
    """Returns the weakest places of an overlay, given its `OverlayStats.connectivity`."""
    if connectivity == 0:
        return Cuts([], [])
    graph = overlay.graph
    blocks = list(nx.biconnected_components(graph)) if connectivity == 1 else []
    memberships = Counter(node for block in blocks for node in block)
    nodes = [[node] for node in overlay.nodes if memberships[node] > 1]
    links = [[sorted(block, key=natural)] for block in blocks if len(block) == 2]
    is_complete = connectivity == len(graph) - 1
    if connectivity is None or len(graph) * graph.number_of_edges() > CONNECTIVITY_COST_MAX // 10:
        return Cuts([] if is_complete else nodes or None, links or None)
    # Among equal cuts, networkx chooses by the order of sets, which is fixed only for numbers.
    numbered, ids = nx.convert_node_labels_to_integers(graph), overlay.nodes
    if not (nodes or is_complete):
        nodes = [[ids[place] for place in sorted(nx.minimum_node_cut(numbered))]]
    if not links:
        edges = sorted(map(sorted, nx.minimum_edge_cut(numbered)))
        links = [[[ids[one], ids[other]] for one, other in edges]]
    return Cuts(nodes, links)
