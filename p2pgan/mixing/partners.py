"""Defines built-in draws that depend only on the round, so that nodes need no coordination."""

from p2pgan.mixing.own import Exchange


def rotation(at: Exchange) -> list[str]:
    """Returns GossipGraD's receiver (Daily et al. 2018): in round t, the node `2^t` places ahead.

    The exponent restarts after `⌈log2 n⌉` rounds, when every node's training has reached all
    others. If that node is not a reachable neighbor, the next one that is takes its place.
    """
    place = {node: index for index, node in enumerate(at.nodes)}
    nodes = len(place)
    target = place[at.node] + 2 ** ((at.round - 1) % (nodes - 1).bit_length())
    return [min(at.neighbors, key=lambda node: (place[node] - target) % nodes)]


def gathering(at: Exchange) -> list[str]:
    """Returns BrainTorrent's receiver (Roy et al. 2019): one random node per round, which merges
    its neighbors' networks."""
    chosen = at.nodes[at.shared_rng.integers(len(at.nodes))]
    return [chosen] if chosen in at.neighbors else []
