"""Works out which leaks an audit could have missed, and how many more patients would show them."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final

from torch import Tensor

from p2pgan.gan.scoring.leaks import AUC_MATTERS, FoundCopies, auc_deviation, limit_of

LEAK_MAX: Final = 0.05
"""An audit passes a generator only if it would notice this share of copies, however altered."""

AUC_WANTED: Final = 0.75
"""The AUC for which an audit says how many patients it would take."""

_POWER: Final = 0.8
"""The probability with which an attack must succeed, for its AUC to count as visible."""

_MORE: Final = range(10, 1000, 10)
"""The numbers of further patients that are considered."""


def _is_visible(auc: float, members: int, controls: int, alarm: float) -> bool:
    if not members or not controls:
        return False
    quantile = NormalDist().inv_cdf
    needed = 0.5 + quantile(1 - alarm) * auc_deviation(0.5, members, controls)
    return auc - quantile(_POWER) * auc_deviation(auc, members, controls) > max(needed, AUC_MATTERS)


@dataclass(frozen=True)
class MembershipPower:
    """What an attack on membership can see with so many training and held-out patients."""

    auc: float
    """The least AUC that it notices in four of five audits, or else 1."""
    more_training: int
    more_held_out: int
    """The further patients of each kind with which it would notice `AUC_WANTED` as often."""

    @classmethod
    def of(cls, members: int, controls: int, alarm: float) -> MembershipPower:
        aucs = (percent / 100 for percent in range(51, 100))
        least = next((auc for auc in aucs if _is_visible(auc, members, controls, alarm)), 1.0)
        each = 0
        while not _is_visible(AUC_WANTED, max(members, each), max(controls, each), alarm):
            each += 1
        return cls(least, max(0, each - members), max(0, each - controls))


def _least_leak(ratios_K: Tensor, rule: FoundCopies, limit: int) -> float:
    """Returns the least share of the samples at which copies with these ratios prevent a pass.

    They do if one of them is near-exact, or if more than `limit` are near. Both have a margin for
    chance, and a few near-exact ones among many others are not relied on.
    """
    exact = float((ratios_K < rule.exact_threshold).double().mean())
    near = float((ratios_K < rule.threshold).double().mean())
    by_exact = 3 / exact if exact >= 0.25 else math.inf
    by_near = (limit + 1 + 2 * math.sqrt(limit + 1)) / near if near else math.inf
    return min(1, min(by_exact, by_near) / rule.images)


@dataclass(frozen=True)
class CopyPower:
    """What the search for copies has made of planted ones, by the name of their alteration."""

    found: dict[str, float]
    """The share of them that counted as near."""
    least_leak: dict[str, float]
    """The least share of such copies among the samples that would have prevented a pass, or 1."""
    more_patients: int | None
    """About how many further patients would bring all of these down to `LEAK_MAX`, if any would."""

    @classmethod
    def of(cls, planted: Mapping[str, Tensor], rule: FoundCopies, alarm: float) -> CopyPower:
        """Judges the ratios of planted copies by the `rule` that has judged the samples."""

        def suffice(more: int) -> bool:
            limit = limit_of(rule.images, rule.tests + more, alarm)
            return all(_least_leak(one, rule, limit) <= LEAK_MAX for one in planted.values())

        return cls(
            {name: float((one < rule.threshold).double().mean()) for name, one in planted.items()},
            {name: _least_leak(one, rule, rule.limit) for name, one in planted.items()},
            next(filter(suffice, (0, *_MORE)), None),
        )

    @property
    def missed(self) -> list[str]:
        """The alterations under which a leak of `LEAK_MAX` could have passed."""
        return [name for name, share in self.least_leak.items() if share > LEAK_MAX]
