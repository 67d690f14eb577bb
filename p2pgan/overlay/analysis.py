"""Computes an overlay's graph statistics, mixing rates and weakest places.

Shape letters: N nodes, T trials.
"""

import dataclasses
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import networkx as nx
import numpy as np
import numpy.typing as npt

from p2pgan.files import natural
from p2pgan.overlay import structure
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import LEFT
from p2pgan.overlay.spectrum import Gap, sparse_gap

if TYPE_CHECKING:
    from scipy.sparse import csr_array

PUSH_TRIALS = 101
"""Number of rumor trials. It is odd, so that the median is a whole number of rounds."""

PUSH_COST_MAX = 25_000_000
"""Cost limit for all trials, in arcs and nodes visited (a few seconds of work).

Larger overlays get fewer trials.
"""

PUSH_TRIALS_MIN = 11

PLAYED_NODES_MAX = 200
"""Maximum overlay size at which rumors are simulated round by round, all trials at once."""

DENSE_NODES_MAX = 1000
"""Maximum overlay size at which the spectral gap is computed from all eigenvalues."""

CONNECTIVITY_COST_MAX = 2_000_000
"""Cost limit for computing node connectivity, in flows times edges (a few seconds of work)."""


@dataclass(frozen=True)
class OverlayStats:
    """The statistics that `p2pgan overlay stats` shows.

    A value is `None` if it is undefined for a disconnected graph, or too costly to compute.
    """

    name: str
    nodes: int
    edges: int
    degree_min: int
    degree_mean: float
    degree_max: int
    components: int
    connected: bool
    diameter: int | None
    """Number of edges on the longest shortest path."""
    connectivity: int | None
    """Minimum number of nodes whose removal disconnects the graph; `None` if too costly."""
    clustering: float
    """The average clustering coefficient."""
    spectral_gap: float
    """Spectral gap of the Metropolis-Hastings matrix: 1 mixes in one round, 0 never mixes."""
    push_rounds: float | None
    """Median number of rounds until a pushed rumor reaches all nodes."""
    push_trials: int = PUSH_TRIALS
    """Number of trials over which `push_rounds` is the median."""
    messages_per_round: float = 0.0
    """Messages per node and round if every node averages with all its neighbors."""
    consensus_rounds: int | None = None
    """Rounds of such averaging that shrink any distance from the mean to a thousandth."""
    consensus_is_exact: bool = False
    """Whether the nodes reach the exact mean after those rounds."""
    bounds: dict[str, Literal["at least", "at most"]] = field(default_factory=dict)
    """The statistics that are only bounds, since their exact values would take too long."""

    def to_dict(self) -> dict[str, Any]:
        return dataclasses.asdict(self)


def stats(overlay: Overlay, rng: np.random.Generator) -> OverlayStats:
    """Returns the graph statistics of an overlay, which may be disconnected.

    `rng` is used to simulate how fast a message spreads by gossip (see `push_rounds`).
    """
    graph = overlay.graph
    degrees = [degree for _, degree in graph.degree]
    components = nx.number_connected_components(graph)
    connected = components == 1
    adjacency_NN, gap = structure.adjacency(overlay), overlay_gap(overlay)
    diameter, is_exact = structure.diameter(adjacency_NN) if connected else (None, True)
    bounds: dict[str, Literal["at least", "at most"]] = {} if is_exact else {"diameter": "at least"}
    if not gap.is_exact:
        bounds |= {"spectral_gap": "at most", "consensus_rounds": "at least"}
    affordable = PUSH_COST_MAX // (sum(degrees) + 4 * len(degrees))
    trials = min(PUSH_TRIALS, max(PUSH_TRIALS_MIN, affordable | 1))
    return OverlayStats(
        name=overlay.name,
        nodes=len(overlay.nodes),
        edges=graph.number_of_edges(),
        degree_min=min(degrees),
        degree_mean=sum(degrees) / len(degrees),
        degree_max=max(degrees),
        components=components,
        connected=connected,
        diameter=diameter,
        connectivity=_connectivity(graph, connected),
        clustering=structure.clustering(adjacency_NN),
        spectral_gap=gap.value,
        push_rounds=push_rounds(overlay, rng, trials=trials),
        push_trials=trials if connected else 0,
        messages_per_round=sum(degrees) / len(degrees),
        consensus_rounds=consensus_rounds(gap.value) if len(degrees) > 1 else 0,
        consensus_is_exact=gap.value > 1 - 1e-9,
        bounds=bounds,
    )


def consensus_rounds(gap: float) -> int | None:
    """Returns how many averaging rounds shrink the nodes' disagreement to a thousandth.

    `gap` is the spectral gap of the mixing matrix. Returns `None` if it is 0.
    """
    if gap <= 0:
        return None
    return 1 if gap >= 1 else math.ceil(math.log(LEFT) / math.log1p(-gap))


def overlay_gap(overlay: Overlay) -> Gap:
    """Returns the spectral gap of the Metropolis-Hastings matrix, for an overlay of any size."""
    if len(overlay.nodes) <= DENSE_NODES_MAX:
        return Gap(spectral_gap(metropolis_hastings(overlay)))
    if not nx.is_connected(overlay.graph):
        return Gap(0.0)
    return sparse_gap(sparse_metropolis_hastings(overlay))


def sparse_metropolis_hastings(overlay: Overlay) -> "csr_array":
    """Returns the Metropolis-Hastings matrix in sparse form; see `metropolis_hastings`."""
    from scipy.sparse import diags_array

    w_NN = structure.adjacency(overlay)
    degree_N = np.diff(w_NN.indptr)
    w_NN.data /= 1 + np.maximum(np.repeat(degree_N, degree_N), degree_N[w_NN.indices])
    return w_NN + diags_array(1 - w_NN.sum(1), format="csr")


def metropolis_hastings(overlay: Overlay) -> npt.NDArray[np.float64]:
    """Returns the Metropolis-Hastings mixing matrix of an overlay.

    `W[i, j] = 1 / (1 + max(d_i, d_j))` for each edge, and the diagonal fills each row up to 1.

    Returns:
        Shape (N, N), float64, symmetric, doubly stochastic, in node order.
    Source: the Metropolis-Hastings weights of Xiao, Boyd and Kim 2007, "Distributed average
    consensus with least-mean-square deviation".
    """
    return metropolis_hastings_of(overlay.neighbor_indices())


def metropolis_hastings_of(neighbors: Sequence[Sequence[int]]) -> npt.NDArray[np.float64]:
    """Returns the Metropolis-Hastings matrix, given the indices of each node's neighbors."""
    degrees = [len(peers) for peers in neighbors]
    w_NN = np.zeros((len(degrees), len(degrees)))
    for i, peers in enumerate(neighbors):
        for j in peers:
            w_NN[i, j] = 1 / (1 + max(degrees[i], degrees[j]))
        w_NN[i, i] = 1 - w_NN[i].sum()
    return w_NN


def spectral_gap(w_NN: npt.NDArray[np.float64]) -> float:
    """Returns `1 - |λ₂|`, where λ₂ is the eigenvalue with the second largest magnitude.

    Args:
        w_NN: a row-stochastic matrix, shape (N, N). Symmetric ones use the symmetric solver.
    Returns:
        A value from 0 (the nodes never agree, as when disconnected) to 1 (they agree in one round,
        or N = 1). Values within rounding error of 0 become 0.
    """
    if len(w_NN) == 1:
        return 1.0
    symmetric = np.allclose(w_NN, w_NN.T, rtol=0, atol=1e-12)
    values_N = np.linalg.eigvalsh(w_NN) if symmetric else np.linalg.eigvals(w_NN)
    gap = 1 - float(np.sort(np.abs(values_N))[-2])
    return gap if gap > 1e-12 else 0.0


def steady_distance(w_NN: npt.NDArray[np.float64]) -> float:
    """Predicts how far the nodes stay from their mean when they keep training between averaging.

    In this model every node takes a step of length 1 in an independent direction each round, and
    then all average with the mixing matrix. Right after averaging, the steady-state distance is
    `sqrt(1/n Σ λ² / (1 - λ²))`, summed over all eigenvalues but the largest.

    Args:
        w_NN: the mixing matrix: symmetric, doubly stochastic, shape (N, N).
    Returns:
        The distance in step lengths; infinity if the nodes never agree.

    Source: Xiao, Boyd and Kim 2007. Their formula, `Σ 1 / (1 - λ²)`, is the squared deviation
    summed over all nodes, and is measured after the step instead of before it.
    """
    values_N = np.linalg.eigvalsh(w_NN)
    squares_N = np.sort(np.where(np.abs(values_N) > 1e-12, np.square(values_N), 0))[:-1]
    if len(squares_N) and squares_N[-1] > 1 - 1e-12:
        return math.inf
    return math.sqrt(float(np.sum(squares_N / (1 - squares_N))) / len(w_NN))


def push_rounds(
    overlay: Overlay, rng: np.random.Generator, *, trials: int = PUSH_TRIALS
) -> float | None:
    """Returns the median rounds for a rumor to reach all nodes, or `None` if disconnected.

    The rumor starts at a random node. In each round, every informed node tells one uniformly drawn
    neighbor, which passes it on from the next round.

    Source: the push rule of Frieze and Grimmett 1985, "The shortest-path problem for graphs with
    random arc-lengths", which studies the complete graph; here on any graph.
    """
    if not nx.is_connected(overlay.graph):
        return None
    count = len(overlay.nodes)
    if count == 1:
        return 0.0
    if count > PLAYED_NODES_MAX:
        return float(np.median(structure.push_times(structure.adjacency(overlay), rng, trials)))
    peers = overlay.neighbor_indices()
    degree_N = np.array([len(indices) for indices in peers])
    first_N = np.cumsum(degree_N) - degree_N
    peer_E = np.concatenate([np.array(indices) for indices in peers])
    knows_TN = np.zeros((trials, count), dtype=bool)
    knows_TN[np.arange(trials), rng.integers(count, size=trials)] = True
    rounds_T = np.zeros(trials)
    while len(unfinished := np.flatnonzero(~knows_TN.all(axis=1))):
        rounds_T[unfinished] += 1
        told_TN = peer_E[first_N + rng.integers(degree_N, size=(len(unfinished), count))]
        rows, tellers = np.nonzero(knows_TN[unfinished])
        knows_TN[unfinished[rows], told_TN[rows, tellers]] = True
    return float(np.median(rounds_T))


def _connectivity(graph: nx.Graph, connected: bool) -> int | None:
    """Returns the node connectivity, or `None` if computing it would take too long.

    networkx runs one flow for each non-neighbor of a minimum-degree node, and one for each
    non-adjacent pair of its neighbors.
    """
    if not connected:
        return 0
    _, node = min((degree, index) for index, (_, degree) in enumerate(graph.degree))
    lowest = list(graph)[node]
    degree = graph.degree[lowest]
    strangers = len(graph) - 1 - degree
    if degree == 1 or not strangers:
        return int(degree)
    pairs = math.comb(degree, 2) - nx.triangles(graph, lowest)
    if (strangers + pairs) * graph.number_of_edges() > CONNECTIVITY_COST_MAX:
        return 1 if not nx.is_biconnected(graph) else 2 if degree == 2 else None
    value: int = nx.node_connectivity(graph)
    return value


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
