"""Precision and recall of generated images: how many look real, how much of the real is covered.

A set of feature vectors stands for all images of its kind by its manifold: the union of balls,
one around each vector, that reach to its k-th nearest neighbor in the set.

Shape letters: K and M vectors, F features.
"""

from dataclasses import dataclass

import torch
from torch import Tensor

NEIGHBORS = 3
"""k, as chosen by Kynkaanniemi et al. for a fair trade-off between recall and precision."""

ROWS_AT_ONCE = 1000
"""Rows of a distance matrix computed at a time: 40 MB with 5,000 columns."""

ROUNDING = 1e-10
"""The tolerance of squared distances, relative to the largest squared norm. It ensures that a ball
of radius 0 (equal vectors, after mode collapse) contains its own center."""


@dataclass(frozen=True, eq=False)
class Manifold:
    """Estimates a distribution's support as the union of k-nearest-neighbor balls around
    vectors."""

    centers_MF: Tensor
    """The vectors, in float64."""
    squared_radii_M: Tensor
    """Each vector's squared distance to its k-th nearest neighbor, plus a rounding tolerance."""

    @classmethod
    def of(cls, vectors_MF: Tensor) -> Manifold:
        """Builds a ball around each vector that reaches its `NEIGHBORS`-th nearest neighbor.

        If there are too few vectors for that, each ball reaches the farthest one.
        """
        vectors_MF = vectors_MF.double()
        squares_M = vectors_MF.square().sum(1)
        radii = [
            # The nearest of all is the vector itself.
            _less_own_square(part, vectors_MF, squares_M)
            .topk(min(NEIGHBORS + 1, len(vectors_MF)), largest=False, sorted=False)
            .values.amax(1)
            for part in torch.split(vectors_MF, ROWS_AT_ONCE)
        ]
        squared_radii_M = (torch.cat(radii) + squares_M).clamp(min=0.0)
        return cls(vectors_MF, squared_radii_M + ROUNDING * squares_M.max())

    def share_within(self, vectors_KF: Tensor) -> float:
        """Returns the fraction of `vectors_KF` that lie inside the estimated support."""
        squares_M = self.centers_MF.square().sum(1)
        # Within the ball of `m`: |v - m|^2 - r_m^2 <= 0. The least of these over `m` decides.
        return sum(
            int((self._excess(part, squares_M) <= 0).sum())
            for part in torch.split(vectors_KF.double(), ROWS_AT_ONCE)
        ) / len(vectors_KF)

    def _excess(self, vectors_KF: Tensor, squares_M: Tensor) -> Tensor:
        least_K = _less_own_square(
            vectors_KF, self.centers_MF, squares_M - self.squared_radii_M
        ).amin(1)
        return least_K + vectors_KF.square().sum(1)


def precision_recall(real: Manifold, generated_KF: Tensor) -> tuple[float, float]:
    """Returns the precision and recall of generated images, measured in feature space.

    Precision is the fraction of generated images within the real images' estimated support
    (manifold), and recall is the fraction of real images within that of the generated ones.

    Args:
        real: the manifold of the real images' features.
        generated_KF: the features of equally many generated images, since larger sets have smaller
            balls.
    Returns:
        Precision and recall in [0, 1].
    Source: Kynkaanniemi et al. 2019, section 3, equations 1 and 2; unlike the paper, we use the
    features of the run's scorer instead of VGG-16.
    """
    recall = Manifold.of(generated_KF).share_within(real.centers_MF)
    return real.share_within(generated_KF), recall


def _less_own_square(vectors_KF: Tensor, others_MF: Tensor, squares_M: Tensor) -> Tensor:
    """Returns `squares_M - 2 v·m` for every row `v` of `vectors_KF` and `m` of `others_MF`.

    If `squares_M` holds `‖m‖²`, this is the squared distance `‖v - m‖²` minus `‖v‖²`.
    """
    return torch.addmm(squares_M, vectors_KF, others_MF.mT, alpha=-2.0)
