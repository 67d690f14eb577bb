"""Byzantine-robust aggregation of vectors, at a coordinator and at a gossiping node.

An aggregator is an immutable, pure function of a stack of vectors `(K, P)`. A minority of arbitrary
rows moves its result by a bounded amount, whereas one row can move a plain mean anywhere.

Shape letters: K vectors, P values of each, C some of these.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import ClassVar, Final, Protocol

import torch
from torch import Tensor

from p2pgan.config.robust import RobustConfig, rule_text
from p2pgan.devices import beside_float64, float64_device, in_float64
from p2pgan.errors import ConfigError
from p2pgan.mixing.averaging import Incoming, merge, shares
from p2pgan.mixing.own import Rule
from p2pgan.mixing.own_calls import checked_vector, is_finite
from p2pgan.types import Net
from p2pgan.user_code import Registry, blamed, is_own

VALUES_AT_ONCE: Final = 400_000
"""Values compared at a time: 1.6 MB, which stay in the cache. Whole vectors (20 of 716,560 values)
take twice as long."""

WEISZFELD_STEPS: Final = 4
"""The number of Weiszfeld steps, starting at the coordinate-wise median. The remaining error is a
thousandth of the distance between honest vectors, or three thousandths if almost half are forged
(measured on Gaussian vectors of 2,000 values)."""

WEISZFELD_SMOOTHING: Final = 1e-6
"""The lower bound on distances, which prevents division by 0 (ν in Pillutla et al. 2022)."""


class Aggregator(ABC):
    """A rule that combines several nodes' vectors into one, and resists a few forged ones.

    The vectors must be finite. Call a rule through `aggregate`, which ensures that.
    """

    @property
    @abstractmethod
    def rows_min(self) -> int:
        """The fewest vectors for which the rule's robustness guarantee holds."""

    @abstractmethod
    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        """Returns the aggregate as a new vector `(P,)`.

        Args:
            vectors_KP: float32, at least `rows_min` rows, on any device.
            weights_K: float64, summing to 1, on the same device if that has float64. Rank-based
                rules ignore them, because a weight would let one row count as several.
            centre_P: the vector that all rows started from, for rules that measure distances from
                it. `None` means 0, as for changes and gradients.
        """


@dataclass(frozen=True)
class Median(Aggregator):
    """Takes the median of each coordinate; for an even count, the mean of the middle two.

    Source: Yin et al. 2018, definition 1. Weights are ignored.
    """

    rows_min = 1

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        del weights_K, centre_P
        return _trimmed(vectors_KP, (len(vectors_KP) - 1) // 2)


@dataclass(frozen=True)
class TrimmedMean(Aggregator):
    """Averages each coordinate after dropping its `liars` largest and `liars` smallest values.

    Source: Yin et al. 2018, definition 2. All remaining values count equally.
    """

    liars: int
    """F, the number of attackers to tolerate."""

    @property
    def rows_min(self) -> int:
        return 2 * self.liars + 1

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        del weights_K, centre_P
        return _trimmed(vectors_KP, self.liars)


@dataclass(frozen=True)
class MultiKrum(Aggregator):
    """Multi-Krum: averages the `kept` vectors that lie closest to the other vectors.

    With K vectors and F attackers (`liars`), a vector's score is the sum of its squared distances
    to its `K - F - 2` nearest neighbors; ties go to earlier rows. Source: Blanchard et al. 2017,
    sections 4 and 5. They allow keeping all K. We keep at most `K - F`, because any more would
    always include an attacker's vector.
    """

    liars: int
    """F, the number of attackers to tolerate."""
    kept: int = 1
    """M, the number of vectors to average. With 1, the rule is plain Krum."""

    @property
    def rows_min(self) -> int:
        return max(2 * self.liars + 3, self.liars + self.kept)

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        del centre_P
        squares_KK = _distances_between(vectors_KP).square()
        # The first column is each row's distance to itself.
        nearest = squares_KK.sort(1).values[:, 1 : len(vectors_KP) - self.liars - 1]
        kept_M = nearest.sum(1).sort(stable=True).indices[: self.kept]
        if self.kept == 1:
            return vectors_KP[kept_M[0]].clone()
        return _weighted(vectors_KP[kept_M], weights_K[kept_M])


@dataclass(frozen=True)
class GeometricMedian(Aggregator):
    """The point with the least weighted sum of distances to all vectors.

    Source: Pillutla et al. 2022 (RFA), algorithm 2, the smoothed Weiszfeld algorithm. We start at
    the coordinate-wise median, because a large forged vector moves the mean too far to recover in a
    few steps.
    """

    rows_min = 1

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        middle_P = Median()(vectors_KP, weights_K, centre_P)
        for _ in range(WEISZFELD_STEPS):
            distances_K = _distances(vectors_KP, middle_P).clamp_(min=WEISZFELD_SMOOTHING)
            if distances_K.isinf().all():  # no vector is near: there is no honest majority
                break
            middle_P = _weighted(vectors_KP, weights_K / distances_K)
        return middle_P


@dataclass(frozen=True)
class CentredClipping(Aggregator):
    """Centered clipping: averages vectors after limiting their distance from a center point.

    The center `v` is the vector that all started from, and the limit τ is `radius`.

    Source: Karimireddy et al. 2021, equation (CC), one step:
    `v + Σ w_k (x_k - v) min(1, τ / ‖x_k - v‖)`. Their center is the last aggregate of momenta. If τ
    is not given we use the median distance, which a minority of attackers cannot push beyond the
    honest distances.
    """

    radius: float | None = None
    """The clipping radius τ; `None` uses the median distance."""

    rows_min = 1

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        if centre_P is None:
            centre_P = vectors_KP.new_zeros(vectors_KP.shape[1])
        distances_K = _distances(vectors_KP, centre_P)
        radius = distances_K.median() if self.radius is None else self.radius
        # `fmin` ignores the NaN of 0 / 0, so a vector at the center is not clipped.
        shares_K = weights_K * torch.fmin(radius / distances_K, torch.ones_like(distances_K))
        moved_P = shares_K.to(vectors_KP) @ vectors_KP
        return moved_P.add_(centre_P, alpha=1 - float(shares_K.sum()))


@dataclass(frozen=True)
class OwnRule(Aggregator):
    """Wraps a user-defined aggregation rule, which is called with copies of the vectors.

    `place` is the `FILE:LINE` where the rule is defined, for error messages.
    """

    rule: Rule
    place: str

    @property
    def rows_min(self) -> int:
        return self.rule.vectors_min

    def __call__(self, vectors_KP: Tensor, weights_K: Tensor, centre_P: Tensor | None) -> Tensor:
        centre_P = torch.zeros_like(vectors_KP[0]) if centre_P is None else centre_P
        with blamed("your aggregation rule to run without an error", self.place):
            result = self.rule.aggregate(
                vectors_KP.clone(), weights_K.to(vectors_KP), centre_P.clone()
            )
        return checked_vector(result, [centre_P], "aggregation rule", self.place)


OWN_RULES = Registry[OwnRule]("the rule", "--set robust.generator=FILE.py:NAME")


def aggregator(text: str, key: str) -> Aggregator | None:
    """Returns the aggregator named by `text`, such as `trimmed-mean:2`; `None` for the plain mean.

    Raises:
        ConfigError: if `text` names no aggregator. The error is reported at `key`.
    """
    rule = rule_text(text, key)
    if is_own(rule.name):
        return _own_rule(rule.name, key)
    match rule.name, rule.numbers:
        case "mean", ():
            return None
        case "median", ():
            return Median()
        case "trimmed-mean", (liars,):
            return TrimmedMean(int(liars))
        case "krum", (liars,):
            return MultiKrum(int(liars))
        case "multi-krum", (liars, kept):
            return MultiKrum(int(liars), int(kept))
        case "geometric-median", ():
            return GeometricMedian()
        case "centred-clipping", numbers:
            return CentredClipping(*numbers)
    raise ConfigError(expected="an aggregation rule, such as `median`", got=f"`{text}`", at=key)


def _own_rule(name: str, key: str) -> OwnRule:
    """Returns the user-defined aggregation rule `name`; an error names the setting `key`."""
    if name in OWN_RULES:
        return OWN_RULES[name]
    return Registry[OwnRule]("the rule", f"--set {key}=FILE.py:NAME")[name]


def rule_for(config: RobustConfig, net: Net) -> Aggregator | None:
    """Returns the aggregator configured for one network, or `None` for the plain mean."""
    key, text = config.rule(net)
    return aggregator(text, key)


def check_rows(text: str, key: str, rows: int, what: str) -> None:
    """Raises `ConfigError` if the aggregation rule `text` needs more than `rows` inputs.

    For the error message, `key` is the setting that names the rule, and `what` says where the
    inputs come from, such as "workers".
    """
    rule = aggregator(text, key)
    if rule is not None and rows < rule.rows_min:
        raise ConfigError(
            expected=f"at least {rule.rows_min} {what} for this aggregation rule",
            got=f"`{rows}`",
            at=f"{key}, with `{text}`",
            hint="make the rule tolerate fewer attackers, or use `geometric-median` instead",
        )


@torch.no_grad()
def aggregate(
    rule: Aggregator,
    vectors_KP: Tensor,
    weights_K: Tensor | None = None,
    centre_P: Tensor | None = None,
) -> Tensor:
    """Applies a rule to the received vectors and returns their aggregate `(P,)`.

    Vectors with infinities or NaN are dropped. If too few remain for the rule, as when members are
    lost, the geometric median is used, which tolerates any minority of attackers. If none remains,
    the center is returned.

    Args:
        rule: a result of `aggregator`.
        vectors_KP: float32, at least one row.
        weights_K: weights of any scale; `None` for equal weights.
        centre_P: as in `Aggregator`.
    """
    if weights_K is None:
        weights_K = torch.ones(len(vectors_KP))
    weights_K = weights_K.to(float64_device(vectors_KP.device), torch.float64)
    finite_K = torch.stack([is_finite(vector_P) for vector_P in vectors_KP])
    if not finite_K.all():
        if not finite_K.any():
            return torch.zeros_like(vectors_KP[0]) if centre_P is None else centre_P.clone()
        vectors_KP, weights_K = vectors_KP[finite_K], weights_K[beside_float64(finite_K)]
    if len(vectors_KP) < rule.rows_min:
        rule = GeometricMedian()
    return rule(vectors_KP, weights_K / weights_K.sum(), centre_P)


def _weighted(vectors_KP: Tensor, weights_K: Tensor) -> Tensor:
    """Returns the weighted mean, for float64 weights of any scale."""
    return (weights_K / weights_K.sum()).to(vectors_KP) @ vectors_KP


def _distances(vectors_KP: Tensor, point_P: Tensor) -> Tensor:
    """Returns `‖x_k - p‖`, float64 `(K,)`. From about 1e19 on, float32 overflows to infinity."""
    squares_K = torch.zeros(
        len(vectors_KP), dtype=torch.float64, device=float64_device(vectors_KP.device)
    )
    for part_KC, point_C in zip(_parts(vectors_KP), _parts(vectors_KP, point_P), strict=True):
        squares_K += in_float64(torch.linalg.vector_norm(part_KC - point_C, dim=1)).square()
    return squares_K.sqrt()


def _distances_between(vectors_KP: Tensor) -> Tensor:
    """Returns all pairwise distances, float64 `(K, K)`.

    It subtracts vectors, because dot products would lose the differences of near-equal networks.
    """
    count = len(vectors_KP)
    upper_KK = torch.zeros(
        count, count, dtype=torch.float64, device=float64_device(vectors_KP.device)
    )
    for i in range(count - 1):
        upper_KK[i, i + 1 :] = _distances(vectors_KP[i + 1 :], vectors_KP[i])
    return upper_KK + upper_KK.T


def _trimmed(vectors_KP: Tensor, cut: int) -> Tensor:
    """Returns the mean of each coordinate without its `cut` largest and `cut` smallest values."""
    if not cut:
        return vectors_KP.mean(0)
    means = []
    for part_KC in _parts(vectors_KP):
        rows = list(part_KC.clone())
        for low, high in _comparisons(len(rows)):
            smaller_C = torch.minimum(rows[low], rows[high])
            torch.maximum(rows[low], rows[high], out=rows[high])
            rows[low] = smaller_C
        means.append(torch.stack(rows[cut : len(rows) - cut]).mean(0))
    return torch.cat(means)


def _parts(vectors_KP: Tensor, cut: Tensor | None = None) -> Sequence[Tensor]:
    """Splits `vectors_KP` into chunks of columns that fit the processor's cache.

    If `cut` is given, that tensor is split instead, at the same columns.
    """
    size = max(1, VALUES_AT_ONCE // len(vectors_KP))
    return torch.split(vectors_KP if cut is None else cut, size, -1)


@cache
def _comparisons(count: int) -> tuple[tuple[int, int], ...]:
    """Returns the index pairs that Batcher's odd-even merge sort compares, in order.

    Whole rows are compared at a time, at the speed of memory. `torch.sort` along the rows took five
    times as long on a processor (20 rows of 400,000 values).
    """
    pairs, merged = [], 1
    while merged < count:
        step = merged
        while step:
            for start in range(step % merged, count - step, 2 * step):
                for low in range(start, min(start + step, count - step)):
                    if low // (2 * merged) == (low + step) // (2 * merged):
                        pairs.append((low, low + step))
            step //= 2
        merged *= 2
    return tuple(pairs)


# Merges neighbors' vectors, some of which may be forged, into a gossiping node's vector.
#
# A `Mixer` belongs to one network of one node, both in the simulator and in a daemon. The plain
# mixer calls `averaging.merge`. ClippedGossip does so with reduced weights, so that no neighbor
# moves a node much further than its own training does.
#
# Shape letters: K vectors, P values of each.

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

    def __init__(self, rule: Aggregator) -> None:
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
        own_P.copy_(aggregate(self._rule, vectors_KP, torch.from_numpy(weights_K), own_P))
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


def rows_min(rule: Aggregator) -> int:
    """Returns the fewest networks, including its own, that a node needs to apply a robust rule."""
    return rule.rows_min if isinstance(rule, OwnRule) else max(rule.rows_min, ROWS_MIN)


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
        chosen = aggregator(text, key)
        mixes = Trusting() if chosen is None else Choosing(chosen)
    return ScoreGate(mixes, merit, config.score_gate) if config.score_gate else mixes
