"""Merges neighbors' vectors, some of which may be forged, into a gossiping node's vector.

A `Mixer` belongs to one network of one node, both in the simulator and in a daemon. The plain mixer
calls `averaging.merge`. ClippedGossip does so with reduced weights, so that no neighbor moves a
node much further than its own training does.

Shape letters: K vectors, P values of each.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, Final, Protocol

import torch
from torch import Tensor

from p2pgan.config.robust import RobustConfig, rule_text
from p2pgan.devices import beside_float64
from p2pgan.mixing import robust
from p2pgan.mixing.averaging import Incoming, merge, shares
from p2pgan.types import Net

USUAL_REACH: Final = 2.0
"""The default K of `clipped-gossip`. A single arrival, which has half the weight, then moves a node
at most as far as its own training did."""

ROWS_MIN: Final = 3
"""The fewest vectors that a robust rule needs: with two, it cannot tell which one is forged."""


MeritFunction = Callable[[Tensor], float]
"""A vector's score at a node; higher is better."""


class Mixer(Protocol):
    """Merges weights received from neighbors into a node's own generator or discriminator."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Merges the received networks `incoming` into the flattened weights `own_P`, in place.

        `own_weight` is how much `own_P` counts. Returns each received network's share in the
        result.
        """

    def begin(self, own_P: Tensor) -> None:
        """Tells the mixer that the node's weights were replaced by `own_P`, not by training."""

    def memory(self) -> Tensor | None:
        """Returns the mixer's state for a checkpoint, or `None` if it has none."""

    def recall(self, memory: Tensor) -> None:
        """Restores the mixer's state from a tensor that its `memory` method returned earlier."""


class Forgetful:
    """Base class for mixers (which merge received networks) that keep no state between rounds."""

    STATE: ClassVar[dict[str, str]] = {}

    def begin(self, own_P: Tensor) -> None:
        del own_P

    def memory(self) -> None:
        """There is no state to save."""

    def recall(self, memory: Tensor) -> None:
        del memory


class Trusting(Forgetful):
    """A mixer that takes the plain weighted mean, without any defense against attackers."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        return merge(own_P, incoming, own_weight)


class ClippedGossip:
    """Averages with neighbors, but limits how far any one of them can move the node's weights.

    The update is `x <- x + Σ w_k clip(x_k - x, τ)`, where `x` is the node's flattened weights,
    `x_k` a neighbor's, `w_k` its share in a plain average, and `clip(v, τ) = v min(1, τ / ‖v‖)`.

    Source: He, Karimireddy and Jaggi, *Byzantine-robust decentralized learning via ClippedGossip*,
    2022, algorithm 1. Their τ follows from the distances of honest neighbors, which a node cannot
    know. Ours is K times the distance that the node's own training has moved it since it last
    mixed. The optimizer bounds that distance whatever others send, whereas attackers could inflate
    a statistic of past distances. The outer step of a `joint-` generator adds at most one round's
    steps.
    """

    STATE: ClassVar = {"from": "_from_P", "radius": "radius"}

    def __init__(self, start_P: Tensor, reach: float = USUAL_REACH) -> None:
        """Starts from the node's initial flattened weights, `start_P`.

        The clipping radius is `reach` times the distance that training moves the weights between
        two merges.
        """
        self._from_P = start_P.clone()
        """The vector as it was after the last mixing."""
        self._reach = reach
        self.radius = 0.0
        """The clipping radius τ of the last mixing."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Merges the received networks into `own_P` in place, clipping their distance from it.

        Returns each received network's share in the result; 0 for one that is not finite.
        """
        moved = distance(own_P, self._from_P)
        if moved > 0:  # the last step has no training, and keeps the radius
            self.radius = self._reach * moved
        weights = shares(own_weight, [arrival.weight for arrival in incoming])[1:].tolist()
        clipped = [
            weight * _within(self.radius, distance(one.vector_P, _origin(one, own_P)))
            for weight, one in zip(weights, incoming, strict=True)
        ]
        heard = [(one, share) for one, share in zip(incoming, clipped, strict=True) if share]
        means = [Incoming(one.vector_P, share) for one, share in heard if one.base_P is None]
        merge(own_P, means, 1 - sum(one.weight for one in means))
        for one, share in heard:
            if one.base_P is not None:
                own_P.add_(one.vector_P - one.base_P, alpha=share)
        self.begin(own_P)
        return clipped

    def begin(self, own_P: Tensor) -> None:
        self._from_P.copy_(own_P)

    def memory(self) -> Tensor:
        """Returns the state for a checkpoint: the last merged weights, then the clipping radius."""
        return torch.cat([self._from_P, self._from_P.new_tensor([self.radius])])

    def recall(self, memory: Tensor) -> None:
        self._from_P.copy_(memory[:-1])
        self.radius = float(memory[-1])


class Choosing(Forgetful):
    """Merges a node's own and received networks with a robust rule, such as the median.

    If too few networks have arrived to detect a forged one, the node keeps its own unchanged.
    """

    def __init__(self, rule: "robust.Aggregator") -> None:
        self._rule = rule

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Replaces `own_P` in place by the robust aggregate of itself and the `incoming` networks.

        Returns the share that each received network would have in a plain mean, which the rule may
        ignore. All shares are 0 if too few networks have arrived.
        """
        if len(incoming) + 1 < rows_min(self._rule):
            return [0.0] * len(incoming)
        weights_K = shares(own_weight, [arrival.weight for arrival in incoming])
        vectors_KP = torch.stack([own_P, *(arrival.vector_P for arrival in incoming)])
        own_P.copy_(robust.aggregate(self._rule, vectors_KP, torch.from_numpy(weights_K), own_P))
        given: list[float] = weights_K[1:].tolist()
        return given


class ScoreGate:
    """Discards received networks that score much worse than the node's own, and merges the rest.

    Source: the second stage of UBAR (Guo et al., *Byzantine-resilient decentralized stochastic
    gradient descent*, 2021), which compares losses on a batch of the node, and keeps none that is
    above its own.
    """

    STATE: ClassVar = {"mixes": "_mixes"}

    def __init__(self, mixes: Mixer, merit: MeritFunction, worse: float) -> None:
        """Wraps the mixer `mixes`, which then gets only received networks that score well enough.

        `merit` scores a network's weights (higher is better). A network passes if its score is at
        least that of the node's own network divided by `worse`.
        """
        self._mixes, self._merit, self._worse = mixes, merit, worse
        self.begin, self.memory, self.recall = mixes.begin, mixes.memory, mixes.recall

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Merges the received networks that score well enough into `own_P`, in place.

        Returns each received network's share in the result, which is 0 for a rejected one.
        """
        least = self._merit(own_P) / self._worse if incoming else 0.0
        passes = [self._merit(arrival.vector_P) >= least for arrival in incoming]
        heard = [arrival for arrival, is_heard in zip(incoming, passes, strict=True) if is_heard]
        shares_of = iter(self._mixes(own_P, heard, own_weight))
        return [next(shares_of) if is_heard else 0.0 for is_heard in passes]


def rows_min(rule: "robust.Aggregator") -> int:
    """Returns the fewest networks, including its own, that a node needs to apply a robust rule."""
    return rule.rows_min if isinstance(rule, robust.OwnRule) else max(rule.rows_min, ROWS_MIN)


def distance(one_P: Tensor, other_P: Tensor) -> float:
    """Returns `‖x - y‖` in float64, because the squares of forged values may overflow float32."""
    return float(torch.linalg.vector_norm(beside_float64(one_P - other_P), dtype=torch.float64))


def _origin(arrival: Incoming, own_P: Tensor) -> Tensor:
    """Returns the vector from which an arrival's difference is taken."""
    return own_P if arrival.base_P is None else arrival.base_P


def _within(radius: float, away: float) -> float:
    """Returns the clipping factor `min(1, radius / away)`, or 0 if `away` is not finite."""
    if away <= radius:
        return 1.0
    return radius / away if away < float("inf") else 0.0


def mixer(config: RobustConfig, net: Net, start_P: Tensor, merit: MeritFunction) -> Mixer:
    """Builds the object that merges received weights into a node's network `net`.

    `start_P` holds the network's initial weights. `merit` scores weights on the node's data, and is
    called only if `robust.score_gate` is set.
    """
    key, text = config.rule(net)
    rule = rule_text(text, key)
    mixes: Mixer
    if rule.name == "clipped-gossip":
        mixes = ClippedGossip(start_P, *rule.numbers)
    else:
        chosen = robust.aggregator(text, key)
        mixes = Trusting() if chosen is None else Choosing(chosen)
    return ScoreGate(mixes, merit, config.score_gate) if config.score_gate else mixes
