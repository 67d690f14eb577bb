"""Computes weighted means of vectors and their weights, for all nodes at once or for one.

A mixing rule gives the weights `W` with which a node averages its own vector and those that it
received. An exchange is then `W X`: the simulator computes all rows, and a daemon only its own.

`W` is sparse, because a node receives from few others. Equal rows are stored once (`Rows`), so a
coordinator's mean is one row for all nodes and costs one average.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, ClassVar, Final, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import embedding_bag

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.devices import float64_device, in_float64, to_device
from p2pgan.mixing.peer_selection import Arrivals
from p2pgan.types import LEAST_WEIGHT, MOST_WEIGHT

if TYPE_CHECKING:
    from scipy.sparse import csr_array

VALUES_AT_ONCE = 4_000_000
"""The number of values mixed at a time, which limits extra memory to a few chunks of 16 MB.

Larger chunks need more memory. From 32 MiB on they are allocated from the system each time, which
took longer than the mixing itself. Smaller chunks use little of each row, and the rows lie far
apart in memory. Both effects were measured on 10,000 vectors of 54,000 values.
"""

COLUMNS_AT_ONCE = 12_500
"""Columns of few, long vectors mixed at a time. Ten such pieces stay in a core's cache, which
halves the time for ten vectors of a million values."""

DIFFERENCE_SHARE = 0.5
"""The fraction of a difference that is added. With 0.5, two unchanged nodes meet in the middle."""


class MixingMatrix(NamedTuple):
    """A mixing matrix `W`, whose entry `(i, j)` is the share of node `j` in node `i`'s average.

    Equal rows are stored only once: row `i` of `W` is row `row_of_N[i]` of the sparse `w_MN`.
    """

    w_MN: csr_array
    row_of_N: np.ndarray


def sparse_matrix(content: Any, shape: tuple[int, int] | None = None) -> csr_array:
    """Returns `scipy.sparse.csr_array(content, shape)`.

    SciPy is imported only when this is called, because a real gossip node does not need it.
    """
    from scipy.sparse import csr_array

    return csr_array(content, shape)


def arrival_weight(arrivals: int) -> float:
    """Returns `1 / (1 + arrivals)`, each network's share when a node averages uniformly.

    `arrivals` is the number of networks that the node has received; its own counts as one more. One
    received network gives the thesis's pairwise average (section 4.1.2). For several we chose the
    uniform mean, because it does not depend on their order.
    """
    return 1.0 / (1 + arrivals)


def shares(own: float, weights: Sequence[float]) -> np.ndarray:
    """Normalizes the averaging coefficients `[own, *weights]` to sum to 1, as a float64 array.

    `own` belongs to the node's own network, and `weights` to the received ones. They may differ by
    many orders of magnitude, but at least one must be above 0.
    """
    weights_M = np.array([own, *weights], dtype=np.float64)
    weights_M /= weights_M.max()
    scaled_M: np.ndarray = weights_M / weights_M.sum()
    return scaled_M


def mixing_rows(arrivals: Arrivals) -> MixingMatrix:
    """Returns the mixing matrix `W` with which each node averages its own and received networks.

    `arrivals[i]` lists the nodes that node `i` receives from, and all count equally. `W` is float64
    and its rows sum to 1. If `X` holds one node's flattened weights per row, `W X` is the result of
    the exchange.
    """
    row_of_N = np.empty(len(arrivals), dtype=np.int64)
    known: dict[Sequence[int], int] = {}
    for node, sources in enumerate(arrivals):
        # A range is used as the key directly, so that all-to-all exchanges build no list per node.
        is_listed = not (isinstance(sources, range) and node in sources)
        present = tuple(sorted({node, *sources})) if is_listed else sources
        row_of_N[node] = known.setdefault(present, len(known))
    counts_M = [len(present) for present in known]
    starts = np.concatenate([[0], np.cumsum(counts_M, dtype=np.int64)])
    columns = np.concatenate([np.asarray(present, dtype=np.int64) for present in known])
    weights = np.repeat([arrival_weight(count - 1) for count in counts_M], counts_M)
    w_MN = sparse_matrix((weights, columns, starts), shape=(len(known), len(arrivals)))
    return MixingMatrix(w_MN, row_of_N)


def copying_rows(sources_N: Sequence[int]) -> MixingMatrix:
    """Returns the mixing matrix that gives node `i` a copy of node `sources_N[i]`'s network."""
    taken, row_of_N = np.unique(np.asarray(sources_N, dtype=np.int64), return_inverse=True)
    starts = np.arange(len(taken) + 1)
    shape = (len(taken), len(sources_N))
    return MixingMatrix(
        sparse_matrix((np.ones(len(taken)), taken, starts), shape=shape), row_of_N.ravel()
    )


def swapping_rows(sources_N: Sequence[int], kept: float) -> MixingMatrix:
    """Returns the mixing matrix of a swap, in which node `i` gets node `sources_N[i]`'s network.

    The received network is blended with a fraction `kept` of the node's own. A node that is its own
    source is unchanged.
    """
    weights = [
        {source: 1.0} if source == node or not kept else {source: 1 - kept, node: kept}
        for node, source in enumerate(sources_N)
    ]
    starts = np.concatenate([[0], np.cumsum([len(row) for row in weights])])
    columns = np.array([source for row in weights for source in row])
    values = np.array([weight for row in weights for weight in row.values()])
    w_NN = sparse_matrix((values, columns, starts), shape=(len(weights), len(weights)))
    return MixingMatrix(w_NN, np.arange(len(weights)))


def unique_rows(w_NN: csr_array) -> MixingMatrix:
    """Returns the matrix with equal rows stored once, in order of first occurrence."""
    w_NN = sparse_matrix(w_NN).copy()
    w_NN.sum_duplicates()
    w_NN.eliminate_zeros()  # a stored zero would let a NaN through
    known: dict[tuple[bytes, bytes], int] = {}
    first: list[int] = []
    row_of_N = np.empty(w_NN.shape[0], dtype=np.int64)
    for i, (start, end) in enumerate(zip(w_NN.indptr, w_NN.indptr[1:], strict=False)):
        key = w_NN.indices[start:end].tobytes(), w_NN.data[start:end].tobytes()
        if key not in known:
            known[key] = len(first)
            first.append(i)
        row_of_N[i] = known[key]
    return MixingMatrix(w_NN[first], row_of_N)


@torch.no_grad()
def mix(rows: MixingMatrix, vectors_NP: Tensor) -> None:
    """Applies the mixing matrix `W` (`rows`) to all nodes in place: `X <- W X`.

    `X` is `vectors_NP`, with one node's flattened weights per row. Nodes that `W` leaves unchanged
    are skipped.

    Columns are independent, so mixing them in chunks gives the same result.
    """
    moved = np.flatnonzero(~_stays(rows))
    if not len(moved):
        return
    if vectors_NP.is_cpu and (pairs := _even_pairs(rows, moved)):
        _average_pairs(pairs, vectors_NP)
        return
    needed, sum_of = np.unique(rows.row_of_N[moved], return_inverse=True)
    if 2 * len(needed) > len(moved):  # too few equal sums to be worth sharing
        needed, sum_of = rows.row_of_N[moved], np.arange(len(moved))
    bags = _bags(rows.w_MN[needed], vectors_NP)
    index, source = (to_device(i, vectors_NP.device) for i in (moved, sum_of.ravel()))
    for columns in _columns(vectors_NP.shape[1], len(needed)):
        part_NC = vectors_NP[:, columns]
        sums_MC = _sums(bags, part_NC)
        if len(needed) == len(moved):
            part_NC.index_copy_(0, index, sums_MC)
            continue
        for some in _parts(len(moved), part_NC.shape[1]):
            part_NC.index_copy_(0, index[some], sums_MC[source[some]])


def _even_pairs(rows: MixingMatrix, moved: np.ndarray) -> list[list[int]]:
    """Returns the `moved` nodes in pairs if each pair takes its own plain mean, or else nothing."""
    w_MN, row_of_N = rows
    if (np.diff(w_MN.indptr)[row_of_N[moved]] != 2).any():
        return []
    entries = w_MN.indptr[row_of_N[moved], None] + np.arange(2)
    sources = w_MN.indices[entries]
    pairs = sources[sources[:, 0] == moved]
    is_mutual = 2 * len(pairs) == len(moved) and not np.diff(row_of_N[pairs]).any()
    return pairs.tolist() if is_mutual and (w_MN.data[entries] == 0.5).all() else []


def _average_pairs(pairs: list[list[int]], vectors_NP: Tensor) -> None:
    """Averages in place, without copies. Like `_sums` it adds to zero, and gives the same bits."""
    zero = vectors_NP.new_zeros(())
    for one, other in pairs:
        one_P, other_P = vectors_NP[one], vectors_NP[other]
        other_P.copy_(torch.add(zero, one_P, alpha=0.5, out=one_P).add_(other_P, alpha=0.5))


@torch.no_grad()
def weighted_sums(w_MN: csr_array, vectors_NP: Tensor) -> Tensor:
    """Returns `W X`, `(M, P)`. Each row sums only the vectors that have a weight in it.

    A row's result does not depend on the other rows. A diverged node therefore affects only its
    receivers, whereas a dense product would spread NaN (0 times infinity) to every node.

    Args:
        w_MN: weights, without stored zeros.
        vectors_NP: the vectors, on any device.
    """
    bags = _bags(w_MN, vectors_NP)
    sums_MP = vectors_NP.new_empty(w_MN.shape[0], vectors_NP.shape[1])
    for columns in _columns(vectors_NP.shape[1], len(sums_MP)):
        sums_MP[:, columns] = _sums(bags, vectors_NP[:, columns])
    return sums_MP


class _Bags(NamedTuple):
    """Sparse weights in the form that `embedding_bag` takes."""

    sources: Tensor
    starts: Tensor
    weights: Tensor


@lru_cache(maxsize=256)
def _one_row(
    weights: tuple[float, ...], dtype: torch.dtype, device: torch.device
) -> tuple[_Bags, tuple[float, ...]]:
    """Normalizes one node's averaging coefficients, of which the first is for its own network.

    Returns them in the form that `_sums` takes, and the shares of the received networks as floats.
    Summing with them matches `weighted_sums` bit for bit. Results are cached, because the same few
    recur and building one costs far more than summing small vectors.
    """
    shares_N, count = shares(weights[0], weights[1:]), len(weights)
    bag = _Bags(
        torch.arange(count, device=device),
        torch.tensor([0, count], device=device),
        torch.from_numpy(shares_N).to(device, dtype),
    )
    return bag, tuple(shares_N[1:].tolist())


def _bags(w_MN: csr_array, vectors_NP: Tensor) -> _Bags:
    sources, starts = (i.astype(np.int64) for i in (w_MN.indices, w_MN.indptr))
    weights = torch.from_numpy(w_MN.data).to(vectors_NP.dtype)
    return _Bags._make(to_device(one, vectors_NP.device) for one in (sources, starts, weights))


def _sums(bags: _Bags, vectors_NC: Tensor) -> Tensor:
    """Returns weighted sums of the rows of `vectors_NC`, one for each weight list in `bags`.

    It uses `embedding_bag` as a sparse matrix product, because that kernel runs at memory speed.
    """
    return embedding_bag(
        bags.sources,
        vectors_NC,
        bags.starts,
        mode="sum",
        per_sample_weights=bags.weights,
        include_last_offset=True,
    )


def _columns(total: int, rows: int) -> Iterator[slice]:
    """Splits `total` columns of a matrix with `rows` rows into chunks that mix fast."""
    return _parts(total, max(rows, VALUES_AT_ONCE // COLUMNS_AT_ONCE))


def _parts(total: int, each: int) -> Iterator[slice]:
    """Splits `total` items of `each` values into slices of at most `VALUES_AT_ONCE` values."""
    size = max(1, VALUES_AT_ONCE // max(1, each))
    for start in range(0, total, size):
        yield slice(start, start + size)


def _stays(rows: MixingMatrix) -> np.ndarray:
    """Returns one boolean per node: whether the mixing matrix leaves its network unchanged."""
    w_MN, row_of_N = rows
    starts = w_MN.indptr[:-1]
    alone_M = np.diff(w_MN.indptr) == 1
    own_M = np.full(len(alone_M), -1, dtype=np.int64)
    own_M[alone_M] = np.where(w_MN.data[starts[alone_M]] == 1, w_MN.indices[starts[alone_M]], -1)
    stays: np.ndarray = own_M[row_of_N] == np.arange(len(row_of_N))
    return stays


class Incoming(NamedTuple):
    """A network's flattened weights as received from a neighbor, and how to merge them."""

    vector_P: Tensor
    weight: float = 1.0
    """The vector's weight in the mean, on the same scale as the receiver's own weight."""
    base_P: Tensor | None = None
    """The vector that the receiver sent in return, if the two are mixed by their difference."""


def merge(own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0) -> list[float]:
    """Merges the received networks `incoming` into a node's flattened weights `own_P`, in place.

    Networks without a `base_P` are averaged with `own_P`, which counts with `own_weight`. A network
    with a `base_P` comes from a two-way exchange in which this node sent `base_P`, and its share
    of the difference is added. At equal weights, `own += (received - base) / 2`. If both nodes do
    this, the sum of their networks is preserved, even if they have trained since sending.

    Returns:
        The share of each received network in the result, in order.
    """
    means = [arrival for arrival in incoming if arrival.base_P is None]
    mean_shares: tuple[float, ...] = ()
    if means:
        stacked = torch.stack([own_P, *[arrival.vector_P for arrival in means]])
        weights = (own_weight, *[arrival.weight for arrival in means])
        row, mean_shares = _one_row(weights, stacked.dtype, stacked.device)
        own_P.copy_(_sums(row, stacked.detach() if stacked.requires_grad else stacked)[0])
    of_means, used = iter(mean_shares), []
    for arrival in incoming:
        if arrival.base_P is None:
            used.append(next(of_means))
        else:
            used.append(arrival.weight / (own_weight + arrival.weight))
            own_P.add_(arrival.vector_P - arrival.base_P, alpha=used[-1])
    return used


@torch.no_grad()
def distances_from_mean(vectors_NP: Tensor) -> np.ndarray:
    """Returns each node's distance from the mean vector, `‖x_i - x̄‖`, as `(N,)` float64."""
    squares_N = torch.zeros(
        len(vectors_NP), dtype=torch.float64, device=float64_device(vectors_NP.device)
    )
    # Float64 needs twice the memory.
    for columns in _parts(vectors_NP.shape[1], 2 * len(vectors_NP)):
        part_NC = in_float64(vectors_NP[:, columns])
        squares_N += (part_NC - part_NC.mean(0)).square_().sum(1)
    distances_N: np.ndarray = squares_N.sqrt().cpu().numpy()
    return distances_N


def consensus_of(distances_N: np.ndarray) -> float:
    """Returns the consensus distance `sqrt(1/n Σ ‖x_i - x̄‖²)` from the distances to the mean."""
    return math.sqrt(float(np.square(distances_N).mean()))


def consensus_distance(vectors_NP: Tensor) -> float:
    """Returns how far nodes disagree: the root-mean-square distance of the rows from their mean."""
    return consensus_of(distances_from_mean(vectors_NP))


# Decides the weights of a node's own networks and of received ones in a mean.
#
# There are three kinds of weights. In plain averaging they follow from an arrival's age, and are
# not sent. With `BySamples`, each node also reports its number of images. In sum-weights gossip a
# sender gives away part of its weight with its networks, and the receiver adds it to its own,
#
#     to f peers at once, each piece:   a_i <- a_i / (f + 1)
#     with what arrived:                x_i <- (a_i x_i + Σ a_k x_k) / (a_i + Σ a_k),
#                                       a_i <- a_i + Σ a_k
#
# so that a node that receives from few others does not count for too much. `Σ a_i x_i` and `Σ a_i`
# over all nodes and messages are then constant, and all estimates converge to their quotient. With
# `a_i = 1` at the start that is the mean, which pushes without weights do not preserve (Kempe,
# Dobra and Gehrke, *Gossip-based computation of aggregate information*, FOCS 2003). GoSGD (Blot et
# al., *Gossip training for deep learning*, 2016) and SGP (Assran et al., *Stochastic gradient
# push*, ICML 2019) train with it. We send `x` where the papers send `a x`: the result is the same,
# and every vector is a usable network. Training changes `x`, as in GoSGD; SGP changes `a x`.
#
# `SumWeights` holds one node's state, both in the simulator and in a daemon.
#
# Shape letters: N nodes.


def rounded_up(images: int) -> int:
    """Rounds a number of images up to a quarter octave, so that no site seems too small."""
    return int(2 ** (math.ceil(4 * math.log2(max(1, images))) / 4))


Merging = Literal["average", "sum-weights", "push-sum", "pairwise", "keep"]
"""The rule for merging arrivals. `average` weights them by age. `sum-weights` and `push-sum` use
weights that are sent with the vectors; only `push-sum` conserves the weight of a lost vector.
`pairwise` moves two nodes toward each other. `keep` stores received images to train on."""


@dataclass(frozen=True, kw_only=True)
class Averaging:
    """Decides how much each network counts when a node averages its own with received ones.

    The node's own network counts 1, and one that is `s` rounds stale counts `(1 + s)^-exponent`.
    This is the polynomial of FedAsync (Xie, Koyejo and Gupta, *Asynchronous federated
    optimization*, 2019), with rounds in the place of the server's versions.
    """

    STATE: ClassVar[dict[str, str]] = {}

    exponent: float = 0.0
    """The exponent A. With 0, all vectors count equally."""

    @property
    def own(self) -> float:
        """How much the node's own networks count in an average, before normalization."""
        return 1.0

    @property
    def travels(self) -> bool:
        """Whether a sender attaches an averaging weight to the networks that it sends."""
        return False

    def may_give(self, receivers: int) -> bool:
        """Returns `True`: unlike in push-sum, sending does not use up a node's averaging weight."""
        del receivers
        return True

    def give(self, receivers: int) -> float:
        """Returns the averaging weight to attach to sent networks: 0, since none is needed here."""
        del receivers
        return 0.0

    def of(self, carried: float, staleness_rounds: int) -> float:
        """Returns how much a received network counts if it is `staleness_rounds` rounds old.

        A negative age, from a peer that is ahead, counts as 0. `carried`, the averaging weight that
        the sender attached, is ignored here.
        """
        del carried
        weight: float = (1 + max(0, staleness_rounds)) ** -self.exponent
        return weight

    def take(self, weight: float) -> None:
        """Does nothing: unlike in push-sum, a node does not collect received averaging weight."""
        del weight

    def recall(self, own: float) -> None:
        """Does nothing: the node's averaging weight is constant, so there is none to restore."""
        del own


MOST_TIMES: Final = 10.0
"""Cap on an arrival's weight relative to the node's own, against false claims."""


@dataclass(frozen=True, kw_only=True)
class BySamples(Averaging):
    """Makes a network count in an average in proportion to its node's number of training images.

    Stale networks count less, as in `Averaging`. The number of images is rounded to a power of two,
    to keep the exact count private.
    """

    samples: int
    """The number of images at this node, at least 1."""

    @property
    def own(self) -> float:
        return float(power_of_two(self.samples))

    @property
    def travels(self) -> bool:
        return True

    def give(self, receivers: int) -> float:
        """Returns the averaging weight to attach to sent networks: the rounded image count."""
        del receivers
        return self.own

    def of(self, carried: float, staleness_rounds: int) -> float:
        bounded = min(carried, MOST_TIMES * self.own)
        return bounded * super().of(carried, staleness_rounds)


class SumWeights:
    """Holds a node's push-sum weight: the scalar that says how much its networks count in a mean.

    The node gives part of it away with each network (vector) that it sends, and adds what it
    receives. "Weight" below means this scalar.

    The weight never falls below `LEAST_WEIGHT`. At that floor a conserving node, which holds almost
    none of the total, stops sending until it receives weight. Any other node sends `LEAST_WEIGHT`
    without subtracting it, because lasting message loss would otherwise drive all weights to 0.
    Only ratios matter, so nodes at the floor average as equals.

    A vector never carries more than `MOST_WEIGHT`, and the node keeps the rest. So the receivers of
    a forged weight still send valid weights.
    """

    STATE: ClassVar = {"own": "own"}

    def __init__(self, *, conserves: bool) -> None:
        """Starts with a push-sum weight of 1.

        With `conserves`, the total over all nodes never changes: a node whose weight is too small
        to split stops sending.
        """
        self.own = 1.0
        self._conserves = conserves

    @property
    def travels(self) -> bool:
        return True

    def may_give(self, receivers: int) -> bool:
        return not self._conserves or self.own / (receivers + 1) >= LEAST_WEIGHT

    def give(self, receivers: int) -> float:
        """Splits the node's push-sum weight between itself and a number of `receivers`.

        Returns the part that each receiver gets.
        """
        piece = min(max(self.own / (receivers + 1), LEAST_WEIGHT), MOST_WEIGHT)
        self.own = max(self.own - receivers * piece, LEAST_WEIGHT)
        return piece

    def of(self, carried: float, staleness_rounds: int) -> float:
        """Returns how much a received network counts: the push-sum weight that it `carried`."""
        del staleness_rounds
        return carried

    def take(self, weight: float) -> None:
        """Adds the push-sum `weight` that came with received networks to the node's own."""
        self.own += weight

    def recall(self, own: float) -> None:
        """Restores the node's push-sum weight, `own`, from a checkpoint."""
        self.own = own


def weighting(
    merging: Merging, config: ExchangeConfig, samples: int | None = None
) -> Averaging | SumWeights | None:
    """Returns the object that decides how much each network counts when a node averages.

    `merging` is the algorithm's merge rule; `pairwise` needs no such object and gives `None`. With
    `samples`, the node's number of training images, plain averaging is weighted by image count.
    """
    match merging:
        case "average" if samples is not None:
            return BySamples(exponent=config.staleness_exponent, samples=samples)
        case "average":
            return Averaging(exponent=config.staleness_exponent)
        case "pairwise":
            return None
        case _:
            return SumWeights(conserves=merging == "push-sum")


def weighted_rows(
    arrivals: Arrivals, weights_N: Sequence[Averaging | SumWeights]
) -> tuple[Arrivals, MixingMatrix]:
    """Builds the mixing matrix of a synchronous round in which senders attach averaging weights.

    `arrivals[i]` lists the nodes that send to node `i`. `weights_N` holds each node's averaging
    weight, and is updated for what the node gives away and receives.

    Returns:
        `arrivals` without the senders that have too little weight to send, and the mixing matrix.
    """
    nodes = len(arrivals)
    sent_N = np.bincount([j for sources in arrivals for j in sources], minlength=nodes)
    pieces = {
        node: weights.give(int(count))
        for node, (weights, count) in enumerate(zip(weights_N, sent_N, strict=True))
        if count and weights.may_give(int(count))
    }
    heard = [[source for source in sources if source in pieces] for sources in arrivals]
    values: list[np.ndarray] = []
    for node, sources in enumerate(heard):
        received = [weights_N[node].of(pieces[source], 0) for source in sources]
        values.append(shares(weights_N[node].own, received))
        weights_N[node].take(sum(received))
    columns = [index for node, sources in enumerate(heard) for index in (node, *sources)]
    starts = np.concatenate([[0], np.cumsum([len(row) for row in values])])
    w_NN = sparse_matrix((np.concatenate(values), np.array(columns), starts), shape=(nodes, nodes))
    return heard, MixingMatrix(w_NN, np.arange(nodes))


def power_of_two(images: int) -> int:
    """Rounds a node's image count to a power of two, so that peers do not learn the exact count."""
    return 1 << round(math.log2(images))
