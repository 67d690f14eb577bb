"""Judges whether samples copy training images, at a known rate of false alarms.

`search.py` gives each image a ratio, which is near 0 for a copy. Real images of patients that the
search does not contain show which ratios occur by chance.

Shape letters: K query images, M training images, F features, J patients, N real images that are no
copies.
"""

import math
from dataclasses import dataclass
from typing import Final

import torch
from torch import Tensor

from p2pgan.gan.scoring.quality import Copies
from p2pgan.gan.scoring.search import nearest_patients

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
class FoundCopies(Copies):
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
    ) -> "FoundCopies":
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
