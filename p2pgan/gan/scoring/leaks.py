"""Measures what a generator leaks: copies of training images, and membership in the training set.

`search.py` gives each image a ratio, which is near 0 for a copy. Real images of patients that the
search does not contain show which ratios occur by chance.

Shape letters: K query images, M images that are searched, F features, J patients, N real images
that are no copies.
"""

import math
from dataclasses import dataclass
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


def auc_deviation(auc: float, members: int, controls: int) -> float:
    """Returns the standard error of a measured AUC (Hanley and McNeil 1982)."""
    spread = auc * (1 - auc) + (members - 1) * (auc / (2 - auc) - auc**2)
    spread += (controls - 1) * (2 * auc**2 / (1 + auc) - auc**2)
    return math.sqrt(max(0, spread) / (members * controls))
