"""How a node of a gossip run takes in what neighbors send, some of whom may lie.

A `Mixer` belongs to one network of one node, in the simulator as in a daemon. The plain one is
`rules.merge`. ClippedGossip is that with other weights, so that no neighbor moves a node much
further than its own training does.

Shape letters: K vectors, P values of each.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

import torch
from torch import Tensor

from p2pgan.config.robust import RobustConfig, rule_text
from p2pgan.mixing.robust import Aggregator, OwnRule, aggregate, aggregator
from p2pgan.mixing.rules import Incoming, merge, shares
from p2pgan.types import Net

USUAL_REACH: Final = 2.0
"""K of `clipped-gossip`, if it is not given. A single arrival, which has half the weight, then
moves a node as far as its own training, and no further."""

ROWS_MIN: Final = 3
"""Of two vectors, the own one and another, no rule can tell which is the lie."""


Merit = Callable[[Tensor], float]
"""What a vector is worth to a node; more is better."""


class Mixer(Protocol):
    """Takes arrivals into one network of one node."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Changes the node's vector in place, as `rules.merge`; the share of each arrival."""

    def begin(self, own_P: Tensor) -> None:
        """The node goes on from this vector, which it has not trained."""

    def memory(self) -> Tensor | None:
        """What it goes on from beside the vector, for a checkpoint; `None`: nothing."""

    def recall(self, memory: Tensor) -> None:
        """Goes on from there."""


class Forgetful:
    """Of a mixer that looks at nothing but what is there."""

    STATE = ()

    def begin(self, own_P: Tensor) -> None:
        """As `Mixer`."""
        del own_P

    def memory(self) -> None:
        """As `Mixer`."""

    def recall(self, memory: Tensor) -> None:
        """As `Mixer`."""
        del memory


class Trusting(Forgetful):
    """The mean, whoever sends."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """As `Mixer`."""
        return merge(own_P, incoming, own_weight)


class ClippedGossip:
    """`x <- x + Σ w_k clip(x_k - x, τ)`, where `clip(v, τ) = v min(1, τ / ‖v‖)`.

    Source: He, Karimireddy and Jaggi, *Byzantine-robust decentralized learning via ClippedGossip*,
    2022, algorithm 1. Their τ follows from the distances of honest neighbors, which nobody knows.
    Ours is K times as far as the node has moved by itself since it last mixed. Adam bounds that,
    whatever others send; a statistic of past distances would grow with those that liars cause.
    """

    STATE = ("_from_P", "radius")

    def __init__(self, start_P: Tensor, reach: float = USUAL_REACH) -> None:
        """A node that has not trained yet.

        Args:
            start_P: its vector; copied.
            reach: K.
        """
        self._from_P = start_P.clone()
        """The vector as it was after the last mixing."""
        self._reach = reach
        self.radius = 0.0
        """τ of the last mixing."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """As `Mixer`; what is no number has no share."""
        moved = distance(own_P, self._from_P)
        if moved > 0:  # in the last step nobody trains, and the radius stays what it was
            self.radius = self._reach * moved
        weights = shares(own_weight, [came.weight for came in incoming])[1:].tolist()
        clipped = [
            weight * _within(self.radius, distance(came.vector_P, own_P))
            for weight, came in zip(weights, incoming, strict=True)
        ]
        heard = zip(incoming, clipped, strict=True)
        means = [Incoming(came.vector_P, share) for came, share in heard if share]
        merge(own_P, means, 1 - sum(clipped))
        self.begin(own_P)
        return clipped

    def begin(self, own_P: Tensor) -> None:
        """As `Mixer`."""
        self._from_P.copy_(own_P)

    def memory(self) -> Tensor:
        """As `Mixer`: the vector after the last mixing, and τ."""
        return torch.cat([self._from_P, self._from_P.new_tensor([self.radius])])

    def recall(self, memory: Tensor) -> None:
        """As `Mixer`."""
        self._from_P.copy_(memory[:-1])
        self.radius = float(memory[-1])


class Choosing(Forgetful):
    """What an aggregator makes of the own vector and the arrivals.

    Where fewer have come than it takes to tell a lie, the node keeps its own.
    """

    def __init__(self, rule: Aggregator) -> None:
        self._rule = rule

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """As `Mixer`; the shares are those that the rule is given."""
        if len(incoming) + 1 < rows_min(self._rule):
            return [0.0] * len(incoming)
        weights_K = shares(own_weight, [came.weight for came in incoming])
        vectors_KP = torch.stack([own_P, *(came.vector_P for came in incoming)])
        own_P.copy_(aggregate(self._rule, vectors_KP, torch.from_numpy(weights_K), own_P))
        given: list[float] = weights_K[1:].tolist()
        return given


class ScoreGate:
    """Lets another mixer hear only of arrivals that are not much worse than what the node has.

    Source: the second stage of UBAR (Guo et al., *Byzantine-resilient decentralized stochastic
    gradient descent*, 2021), which compares losses on a batch of the node, and keeps none that is
    above its own.
    """

    STATE = ("_mixes",)

    def __init__(self, mixes: Mixer, merit: Merit, worse: float) -> None:
        """A gate before a mixer.

        Args:
            mixes: hears of the rest.
            merit: of a vector on the node's own images, 0 at least; more is better.
            worse: how many times worse is too much.
        """
        self._mixes, self._merit, self._worse = mixes, merit, worse
        self.begin, self.memory, self.recall = mixes.begin, mixes.memory, mixes.recall

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """As `Mixer`; who is left out has no share."""
        least = self._merit(own_P) / self._worse if incoming else 0.0
        passes = [self._merit(came.vector_P) >= least for came in incoming]
        heard = [came for came, is_heard in zip(incoming, passes, strict=True) if is_heard]
        shares_of = iter(self._mixes(own_P, heard, own_weight))
        return [next(shares_of) if is_heard else 0.0 for is_heard in passes]


def rows_min(rule: Aggregator) -> int:
    """Fewest vectors, the own one among them, that a rule makes something of in gossip."""
    return rule.rows_min if isinstance(rule, OwnRule) else max(rule.rows_min, ROWS_MIN)


def distance(one_P: Tensor, other_P: Tensor) -> float:
    """`‖x - y‖`; squares of what a liar may send have no room in float32."""
    return float(torch.linalg.vector_norm(one_P - other_P, dtype=torch.float64))


def _within(radius: float, away: float) -> float:
    """`min(1, τ / d)`; 0 where `d` is no number."""
    if away <= radius:
        return 1.0
    return radius / away if away < float("inf") else 0.0


def mixer(config: RobustConfig, net: Net, start_P: Tensor, merit: Merit) -> Mixer:
    """How one network of a node is mixed.

    Args:
        config: the rules.
        net: which network.
        start_P: its vector at the start.
        merit: of such a network at the node; asked only if there is a gate.
    """
    key, text = config.rule(net)
    rule = rule_text(text, key)
    mixes: Mixer
    if rule.name == "clipped-gossip":
        mixes = ClippedGossip(start_P, *rule.numbers)
    else:
        chosen = aggregator(text, key)
        mixes = Trusting() if chosen is None else Choosing(chosen)
    return ScoreGate(mixes, merit, config.score_gate) if config.score_gate else mixes
