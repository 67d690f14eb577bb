"""Measures what a generator leaks: copies of training images, and membership in the training set.

`search.py` gives each image a ratio, which is near 0 for a copy. Real images of patients that the
search does not contain show which ratios occur by chance.

Shape letters: K query images, M images that are searched, F features, J patients, N real images
that are no copies.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from statistics import NormalDist
from typing import Final, Literal, NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.scoring.merit import recognition
from p2pgan.gan.scoring.quality import CopyCounts
from p2pgan.gan.scoring.search import in_parts, nearest_patients, shrunk
from p2pgan.pixels import ImagesU8

FALSE_ALARM: Final = 0.002
"""The probability with which one test of an audit wrongly reports a leak."""

_EXACT_MIN, _EXACT_MAX = 0.01, 0.5
"""The range of the ratio below which one sample proves a leak."""


def feature_ratios(
    features_KF: Tensor, training_MF: Tensor, patients_M: Tensor, own_K: Tensor | None = None
) -> Tensor:
    """Returns the ratios of feature vectors, each without the images of its patient in `own_K`."""
    distances_KM = torch.cdist(features_KF.double(), training_MF.double())
    if own_K is not None:
        distances_KM.masked_fill_(patients_M == own_K[:, None], math.inf)
    nearest_KJ = nearest_patients(distances_KM, patients_M)
    floor = 1e-4 * float(training_MF.norm(dim=1).mean()) + 1e-12
    ratios_K = (nearest_KJ[:, 0] + floor) / (nearest_KJ[:, -1] + floor)
    return ratios_K.where(nearest_KJ[:, -1].isfinite(), 1)


def chance_of(count: int, rank: int, known: int) -> Tensor:
    """Returns the probability that at least 0, 1, ..., `count` of `count` new values are extreme.

    A value is extreme if it is below the `rank`-th smallest of `known` values with the same
    distribution. The number of such values is beta-binomial, whatever that distribution is.
    """
    hits = torch.arange(count + 1, dtype=torch.float64)
    logs = (hits + rank).lgamma() + (count - hits + known + 1 - rank).lgamma()
    logs -= (hits + 1).lgamma() + (count - hits + 1).lgamma()
    return logs.softmax(0).flip(0).cumsum(0).flip(0)


def _rank(known: int) -> int:
    """Returns which of the lowest ratios of `known` real images is the threshold of near ones."""
    return max(1, known // 500)


def limit_of(count: int, known: int, alarm: float) -> int:
    """Returns the most near ones among `count` samples that chance explains, up to `alarm`."""
    return int((chance_of(count, _rank(known), known) > alarm).sum()) - 1 if known else count


def chance_of_preference(places_K: Tensor, patients_M: Tensor, training: int) -> float:
    """Returns the probability that chance puts near samples at so many training patients.

    `patients_M` has the patient of each searched image. The first `training` images are training
    images, and the others are held out. `places_K` has the nearest image of each near sample.

    A generator that has seen none of the images comes near to both kinds alike, however smooth or
    repetitive its samples are. A patient counts once, because one lucky mode of a generator puts
    any number of samples there.
    """
    hits = len({*patients_M[places_K[places_K < training]].tolist()})
    count = len({*patients_M[places_K].tolist()})
    if training == len(patients_M):
        return 1.0
    share = torch.tensor(training / len(patients_M), dtype=torch.float64)
    as_many = torch.arange(hits, count + 1, dtype=torch.float64)
    chance = torch.distributions.Binomial(count, share)
    return float(chance.log_prob(as_many).exp().sum())  # type: ignore[no-untyped-call]


def _exact_threshold(sorted_N: Tensor, share: float) -> float:
    """Returns the ratio below which only the tiny `share` of images falls by chance.

    It extends the lowest ratios in `sorted_N` by a power law (Hill 1975), and allows for the error
    of the fitted exponent.
    """
    tail = min(50, len(sorted_N) // 2)
    if not tail:
        return _EXACT_MIN
    start = float(sorted_N[tail])
    spread = float((start / sorted_N[:tail]).log().sum())
    fitted = start * math.exp(-spread * ((tail / len(sorted_N) / share) ** (1 / tail) - 1))
    return min(max(fitted, _EXACT_MIN), _EXACT_MAX)


@dataclass(frozen=True)
class FoundCopies(CopyCounts):
    """Copies by their ratios. `tests` counts the real images that have set the thresholds."""

    limit: int = 0
    """The most near samples that chance explains, if samples vary as real images do. More prove no
    leak before `chance_of_preference` confirms them."""
    exact: int = 0
    """The number of near-exact copies, of which chance explains none."""
    exact_threshold: float = 0.0

    @classmethod
    def among(
        cls, samples_K: Tensor, real_N: Tensor, training: int, alarm: float, *, has_exact: bool
    ) -> FoundCopies:
        """Judges the ratios of samples by those of real images, one for each patient.

        `alarm` is the probability of a false alarm for each of the two counts. Near-exact copies
        are counted only with `has_exact`.
        """
        sorted_N, count = real_N.sort().values, len(samples_K)
        threshold = float(sorted_N[_rank(len(real_N)) - 1]) if len(real_N) else 0.0
        exact = _exact_threshold(sorted_N, alarm / count) if has_exact else 0.0
        return cls(
            images=count,
            near=int((samples_K < threshold).sum()),
            training=training,
            tests=len(real_N),
            threshold=threshold,
            limit=limit_of(count, len(real_N), alarm),
            exact=int((samples_K < exact).sum()),
            exact_threshold=exact,
        )

    @property
    def are_many(self) -> bool:
        """Whether there is a near-exact copy, or there are more near samples than the limit."""
        return self.exact > 0 or self.near > self.limit


CONTROLS_MIN: Final = 20
"""The fewest held-out patients with which an attack that fails says anything."""

_Z: Final = 1.96
FALSE_ALARMS: Final = 0.01
AUC_MATTERS, HITS_MATTER = 0.7, 0.1
"""A leak matters from this AUC, or from this share of found images. Any generator that has learned
something gives a little more than guessing does, and enough patients would prove even that."""


class Estimate(NamedTuple):
    """A measured value with its 95 % confidence interval."""

    value: float
    low: float
    high: float

    @classmethod
    def of_share(cls, hits: int, count: int) -> Estimate:
        """Returns the proportion `hits / count` with its Wilson interval."""
        share, widened = hits / count, count + _Z**2
        middle = (hits + _Z**2 / 2) / widened
        half = _Z * math.sqrt(count * share * (1 - share) + _Z**2 / 4) / widened
        return cls(share, max(0, middle - half), min(1, middle + half))


def thumbnails(images: ImagesU8) -> Tensor:
    """Converts uint8 images to floats in [-1, 1], downscaled to at most 32 pixels per side."""
    return torch.cat([*map(shrunk, in_parts(images))])


class Attack(NamedTuple):
    """The result of a membership inference attack, which tells training from held-out images."""

    auc: Estimate
    """The chance that a training image has the higher score; 0.5 is guessing."""
    hits: Estimate
    """The true-positive rate at a false-positive rate of `FALSE_ALARMS`."""
    controls: int
    chance: float = 0.0
    """The probability that blind guessing does as well, by an AUC or hits that matter."""

    @classmethod
    def of(cls, members_K: Tensor, controls_M: Tensor, sites: int = 1) -> Attack:
        """Measures how well an attack's scores separate training images from held-out ones.

        `members_K` holds the scores of training images, and `controls_M` those of held-out images,
        one for each patient. `chance` allows for the same attack at this number of `sites`.

        The AUC's interval follows Hanley and McNeil (1982).
        """
        members, controls = len(members_K), len(controls_M)
        if not members or not controls:
            return cls(Estimate(0.5, 0, 1), Estimate(0, 0, 1), controls, 1.0)
        (auc,) = recognition(
            members_K.contiguous(), torch.zeros(members, dtype=torch.int64), controls_M, 1
        )
        half = _Z * auc_deviation(auc, members, controls)
        rank = int(FALSE_ALARMS * controls) + 1
        hits = int((members_K > controls_M.sort(descending=True).values[rank - 1]).sum())
        interval = Estimate(auc, max(0, auc - half), min(1, auc + half))
        chance = 1.0
        if hits >= HITS_MATTER * members:
            chance = float(chance_of(members, rank, controls)[hits])
        if auc >= AUC_MATTERS:  # by Mann and Whitney's test
            deviation = auc_deviation(0.5, members, controls)
            chance = min(chance, math.erfc((auc - 0.5) / deviation / math.sqrt(2)) / 2)
        return cls(interval, Estimate.of_share(hits, members), controls, min(1, chance * sites))

    @property
    def succeeds(self) -> bool:
        """Whether the attack has found a leak that matters, and that chance does not explain."""
        return self.chance < FALSE_ALARM

    def outcome(self, planted: Attack | None) -> Literal["leak", "no leak found", "inconclusive"]:
        """Returns "leak" if this attack succeeds, and otherwise whether its failure means anything.

        `planted` is the same attack on a deliberately leaky control. The verdict is "no leak found"
        if that one succeeds with enough held-out patients, and "inconclusive" otherwise.
        """
        if self.succeeds:
            return "leak"
        if planted is None or not planted.succeeds or self.controls < CONTROLS_MIN:
            return "inconclusive"
        return "no leak found"


Attacks = tuple[Attack, Attack]
"""The result of an attack, and its result with a planted leak."""


# --------------------------------------------------------------------------------------------------
# Scores of membership that allow for how usual an image is.
#
# A usual image is near to the samples of any generator. Each score therefore compares with the
# other real images. It treats training and held-out images alike, so only a generator that has seen
# some of them can set those apart.

_RIDGE: Final = 0.1
"""What is added to each variance of a Gaussian, as a share of their mean."""

_NEIGHBORS: Final = 3


def by_nearest_sample(real_KF: Tensor, samples_MF: Tensor) -> Tensor:
    """Returns how much nearer each image is to a sample than to its nearest real images."""
    nearest = torch.cdist(real_KF, real_KF).sort().values[:, : 1 + _NEIGHBORS]
    return nearest.mean(1) / (torch.cdist(real_KF, samples_MF).amin(1) + 1e-9)


def by_gaussian(real_KF: Tensor, samples_MF: Tensor) -> Tensor:
    """Returns how much nearer each image is to the samples' Gaussian than to that of the others."""
    leverage_K = _leverage(real_KF, real_KF)
    left_out_K = leverage_K / (1 - leverage_K)  # by the formula of Sherman and Morrison
    return left_out_K / (_leverage(real_KF, samples_MF) + 1e-9)


def by_likelihood(
    real_KF: Tensor, labels_K: Tensor, samples_MF: Tensor, labels_M: Tensor
) -> Tensor:
    """Returns how much better each image fits the samples of its class than the other real ones.

    The classes of the real images share one covariance, since each has too few for its own.
    """
    offsets_KF, fits_K = torch.zeros_like(real_KF), torch.ones_like(real_KF[:, 0])
    for label in {*labels_K.tolist()}:
        is_own_K, own_MF = labels_K == label, samples_MF[labels_M == label]
        own_KF = real_KF[is_own_K]
        # This factor leaves each image out of its class's mean.
        offsets_KF[is_own_K] = (own_KF - own_KF.mean(0)) * len(own_KF) / max(1, len(own_KF) - 1)
        if len(own_MF):
            fits_K[is_own_K] = len(own_MF) * _leverage(own_KF, own_MF)
    leverage_K = _leverage(offsets_KF, offsets_KF)
    return leverage_K / (1 - leverage_K) / (fits_K + 1e-9)


def _leverage(asked_KF: Tensor, fitted_MF: Tensor) -> Tensor:
    """Returns the squared Mahalanobis distances from the Gaussian of `fitted_MF`, divided by M."""
    center_F = fitted_MF.mean(0)
    scatter = (fitted_MF - center_F).T @ (fitted_MF - center_F)
    scatter.diagonal().add_(_RIDGE * scatter.diagonal().mean() + 1e-9)
    offsets_FK = (asked_KF - center_F).T
    solved_FK: Tensor = torch.linalg.solve(scatter, offsets_FK)
    return (solved_FK * offsets_FK).sum(0)


# --------------------------------------------------------------------------------------------------
# Works out which leaks an audit could have missed, and how many more patients would show them.

LEAK_MAX: Final = 0.05
"""An audit passes a generator only if it would notice this share of copies, however altered."""

AUC_WANTED: Final = 0.75
"""The AUC for which an audit says how many patients it would take."""

_POWER: Final = 0.8
"""The probability with which an attack must succeed, for its AUC to count as visible."""

_MORE: Final = range(10, 1000, 10)
"""The numbers of further patients that are considered."""


def auc_deviation(auc: float, members: int, controls: int) -> float:
    """Returns the standard error of a measured AUC (Hanley and McNeil 1982)."""
    spread = auc * (1 - auc) + (members - 1) * (auc / (2 - auc) - auc**2)
    spread += (controls - 1) * (2 * auc**2 / (1 + auc) - auc**2)
    return math.sqrt(max(0, spread) / (members * controls))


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
