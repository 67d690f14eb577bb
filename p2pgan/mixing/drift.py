"""How far training moves a network: event-triggered exchanges, and gradient tracking.

A network that has hardly changed since it was last sent is no news, and is not sent again. Training
moves it, and so does mixing: the further apart the nodes are, the further a mean carries each of
them, and the more they exchange. When all is quiet, they save the traffic.

Sources: Kong, Lin, Koloskova, Jaggi and Stich, *Consensus control for decentralized deep learning*,
ICML 2021, who exchange more while nodes are further apart than training bears; and the trigger of
SPARQ-SGD (Singh, Data, George and Diggavi, 2019, algorithm 1), `‖x - x̂‖² > c η²` with `x̂` as it was
last sent. Theirs is measured in learning rates, which Adam does not heed; ours is a share of the
network's own length, which every node knows.

Shape letters: P values of a network.
"""

from collections.abc import Mapping

import torch
from torch import Tensor

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.types import Net


class Movement:
    """How far the networks of one node have moved since it last sent them."""

    STATE = ("_sent",)

    def __init__(self, start: Mapping[Net, Tensor], threshold: float) -> None:
        """The initial networks count as sent, since all nodes know them.

        Args:
            start: the networks that it exchanges, `(P,)` each, without moments; copied.
            threshold: how far is worth sending, as a share of a network's length.
        """
        self._sent = {net: own_P.clone() for net, own_P in start.items()}
        self._threshold = threshold

    def is_news(self, own: Mapping[Net, Tensor]) -> bool:
        """Whether the node has to send its networks, which then count as sent.

        Args:
            own: both, as they are now. One that has diverged is always news.
        """
        moved = any(
            not _length(own[net] - sent_P) < self._threshold * _length(own[net])
            for net, sent_P in self._sent.items()
        )
        if moved:
            self.recall(own)
        return moved

    def memory(self) -> Mapping[Net, Tensor]:
        """The networks as they were last sent, for a checkpoint."""
        return self._sent

    def recall(self, sent: Mapping[Net, Tensor]) -> None:
        """Takes these networks as the last ones sent."""
        for net, sent_P in self._sent.items():
            sent_P.copy_(sent[net])


def movement(
    chosen: Algorithm, config: ExchangeConfig, own: Mapping[Net, Tensor]
) -> Movement | None:
    """A new node's trigger for its networks `own`; `None` if it sends after every round.

    Pairs, swaps and coordinators have none, since they need an answer from every node.
    """
    if not config.threshold or not chosen.reads("exchange.threshold"):
        return None
    return Movement({net: own[net] for net in chosen.mixed}, config.threshold)


def _length(vector_P: Tensor) -> float:
    return float(torch.linalg.vector_norm(vector_P, dtype=torch.float64))


# --------------------------------------------------------------------------------------------------
# Gradient tracking: every node steps as all would on average, and not as its own shard has it.
#
# Nodes with different data pull their networks apart in every iteration, and a mean of networks
# that were pulled apart is a poor one. So they exchange, beside their networks, how far training
# has moved them, and each corrects its further steps by what the others did differently. In round
# `t` node `i` moves by `d_i` in an iteration, its correction `c_i` included; with the exchange's
# weights `W`,
#
#     x_i <- Σ_j w_ij x_j,        c_i <- c_i - d_i + Σ_j w_ij d_j,
#
# and `c_i` is added to its networks after every iteration of the next round. Where `W` keeps
# sums, the `c_i` add up to 0: together the nodes go where they would have gone anyway.
# Permutations, pairs and a coordinator's mean keep sums; uncoordinated pushes do not, the
# `c_i` wander off, and the networks with them (measured: `docs/methods/uneven-data.md`).
#
# Source: K-GT, algorithm 1 of Liu, Lin, Koloskova and Stich, *Decentralized gradient tracking
# with local steps*, 2023; with a coordinator it is SCAFFOLD (Karimireddy et al., ICML 2020). Both
# correct gradients. Ours corrects weights, after Adam: its steps do not follow gradients in
# proportion, and what it makes of a corrected gradient would not be the mean step.
#
# Shape letters: O nodes, E values of a network as it is exchanged, P of the network alone.


class Tracking:
    """Gradient tracking of one network of some nodes."""

    STATE = ("_starts_OP", "_own_OP")

    def __init__(self, exchanged_OE: Tensor, corrections_OP: Tensor) -> None:
        """Nodes that have not trained yet.

        Args:
            exchanged_OE: what they exchange: the network first, its movement last. Used in place.
            corrections_OP: what is added in every iteration; 0. Changed in place.
        """
        size = corrections_OP.shape[1]
        self._networks_OP, self._moves_OP = exchanged_OE[:, :size], exchanged_OE[:, -size:]
        self._corrections_OP = corrections_OP
        self._starts_OP = self._networks_OP.clone()
        """The networks as they were when the round began."""
        self._own_OP = torch.zeros_like(corrections_OP)
        """The nodes' own movements, of which an exchange leaves nothing."""

    def arrive(self, iterations: int) -> None:
        """Records the movement per iteration, before the networks are sent."""
        torch.sub(self._networks_OP, self._starts_OP, out=self._own_OP).div_(iterations)
        self._moves_OP.copy_(self._own_OP)

    def depart(self) -> None:
        """Updates the corrections after an exchange, and starts a round."""
        self._corrections_OP.add_(self._moves_OP).sub_(self._own_OP)
        self.begin()

    def begin(self) -> None:
        """Starts a round from the current networks, without updating the corrections."""
        self._starts_OP.copy_(self._networks_OP)
        self._own_OP.copy_(self._moves_OP)

    def memory(self) -> Tensor:
        """The state for a checkpoint, `(O, 4P)`."""
        parts = (self._starts_OP, self._own_OP, self._moves_OP, self._corrections_OP)
        return torch.cat(parts, 1)

    def recall(self, memory: Tensor) -> None:
        """Restores a `memory`."""
        parts = (self._starts_OP, self._own_OP, self._moves_OP, self._corrections_OP)
        for part, told in zip(parts, memory.chunk(4, 1), strict=True):
            part.copy_(told)
