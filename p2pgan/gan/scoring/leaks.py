"""Measures what a generator leaks: copies of training images, and membership in the training set.

Shape letters: K query images, M images that are searched, V flips and shifts, D pixels.
"""

import math
from typing import Final, Literal, NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.scoring._copies import FALSE_ALARM, chance_of
from p2pgan.gan.scoring._power import auc_deviation
from p2pgan.gan.scoring._search import in_parts, shrunk
from p2pgan.gan.scoring.merit import recognition
from p2pgan.pixels import ImagesU8

CONTROLS_MIN: Final = 20
"""The fewest held-out patients with which an attack that fails says anything."""

_Z: Final = 1.96
FALSE_ALARMS: Final = 0.01
_AUC_MIN: Final = 0.52
"""An AUC up to this is no leak, since two sets of real images may differ that much."""


class Estimate(NamedTuple):
    """A measured value with its 95 % confidence interval."""

    value: float
    low: float
    high: float

    @classmethod
    def of_share(cls, hits: int, count: int) -> "Estimate":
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
    """The probability that blind guessing does as well by the AUC, or by the hits."""

    @classmethod
    def of(cls, members_K: Tensor, controls_M: Tensor, sites: int = 1) -> "Attack":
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
        chance = float(chance_of(members, rank, controls)[hits])
        if interval.low > _AUC_MIN:  # by Mann and Whitney's test
            deviation = auc_deviation(0.5, members, controls)
            chance = min(chance, math.erfc((auc - 0.5) / deviation / math.sqrt(2)) / 2)
        return cls(interval, Estimate.of_share(hits, members), controls, min(1, chance * sites))

    @property
    def succeeds(self) -> bool:
        """Whether the attack identifies training images significantly better than chance."""
        return self.chance < FALSE_ALARM

    def outcome(self, planted: "Attack | None") -> Literal["leak", "no leak found", "inconclusive"]:
        """Returns "leak" if this attack succeeds, and otherwise whether its failure means anything.

        `planted` is the same attack on a deliberately leaky control. The verdict is "no leak found"
        if that one succeeds with enough held-out patients, and "inconclusive" otherwise.
        """
        if self.succeeds:
            return "leak"
        if planted is None or not planted.succeeds or self.controls < CONTROLS_MIN:
            return "inconclusive"
        return "no leak found"
