"""Decides the weights of a node's own networks and of received ones in a mean.

There are three kinds of weights. In plain averaging they follow from an arrival's age, and are not
sent. With `BySamples`, each node also reports its number of images. In sum-weights gossip a sender
gives away part of its weight with its networks, and the receiver adds it to its own,

    to f peers at once, each piece:   a_i <- a_i / (f + 1)
    with what arrived:                x_i <- (a_i x_i + Σ a_k x_k) / (a_i + Σ a_k),
                                      a_i <- a_i + Σ a_k

so that a node that receives from few others does not count for too much. `Σ a_i x_i` and `Σ a_i`
over all nodes and messages are then constant, and all estimates converge to their quotient. With
`a_i = 1` at the start that is the mean, which pushes without weights do not preserve (Kempe, Dobra
and Gehrke, *Gossip-based computation of aggregate information*, FOCS 2003). GoSGD (Blot et al.,
*Gossip training for deep learning*, 2016) and SGP (Assran et al., *Stochastic gradient push*, ICML
2019) train with it. We send `x` where the papers send `a x`: the result is the same, and every
vector is a usable network. Training changes `x`, as in GoSGD; SGP changes `a x`.

`SumWeights` holds one node's state, both in the simulator and in a daemon.

Shape letters: N nodes.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, Literal

import numpy as np

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.mixing.averaging import Rows, shares, sparse_matrix
from p2pgan.mixing.peer_selection import Arrivals
from p2pgan.types import LEAST_WEIGHT, MOST_WEIGHT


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
) -> tuple[Arrivals, Rows]:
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
    return heard, Rows(w_NN, np.arange(nodes))


def power_of_two(images: int) -> int:
    """Rounds a node's image count to a power of two, so that peers do not learn the exact count."""
    return 1 << round(math.log2(images))
