"""Byzantine-robust aggregation of vectors.

An aggregator is an immutable, pure function of a stack of vectors `(K, P)`. A minority of arbitrary
rows moves its result by a bounded amount, whereas one row can move a plain mean anywhere.

Shape letters: K vectors, P values of each, C some of these.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

import torch
from torch import Tensor

from p2pgan.config.robust import RobustConfig, rule_text
from p2pgan.devices import beside_float64, float64_device, in_float64
from p2pgan.errors import ConfigError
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
