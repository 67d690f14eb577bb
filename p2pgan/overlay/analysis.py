"""Graph statistics and mixing rates of an overlay: spectral gap, rumor spreading.

Shape letters: N nodes, T trials.
"""

import dataclasses
import math
from dataclasses import dataclass
from typing import Any

import networkx as nx
import numpy as np
import numpy.typing as npt

from p2pgan.overlay.graph import Overlay

PUSH_TRIALS = 101
"""Odd, so that the median is a whole number of rounds."""

CONNECTIVITY_COST_MAX = 2_000_000
"""Budget for node connectivity, in flows times edges (some seconds); above, it is skipped."""


@dataclass(frozen=True)
class OverlayStats:
    """What `p2pgan overlay stats` shows. `None`: undefined while disconnected, or left out."""

    name: str
    nodes: int
    edges: int
    degree_min: int
    degree_mean: float
    degree_max: int
    components: int
    connected: bool
    diameter: int | None
    """Edges on the longest of all shortest paths."""
    connectivity: int | None
    """Fewest nodes whose removal disconnects the graph; skipped if too costly."""
    clustering: float
    """The average clustering coefficient."""
    spectral_gap: float
    """Gap of the Metropolis-Hastings matrix: 1 mixes in one round, 0 never."""
    push_rounds: float | None
    """Median rounds for a pushed rumor to reach all nodes."""

    def to_dict(self) -> dict[str, Any]:
        return dataclasses.asdict(self)


def stats(overlay: Overlay, rng: np.random.Generator) -> OverlayStats:
    """Statistics of an overlay, connected or not; `rng` drives the trials of `push_rounds`."""
    graph = overlay.graph
    degrees = [degree for _, degree in graph.degree]
    components = nx.number_connected_components(graph)
    connected = components == 1
    return OverlayStats(
        name=overlay.name,
        nodes=len(overlay.nodes),
        edges=graph.number_of_edges(),
        degree_min=min(degrees),
        degree_mean=sum(degrees) / len(degrees),
        degree_max=max(degrees),
        components=components,
        connected=connected,
        diameter=nx.diameter(graph) if connected else None,
        connectivity=_connectivity(graph, connected),
        clustering=float(nx.average_clustering(graph)),
        spectral_gap=spectral_gap(metropolis_hastings(overlay)),
        push_rounds=push_rounds(overlay, rng),
    )


def metropolis_hastings(overlay: Overlay) -> npt.NDArray[np.float64]:
    """The mixing matrix `W[i, j] = 1 / (1 + max(d_i, d_j))` along edges, the rest on the diagonal.

    Returns:
        Shape (N, N), float64, symmetric, doubly stochastic, in node order.
    Source: the Metropolis-Hastings weights of Xiao, Boyd and Kim 2007, "Distributed average
    consensus with least-mean-square deviation".
    """
    degrees = [degree for _, degree in overlay.graph.degree]
    w_NN = np.zeros((len(degrees), len(degrees)))
    for i, peers in enumerate(overlay.neighbor_indices()):
        for j in peers:
            w_NN[i, j] = 1 / (1 + max(degrees[i], degrees[j]))
        w_NN[i, i] = 1 - w_NN[i].sum()
    return w_NN


def spectral_gap(w_NN: npt.NDArray[np.float64]) -> float:
    """`1 - |λ₂|`, by the second largest absolute eigenvalue; rounding below 0 is cut off.

    Args:
        w_NN: row-stochastic matrix, shape (N, N); symmetric ones are solved as such.
    Returns:
        From 0 (the nodes never agree, as when disconnected) to 1 (they agree in one round; N = 1).
    """
    if len(w_NN) == 1:
        return 1.0
    symmetric = np.allclose(w_NN, w_NN.T, rtol=0, atol=1e-12)
    values_N = np.linalg.eigvalsh(w_NN) if symmetric else np.linalg.eigvals(w_NN)
    gap = 1 - float(np.sort(np.abs(values_N))[-2])
    return gap if gap > 1e-12 else 0.0


def steady_distance(w_NN: npt.NDArray[np.float64]) -> float:
    """The steady-state consensus distance, right after mixing, of nodes that keep moving.

    In each round every node takes a step of length 1 in a direction of its own, and all mix by the
    same matrix. Then `sqrt(1/n Σ λ² / (1 - λ²))` over all eigenvalues but the first.

    Args:
        w_NN: symmetric, doubly stochastic, shape (N, N).
    Returns:
        In steps; infinity if the nodes never agree.
    Source: Xiao, Boyd and Kim 2007, whose steady-state mean-square deviation is `Σ 1 / (1 - λ²)`:
    of all nodes together, and after the step instead of before it.
    """
    values_N = np.linalg.eigvalsh(w_NN)
    squares_N = np.sort(np.where(np.abs(values_N) > 1e-12, np.square(values_N), 0))[:-1]
    if len(squares_N) and squares_N[-1] > 1 - 1e-12:
        return math.inf
    return math.sqrt(float(np.sum(squares_N / (1 - squares_N))) / len(w_NN))


def push_rounds(
    overlay: Overlay, rng: np.random.Generator, *, trials: int = PUSH_TRIALS
) -> float | None:
    """Median rounds until a rumor from a random node reaches all nodes; `None` if disconnected.

    In each round, every informed node tells one uniformly drawn neighbor, which passes it on from
    the next round.

    Source: the push rule of Frieze and Grimmett 1985, "The shortest-path problem for graphs with
    random arc-lengths", which studies the complete graph; here on any graph.
    """
    if not nx.is_connected(overlay.graph):
        return None
    count = len(overlay.nodes)
    if count == 1:
        return 0.0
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
    """The node connectivity, unless computing it would take too long.

    networkx runs one flow for each non-neighbor of a minimum-degree node, and one for each
    non-adjacent pair of its neighbors.
    """
    if not connected:
        return 0
    _, node = min((degree, index) for index, (_, degree) in enumerate(graph.degree))
    lowest = list(graph)[node]
    degree = graph.degree[lowest]
    strangers = len(graph) - 1 - degree
    pairs = math.comb(degree, 2) - nx.triangles(graph, lowest)
    if (strangers + pairs) * graph.number_of_edges() > CONNECTIVITY_COST_MAX:
        return None
    value: int = nx.node_connectivity(graph)
    return value
