"""Measures how far training moves a network, for event-triggered exchanges and gradient tracking.

A network that has hardly changed since it was last sent is not sent again. Both training and mixing
move it. The further apart the nodes are, the further averaging moves them, so the more they
exchange. Nodes that agree save the traffic.

Sources: Kong, Lin, Koloskova, Jaggi and Stich, *Consensus control for decentralized deep learning*,
ICML 2021, who exchange more while nodes are further apart than training tolerates; and the trigger
of SPARQ-SGD (Singh, Data, George and Diggavi, 2019, algorithm 1), `‖x - x̂‖² > c η²`, where `x̂` is
the last vector sent. Their threshold is in units of the learning rate, which suits Adam poorly.
Ours is a fraction of the network's norm, which every node knows.

Shape letters: P values of a network.
"""

from collections.abc import Mapping
from typing import ClassVar

import torch
from torch import Tensor

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.devices import beside_float64
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.types import Net


class Movement:
    """Tracks how far one node's networks have moved since it last sent them."""

    STATE: ClassVar = {"sent": "_sent"}

    def __init__(self, start: Mapping[Net, Tensor], threshold: float) -> None:
        """Starts tracking. The initial networks count as already sent, since all nodes know them.

        Args:
            start: the exchanged networks, `(P,)` each, without moments. They are copied.
            threshold: the distance that triggers sending, as a fraction of a network's norm.
        """
        self._sent = {net: own_P.clone() for net, own_P in start.items()}
        self._threshold = threshold

    def is_news(self, own: Mapping[Net, Tensor]) -> bool:
        """Returns whether the networks have moved enough to be sent, and if so marks them as sent.

        Args:
            own: the node's current networks. A diverged network is always sent.
        """
        moved = any(
            not _length(own[net] - sent_P) < self._threshold * _length(own[net])
            for net, sent_P in self._sent.items()
        )
        if moved:
            self.recall(own)
        return moved

    def memory(self) -> Mapping[Net, Tensor]:
        """Returns the networks as they were last sent, for a checkpoint."""
        return self._sent

    def recall(self, sent: Mapping[Net, Tensor]) -> None:
        """Stores `sent` as the networks last sent, against which later changes are measured."""
        for net, sent_P in self._sent.items():
            sent_P.copy_(sent[net])


def movement(
    chosen: Algorithm, config: ExchangeConfig, own: Mapping[Net, Tensor]
) -> Movement | None:
    """Returns the tracker that lets a node skip sending while its networks have barely changed.

    `chosen` is the algorithm and `own` holds the node's initial networks. The result is `None` if
    `exchange.threshold` is 0, or if the algorithm needs every node to send (pairwise averaging,
    swaps, coordinators).
    """
    if not config.threshold or not chosen.reads("exchange.threshold"):
        return None
    return Movement({net: own[net] for net in chosen.mixed}, config.threshold)


def _length(vector_P: Tensor) -> float:
    return float(torch.linalg.vector_norm(beside_float64(vector_P), dtype=torch.float64))


# --------------------------------------------------------------------------------------------------
# Gradient tracking: every node follows the average step of all nodes, not just its own shard's.
#
# Nodes with different data pull their networks apart in every iteration, and averaging distant
# networks works poorly. So nodes also exchange how far training has moved their networks, and each
# corrects its next steps by the difference from the others. In round `t`, node `i` moves by `d_i`
# per iteration, including its correction `c_i`. With the exchange's weights `W`,
#
#     x_i <- Σ_j w_ij x_j,        c_i <- c_i - d_i + Σ_j w_ij d_j,
#
# and `c_i` is added to its networks after every iteration of the next round. If `W` preserves sums,
# the `c_i` add up to 0, so they do not move the nodes' mean. Permutations, pairs and a
# coordinator's mean preserve sums. Uncoordinated pushes do not: the `c_i` drift, and the networks
# with them (measured: `docs/methods/algorithms.md`).
#
# Source: K-GT, algorithm 1 of Liu, Lin, Koloskova and Stich, *Decentralized gradient tracking with
# local steps*, 2023; with a coordinator it is SCAFFOLD (Karimireddy et al., ICML 2020). Both
# correct gradients. We correct the weights after Adam's step, because Adam's steps are not
# proportional to gradients, so a corrected gradient would not give the mean step.
#
# Shape letters: O nodes, E values of a network as it is exchanged, P of the network alone.


class Tracking:
    """Holds the gradient-tracking state of one network for a set of nodes."""

    STATE: ClassVar = {"starts": "_starts_OP", "own": "_own_OP"}

    def __init__(self, exchanged_OE: Tensor, corrections_OP: Tensor) -> None:
        """Starts gradient tracking for nodes that have not trained yet.

        Args:
            exchanged_OE: what the nodes exchange, one row each. A row begins with the network's
                weights and ends with their change per iteration. It is used in place.
            corrections_OP: what is added to each node's weights after every iteration; initially 0,
                and changed in place.
        """
        size = corrections_OP.shape[1]
        self._networks_OP, self._moves_OP = exchanged_OE[:, :size], exchanged_OE[:, -size:]
        self._corrections_OP = corrections_OP
        self._starts_OP = self._networks_OP.clone()
        """The networks as they were when the round began."""
        self._own_OP = torch.zeros_like(corrections_OP)
        """A copy of the nodes' own movements, because the exchange overwrites them."""

    def arrive(self, iterations: int) -> None:
        """Ends a round of training: stores the weights' mean change over its `iterations`.

        The change is written to the exchanged rows, so call this before the networks are sent.
        """
        torch.sub(self._networks_OP, self._starts_OP, out=self._own_OP).div_(iterations)
        self._moves_OP.copy_(self._own_OP)

    def depart(self) -> None:
        """Updates the corrections after an exchange, and starts the next round.

        A node's correction grows by the averaged weight change minus the node's own change.
        """
        self._corrections_OP.add_(self._moves_OP).sub_(self._own_OP)
        self.begin()

    def begin(self) -> None:
        """Starts a round from the current networks, without updating the corrections."""
        self._starts_OP.copy_(self._networks_OP)
        self._own_OP.copy_(self._moves_OP)

    def memory(self) -> Tensor:
        """Returns the state for a checkpoint: four values per network weight, one row per node."""
        parts = (self._starts_OP, self._own_OP, self._moves_OP, self._corrections_OP)
        return torch.cat(parts, 1)

    def recall(self, memory: Tensor) -> None:
        """Restores the state that `memory` returned."""
        parts = (self._starts_OP, self._own_OP, self._moves_OP, self._corrections_OP)
        for part, saved in zip(parts, memory.chunk(4, 1), strict=True):
            part.copy_(saved)
