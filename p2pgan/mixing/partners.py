"""Defines built-in draws that depend only on the round, so that nodes need no coordination."""

from p2pgan.mixing.own import Exchange


def rotation(at: Exchange) -> list[str]:
    """Chooses a node's receiver as in GossipGraD (Daily et al. 2018): 1, 2, 4, … nodes ahead.

    The distance in the list of nodes doubles every round, and restarts at 1 after `⌈log2 n⌉` rounds
    for `n` nodes. If the chosen node is not a reachable neighbor, the next one that is takes its
    place.
    """
    place = {node: index for index, node in enumerate(at.nodes)}
    nodes = len(place)
    target = place[at.node] + 2 ** ((at.round - 1) % (nodes - 1).bit_length())
    return [min(at.neighbors, key=lambda node: (place[node] - target) % nodes)]


def gathering(at: Exchange) -> list[str]:
    """Chooses a node's receiver as in BrainTorrent (Roy et al. 2019).

    In each round, all nodes pick the same random node. Its neighbors send to it, and all other
    nodes send nothing.
    """
    chosen = at.nodes[at.shared_rng.integers(len(at.nodes))]
    return [chosen] if chosen in at.neighbors else []
