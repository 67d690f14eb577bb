"""Computes diameter, clustering and rumor spreading from a sparse adjacency matrix.

Shape letters: N nodes, A arcs (an edge in one direction), D neighbors, G nodes of one degree.
"""

from itertools import chain
from typing import TYPE_CHECKING, Final

import numpy as np
import numpy.typing as npt

from p2pgan.overlay.graph import Overlay

if TYPE_CHECKING:
    from scipy.sparse import csr_array

SWEEPS: Final = 16
"""Number of single-source searches used to bound the eccentricities of all other nodes."""

DIAMETER_COST_MAX: Final = 1_500_000_000
"""Cost limit for the searches from the remaining nodes, in values read (a few seconds)."""

SOURCES_AT_ONCE: Final = 64
"""Number of sources searched together, one for each bit of a 64-bit word."""

ROWS_AT_ONCE: Final = 2000
"""Rows of a matrix product computed at a time, since it is much denser than its factors."""


def adjacency(overlay: Overlay) -> "csr_array":
    """Returns the sparse adjacency matrix, shape (N, N), in node order."""
    from scipy.sparse import csr_array

    peers = overlay.neighbor_indices()
    starts = np.cumsum([0, *map(len, peers)], dtype=np.int32)
    columns_A = np.fromiter(chain.from_iterable(peers), np.int32, starts[-1])
    return csr_array((np.ones(len(columns_A)), columns_A, starts), shape=(len(peers),) * 2)


def diameter(adjacency_NN: "csr_array") -> tuple[int, bool]:
    """Returns the diameter of a connected graph, and whether it is exact or only a lower bound.

    A node's eccentricity is at most another node's plus their distance. Searches start only from
    nodes whose bound still exceeds the longest path found.
    """
    from scipy.sparse.csgraph import dijkstra

    count = adjacency_NN.shape[0]
    if adjacency_NN.nnz == 2 * count and np.diff(adjacency_NN.indptr).max() == 2:
        return count // 2, True  # a ring
    least_N, most_N = np.zeros(count), np.full(count, np.inf)
    for sweep in range(SWEEPS):
        # Outer nodes raise the lower bound, and central ones lower the upper bounds.
        outer, central = most_N.argmax(), np.where(least_N < most_N, least_N, np.inf).argmin()
        hops_N = dijkstra(adjacency_NN, indices=central if sweep % 2 else outer)
        least_N = np.maximum(least_N, np.maximum(hops_N, hops_N.max() - hops_N))
        most_N = np.minimum(most_N, hops_N.max() + hops_N)
        if most_N.max() <= least_N.max():
            break
    longest = int(least_N.max())
    open_ = np.argsort(-least_N, kind="stable")
    open_ = open_[most_N[open_] > longest]
    affordable = DIAMETER_COST_MAX // ((longest + 1) * (adjacency_NN.nnz + 4 * count))
    is_exact = len(open_) <= affordable * SOURCES_AT_ONCE
    sources = open_ if is_exact else open_[: affordable // 8 * SOURCES_AT_ONCE]
    for start in range(0, len(sources), SOURCES_AT_ONCE):
        longest = max(longest, _farthest(adjacency_NN, sources[start : start + SOURCES_AT_ONCE]))
    return longest, is_exact or bool(most_N.max() <= longest)


def _farthest(adjacency_NN: "csr_array", sources: npt.NDArray[np.intp]) -> int:
    """Returns the largest hop count from any of up to 64 `sources` to any node.

    All breadth-first searches run at once, each in one bit of a 64-bit word.
    """
    peers_A, starts_N = adjacency_NN.indices.astype(np.intp), adjacency_NN.indptr[:-1]
    seen_N = np.zeros(adjacency_NN.shape[0], np.uint64)
    seen_N[sources] = np.uint64(1) << np.arange(len(sources), dtype=np.uint64)
    hops = 0
    while seen_N.min() < np.uint64(2 ** len(sources) - 1):
        seen_N |= np.bitwise_or.reduceat(seen_N[peers_A], starts_N)
        hops += 1
    return hops


def clustering(adjacency_NN: "csr_array") -> float:
    """Returns the average clustering coefficient.

    Edges are directed toward the node of higher degree, so a hub's neighbor pairs are never
    enumerated.
    """
    from scipy.sparse import triu

    degree_N = np.diff(adjacency_NN.indptr).astype(np.float64)
    order_N = np.argsort(degree_N, kind="stable")
    up_NN = triu(adjacency_NN[order_N][:, order_N], format="csr")
    down_NN = up_NN.T.tocsr()
    triangles_N = np.zeros(len(degree_N))
    for start in range(0, len(degree_N), ROWS_AT_ONCE):
        rows = slice(start, start + ROWS_AT_ONCE)
        outer = (up_NN[rows] @ up_NN) * up_NN[rows]  # by a triangle's first and last node
        inner = (down_NN[rows] @ up_NN) * up_NN[rows]  # by its second and last
        triangles_N[rows] += outer.sum(1) + inner.sum(1)
        triangles_N += outer.sum(0)
    pairs_N = (degree_N * (degree_N - 1) / 2)[order_N]
    return float(np.mean(triangles_N / np.maximum(1, pairs_N)))


def push_times(adjacency_NN: "csr_array", rng: np.random.Generator, trials: int) -> list[float]:
    """Simulates push gossip `trials` times; returns the rounds each took to reach all nodes.

    In push gossip, every informed node tells one random neighbor per round. The graph must be
    connected. Simulating single rounds would be slow (a star takes `N ln N`), so the delay until a
    node first tells each neighbor is drawn directly, and the result is the longest shortest path
    from the source under those delays.
    """
    from scipy.sparse.csgraph import dijkstra

    delays_NN, degree_N = adjacency_NN.copy(), np.diff(adjacency_NN.indptr)
    arcs = [
        adjacency_NN.indptr[:-1][degree_N == degree, None] + np.arange(degree)
        for degree in np.unique(degree_N)
    ]
    times = []
    for _ in range(trials):
        for arcs_GD in arcs:
            degree = arcs_GD.shape[1]
            waits_GD = rng.geometric(np.arange(degree, 0, -1) / degree, arcs_GD.shape)
            delays_NN.data[arcs_GD] = rng.permuted(waits_GD.cumsum(1), axis=1)
        times.append(float(dijkstra(delays_NN, indices=rng.integers(len(degree_N))).max()))
    return times
