"""Built-in draws that follow from the round alone, so that nodes need not agree on them."""

from p2pgan.mixing.own import Exchange


def rotation(at: Exchange) -> list[str]:
    """GossipGraD (Daily et al. 2018): in round t a node sends to the one `2^t` places on.

    The exponent starts again after `⌈log2 n⌉` rounds, by when every node's training has reached
    all. Where that node is no reachable neighbor, the next one after it is taken.
    """
    place = {node: index for index, node in enumerate(at.nodes)}
    nodes = len(place)
    target = place[at.node] + 2 ** ((at.round - 1) % (nodes - 1).bit_length())
    return [min(at.neighbors, key=lambda node: (place[node] - target) % nodes)]


def gathering(at: Exchange) -> list[str]:
    """BrainTorrent (Roy et al. 2019): one random node a round merges its neighbors' networks."""
    chosen = at.nodes[at.shared_rng.integers(len(at.nodes))]
    return [chosen] if chosen in at.neighbors else []
