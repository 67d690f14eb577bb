"""Measures what a generator leaks: copies of training images, and membership in the training set.

Shape letters: K query images, M images that are searched, J candidates.
"""

import itertools
import math
from typing import Final, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.scoring.merit import recognition
from p2pgan.pixels import ImagesU8, to_float

_SIDE, _SHIFT, _CANDIDATES = 32, 3, 4
"""The largest side at which images are compared, the largest shift in pixels, and the number of
candidates per search."""

_Z: Final = 1.96
FALSE_ALARMS: Final = 0.01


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
    """Converts uint8 images to floats in [-1, 1], downscaled to at most `_SIDE` pixels per side."""
    size = [min(side, _SIDE) for side in images.shape[2:]]
    parts = np.split(images, range(500, len(images), 500))
    pooled = (
        functional.adaptive_avg_pool2d(torch.from_numpy(to_float(p)), (size[0], size[1]))
        for p in parts
    )
    return torch.cat([*pooled])


def pixel_distances(images_KCHW: Tensor, among_MCHW: Tensor) -> tuple[Tensor, Tensor]:
    """Finds the nearest image in `among_MCHW` for each of `images_KCHW`, allowing flips and shifts.

    Returns the Euclidean distances and the indices. The search is approximate: low-resolution
    versions select a few candidates, which are then compared at every small shift.
    """
    height, width = images_KCHW.shape[2:]
    shift = min(_SHIFT, min(height, width) // 8)
    blurred_MD = functional.adaptive_avg_pool2d(among_MCHW, 8).flatten(1)
    offsets = [*itertools.product(range(2 * shift + 1), repeat=2)]
    distances, places = [], []
    for part in torch.split(images_KCHW, 100):
        exact, chosen = [], []
        for flipped in (part, part.flip(3), part.flip(2), part.flip(2, 3)):
            padded = functional.pad(flipped, [shift] * 4, mode="replicate")
            moved = torch.stack([padded[..., y : y + height, x : x + width] for y, x in offsets], 1)
            corners = moved[
                :,
                sorted(
                    {
                        0,
                        shift,
                        2 * shift,
                        len(offsets) // 2,
                        len(offsets) - 1 - 2 * shift,
                        len(offsets) - 1 - shift,
                        len(offsets) - 1,
                    }
                ),
            ]
            rough = torch.cdist(
                functional.adaptive_avg_pool2d(corners.flatten(0, 1), 8).flatten(1), blurred_MD
            )
            near_KJ = rough.topk(min(_CANDIDATES, len(blurred_MD)), largest=False).indices.view(
                len(part), -1
            )
            exact.append(torch.cdist(moved.flatten(2), among_MCHW[near_KJ].flatten(2)).amin(1))
            chosen.append(near_KJ)
        least_K, best_K = torch.cat(exact, 1).min(1)
        distances.append(least_K)
        places.append(torch.cat(chosen, 1).gather(1, best_K[:, None])[:, 0])
    return torch.cat(distances).double(), torch.cat(places)


class Attack(NamedTuple):
    """The result of a membership inference attack, which tells training from held-out images."""

    auc: Estimate
    """The chance that a training image has the higher score; 0.5 is guessing."""
    hits: Estimate
    """The true-positive rate at a false-positive rate of `FALSE_ALARMS`."""
    controls: int

    @classmethod
    def of(cls, members_K: Tensor, controls_M: Tensor) -> "Attack":
        """Measures how well an attack's scores separate training images from held-out ones.

        `members_K` holds the scores of training images, and `controls_M` those of held-out images.

        The AUC's interval follows Hanley and McNeil (1982).
        """
        members, controls = len(members_K), len(controls_M)
        (auc,) = recognition(
            members_K.contiguous(), torch.zeros(members, dtype=torch.int64), controls_M, 1
        )
        spread = auc * (1 - auc) + (members - 1) * (auc / (2 - auc) - auc**2)
        spread += (controls - 1) * (2 * auc**2 / (1 + auc) - auc**2)
        half = _Z * math.sqrt(max(0, spread) / (members * controls))
        threshold = controls_M.sort(descending=True).values[int(FALSE_ALARMS * controls)]
        hits = Estimate.of_share(int((members_K > threshold).sum()), members)
        return cls(Estimate(auc, max(0, auc - half), min(1, auc + half)), hits, controls)

    @property
    def succeeds(self) -> bool:
        """Whether the attack identifies training images significantly better than chance.

        The thresholds leave a margin, since several attacks are tried and held-out images may be
        few.
        """
        alarms = Estimate.of_share(int(FALSE_ALARMS * self.controls), self.controls)
        return self.auc.low > 0.52 or self.hits.low > alarms.high

    def outcome(self, planted: "Attack | None") -> Literal["leak", "no leak found", "inconclusive"]:
        """Returns "leak" if this attack succeeds, and otherwise whether its failure means anything.

        `planted` is the same attack on a deliberately leaky control. The verdict is "no leak found"
        if that one succeeds, and "inconclusive" otherwise.
        """
        if self.succeeds:
            return "leak"
        return "no leak found" if planted is not None and planted.succeeds else "inconclusive"
