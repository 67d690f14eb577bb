"""Divides a site's images into narrow clusters."""

from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

AT_ONCE: Final = 100
"""The number of full-size images that are converted to floats at a time."""

_CLUSTER_NARROW: Final = 24
"""The target number of images per cluster in the `parts-` models."""


CLUSTER_USUAL, CLUSTER_MIN = 100, 16
"""The target and the minimum number of images per cluster. A smaller cluster would leak them."""


class Clustering(NamedTuple):
    """How images are clustered, so that no cluster describes fewer than `least` patients."""

    patients: np.ndarray | None = None
    """The patient of each image; `None` if every image counts as one."""
    least: int = 1
    divide: Callable[[Tensor, int], list[Tensor]] | None = None
    """Divides rows into at most so many clusters; `None` stands for k-means."""

    def merged(self, clusters: list[Tensor], x_MD: Tensor, indices: np.ndarray) -> list[Tensor]:
        """Merges each cluster that has too few patients into the nearest other one.

        The clusters consist of the rows of `x_MD`, which are those of the images at `indices`.
        """

        def count(own_MD: Tensor) -> int:
            if self.patients is None or self.least == 1:
                return len(own_MD)
            rows = torch.cdist(own_MD, x_MD).argmin(1).numpy()
            return len(np.unique(self.patients[indices[rows]]))

        clusters, counts = [*clusters], [*map(count, clusters)]
        while len(clusters) > 1 and min(counts) < self.least:
            small_MD = clusters.pop(place := counts.index(min(counts)))
            del counts[place]
            gaps = [float(small_MD.mean(0).dist(one.mean(0))) for one in clusters]
            nearest = gaps.index(min(gaps))
            clusters[nearest] = torch.cat([clusters[nearest], small_MD])
            counts[nearest] = count(clusters[nearest])
        return clusters


def narrow_clusters(x_MD: Tensor, most: int) -> list[Tensor]:
    """Halves clusters until there are `most`, or one for every `_CLUSTER_NARROW` rows of `x_MD`.

    The cluster whose halves lower the squared error most is halved first. A small site thus gets a
    cluster for each kind of its images, where one cluster would blend them.
    """
    halvings = [_halving(x_MD)]
    while len(halvings) < min(most, len(x_MD) // _CLUSTER_NARROW):
        halvings.sort(key=lambda halving: halving.gain)
        if not halvings[-1].gain:
            break
        halvings += map(_halving, halvings.pop().halves)
    return [halving.whole_MD for halving in halvings]


class _Halving(NamedTuple):
    whole_MD: Tensor
    halves: tuple[Tensor, ...] = ()
    gain: float = 0.0
    """How much the squared error of the halves is below that of the whole."""


def _halving(x_MD: Tensor) -> _Halving:
    """Runs 2-means on the rows of `x_MD`, such that each half keeps `CLUSTER_MIN` rows."""
    count, offsets_MD = len(x_MD), x_MD - x_MD.mean(0)
    if count < 2 * CLUSTER_MIN:
        return _Halving(x_MD)
    direction_D = torch.linalg.svd(offsets_MD, full_matrices=False).Vh[0]
    # The sign is arbitrary, but the order of the halves must not depend on the seed.
    direction_D = direction_D if direction_D.sum() > 0 else -direction_D
    cuts = torch.arange(CLUSTER_MIN, count - CLUSTER_MIN + 1)
    for _ in range(4):
        along_M, order_M = (offsets_MD @ direction_D).sort(stable=True)
        gains = along_M.cumsum(0)[cuts - 1] ** 2 * count / (cuts * (count - cuts))
        lower, upper = x_MD[order_M].tensor_split([int(cuts[gains.argmax()])])
        direction_D = functional.normalize(upper.mean(0) - lower.mean(0), dim=0)
    return _Halving(x_MD, (lower, upper), float(gains.max()))
