"""Computes an overlay's graph statistics, mixing rates and weakest places.

Shape letters: N nodes, T trials.
"""

import dataclasses
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import networkx as nx
import numpy as np
import numpy.typing as npt

from p2pgan.files import natural
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import LEFT

if TYPE_CHECKING:
    from scipy.sparse import csr_array

# Computes the spectral gap of a large sparse mixing matrix in near-linear time and memory.
#
# Shape letters: N nodes, K steps of Lanczos's iteration.

Vector = npt.NDArray[np.float64]

TOLERANCE: Final = 1e-5
"""Maximum relative error at which a computed gap counts as exact."""

LANCZOS_COST_MAX: Final = 4_000_000_000
"""Cost limit, in steps times values read (a few seconds); beyond it the gap is only bounded."""

STEPS_BEFORE_FACTORING: Final = 200

CYCLES_MAX: Final = 1000
"""Maximum number of edges beyond a spanning tree at which a factorization stays small."""

FACTOR_COST_MAX: Final = 1_000_000_000
"""Maximum number of operations for a banded factorization."""


class SpectralGap(NamedTuple):
    """The spectral gap `1 - |λ₂|`. If it is not exact, `value` is an upper bound."""

    value: float
    is_exact: bool = True


def sparse_gap(w_NN: csr_array) -> SpectralGap:
    """Returns the spectral gap of a connected graph's symmetric, doubly stochastic mixing matrix.

    The graph must have at least two nodes. Lanczos iteration needs about `1 / sqrt(gap)` steps. The
    graphs with the smallest gaps, such as rings and trees, are cheap to factorize, so for them it
    runs on the inverse of `I - W`, whose eigenvalues are well separated.
    """
    count = w_NN.shape[0]
    steps = max(STEPS_BEFORE_FACTORING, LANCZOS_COST_MAX // (w_NN.nnz + 5 * count + 20_000))
    is_thin = _is_thin(w_NN)
    largest, is_found = _largest(
        w_NN.dot, count, STEPS_BEFORE_FACTORING if is_thin else steps, lambda value: 1 - value
    )
    if is_found or not is_thin:
        return SpectralGap(max(0.0, 1 - largest), is_found)
    inverse, is_found = _largest(_inverse_laplacian(w_NN), count, 2 * STEPS_BEFORE_FACTORING, abs)
    # By Gershgorin's theorem, no eigenvalue is closer to -1 than twice the smallest diagonal entry.
    if is_found and 1 / inverse <= 2 * w_NN.diagonal().min():
        return SpectralGap(1 / inverse)
    largest, is_found = _largest(w_NN.dot, count, steps, lambda value: 1 - value)
    return SpectralGap(max(0.0, min(1 - largest, 1 / inverse)), is_found)


def _largest(
    times: Callable[[Vector], Vector], count: int, steps: int, scale: Callable[[float], float]
) -> tuple[float, bool]:
    """Estimates the largest absolute eigenvalue of a symmetric operator by Lanczos iteration.

    `times` applies the operator to a vector of length `count`. Only vectors of mean 0 are
    considered, for at most `steps` iterations. No basis is kept, since losing orthogonality
    duplicates eigenvalues but does not move the extreme ones.

    Returns:
        The estimate (a lower bound), and whether its error is at most `TOLERANCE * scale(value)`.
    """
    now_N = np.random.default_rng(0).standard_normal(count)
    now_N -= now_N.mean()
    now_N /= np.linalg.norm(now_N)
    before_N, beta, look = np.zeros(count), 0.0, 10
    alphas, betas = [], []
    for step in range(1, steps + 1):
        next_N = times(now_N) - beta * before_N
        alphas.append(float(next_N @ now_N))
        next_N -= alphas[-1] * now_N
        next_N -= next_N.mean()
        beta = float(np.linalg.norm(next_N))
        betas.append(beta)
        is_exhausted = beta < 1e-12
        if is_exhausted or step in (look, steps):
            (other, other_error), (value, error) = sorted(_ends(alphas, betas))
            allowed = TOLERANCE * scale(value)
            if is_exhausted or max(error, other + other_error - value) <= allowed:
                return value, True
            look += 1 + look // 8
        before_N, now_N = now_N, next_N / beta
    return value, False


def _ends(alphas: list[float], betas: list[float]) -> list[tuple[float, float]]:
    """Returns the magnitude and error bound of the lowest and highest Lanczos eigenvalue estimates.

    `alphas` and `betas` are the diagonal and off-diagonal of the Lanczos tridiagonal matrix.
    """
    from scipy.linalg import eigh_tridiagonal

    ends = []
    for place in (0, len(alphas) - 1):
        values, vectors_K1 = eigh_tridiagonal(
            alphas, betas[:-1], select="i", select_range=(place, place)
        )
        ends.append((abs(float(values[0])), betas[-1] * abs(float(vectors_K1[-1, 0]))))
    return ends


def _is_thin(w_NN: csr_array) -> bool:
    """Returns whether the sparse matrix is cheap to factorize.

    It is if its graph is nearly a tree, or if it can be reordered into a narrow band.
    """
    from scipy.sparse.csgraph import reverse_cuthill_mckee

    count = w_NN.shape[0]
    if (w_NN.nnz - count) // 2 - (count - 1) <= CYCLES_MAX:
        return True
    place_N = np.argsort(reverse_cuthill_mckee(w_NN, symmetric_mode=True))
    widths_N = place_N - np.minimum.reduceat(place_N[w_NN.indices], w_NN.indptr[:-1])
    return bool(np.square(widths_N, dtype=np.float64).sum() <= FACTOR_COST_MAX)


def _inverse_laplacian(w_NN: csr_array) -> Callable[[Vector], Vector]:
    """Returns a solver of `(I - W) x = b` for `b` of mean 0, with the first node fixed at 0."""
    from scipy.sparse import eye_array
    from scipy.sparse.linalg import splu

    laplacian = (eye_array(w_NN.shape[0], format="csr") - w_NN)[1:, 1:].tocsc()
    factors = splu(laplacian, "MMD_AT_PLUS_A", diag_pivot_thresh=0, options={"SymmetricMode": True})
    return lambda b_N: np.append(0.0, factors.solve(b_N[1:]))


# Computes diameter, clustering and rumor spreading from a sparse adjacency matrix.
#
# Shape letters: N nodes, A arcs (an edge in one direction), D neighbors, G nodes of one degree.

SWEEPS: Final = 16
"""Number of single-source searches used to bound the eccentricities of all other nodes."""

DIAMETER_COST_MAX: Final = 1_500_000_000
"""Cost limit for the searches from the remaining nodes, in values read (a few seconds)."""

SOURCES_AT_ONCE: Final = 64
"""Number of sources searched together, one for each bit of a 64-bit word."""

ROWS_AT_ONCE: Final = 2000
"""Rows of a matrix product computed at a time, since it is much denser than its factors."""


def adjacency(overlay: Overlay) -> csr_array:
    """Returns the sparse adjacency matrix, shape (N, N), in node order."""
    from scipy.sparse import csr_array

    peers = overlay.neighbor_indices()
    starts = np.cumsum([0, *map(len, peers)], dtype=np.int32)
    columns_A = np.fromiter(chain.from_iterable(peers), np.int32, starts[-1])
    return csr_array((np.ones(len(columns_A)), columns_A, starts), shape=(len(peers),) * 2)


def diameter(adjacency_NN: csr_array) -> tuple[int, bool]:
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


def _farthest(adjacency_NN: csr_array, sources: npt.NDArray[np.intp]) -> int:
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


def clustering(adjacency_NN: csr_array) -> float:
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


def push_times(adjacency_NN: csr_array, rng: np.random.Generator, trials: int) -> list[float]:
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


PUSH_TRIALS = 101
"""Number of rumor trials. It is odd, so that the median is a whole number of rounds."""

PUSH_COST_MAX = 25_000_000
"""Cost limit for all trials, in arcs and nodes visited (about a second of work).

Larger overlays get fewer trials.
"""

PUSH_TRIALS_MIN = 11

PLAYED_NODES_MAX = 200
"""Maximum overlay size at which rumors are simulated round by round, all trials at once."""

DENSE_NODES_MAX = 1000
"""Maximum overlay size at which the spectral gap is computed from all eigenvalues."""

CONNECTIVITY_COST_MAX = 2_000_000
"""Cost limit for computing node connectivity, in flows times edges (about a second of work)."""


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
    adjacency_NN, gap = adjacency(overlay), overlay_gap(overlay)
    longest, is_exact = diameter(adjacency_NN) if connected else (None, True)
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
        diameter=longest,
        connectivity=_connectivity(graph, adjacency_NN) if connected else 0,
        clustering=clustering(adjacency_NN),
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


def overlay_gap(overlay: Overlay) -> SpectralGap:
    """Returns the spectral gap of the Metropolis-Hastings matrix, for an overlay of any size."""
    if len(overlay.nodes) <= DENSE_NODES_MAX:
        return SpectralGap(spectral_gap(metropolis_hastings(overlay)))
    if not nx.is_connected(overlay.graph):
        return SpectralGap(0.0)
    return sparse_gap(sparse_metropolis_hastings(overlay))


def sparse_metropolis_hastings(overlay: Overlay) -> csr_array:
    """Returns the Metropolis-Hastings matrix in sparse form; see `metropolis_hastings`."""
    from scipy.sparse import diags_array

    w_NN = adjacency(overlay)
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
        return float(np.median(push_times(adjacency(overlay), rng, trials)))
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


def _connectivity(graph: nx.Graph, adjacency_NN: csr_array) -> int | None:
    """Returns a connected graph's node connectivity, or `None` if that would take too long.

    It takes one flow for each non-neighbor of a minimum-degree node, and one for each non-adjacent
    pair of its neighbors (Esfahanian and Hakimi 1984). SciPy's flows are far faster than those
    of networkx.
    """
    from scipy.sparse import block_array, eye_array
    from scipy.sparse.csgraph import maximum_flow

    graph = nx.convert_node_labels_to_integers(graph)
    lowest, count = min(graph, key=graph.degree), len(graph)
    degree, strangers = len(graph[lowest]), list(nx.non_neighbors(graph, lowest))
    if degree == 1 or not strangers:
        return degree
    flows = len(strangers) + math.comb(degree, 2) - nx.triangles(graph, lowest)
    if flows * graph.number_of_edges() > CONNECTIVITY_COST_MAX:
        return 1 if not nx.is_biconnected(graph) else 2 if degree == 2 else None
    pairs = [(lowest, other) for other in strangers]
    pairs += nx.non_edges(graph.subgraph(graph[lowest]))
    # Each node becomes an entrance and an exit, between which only one path fits.
    halves = block_array([[None, eye_array(count)], [adjacency_NN, None]], format="csr", dtype=int)
    return min(int(maximum_flow(halves, count + one, other).flow_value) for one, other in pairs)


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
