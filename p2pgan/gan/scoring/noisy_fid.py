"""FID against real statistics that carry differential-privacy noise.

Noise adds positive and negative eigenvalues to a covariance. They cancel in its trace, but only
the positive ones count in FID's matrix root, so generated images look better than they are. We
estimate this bias by adding noise of the same kind to a denoised covariance.

Shape letter: F features.
"""

from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.seeds import NoiseSource

DRAWS: Final = 12
"""The number of noise draws that estimate the bias. Their error is far below the noise's own."""


class NoiseScales(NamedTuple):
    """The standard deviations of the differential-privacy noise in FID's mean and covariance."""

    mean: float
    """The standard deviation in every value of the mean."""
    covariance: float
    """The standard deviation on the covariance's diagonal. Elsewhere it is smaller by `√2`."""


def symmetric(features: int, rng: NoiseSource) -> Tensor:
    """Draws symmetric Gaussian noise `(F, F)` with variance 1 on the diagonal and 1/2 off it."""
    above_FF = torch.from_numpy(rng.standard_normal((features, features))).triu(1) / 2**0.5
    return above_FF + above_FF.mT + torch.diag(torch.from_numpy(rng.standard_normal(features)))


def distance_to_noisy(
    real: tuple[Tensor, Tensor], noise: NoiseScales, generated: tuple[Tensor, Tensor]
) -> float:
    """Returns the FID of two (mean, covariance) pairs, corrected for the noise in `real`."""
    (mean_F, noisy_FF), (other_F, covariance_FF) = real, generated
    values, vectors = torch.linalg.eigh(covariance_FF)
    root_FF = (vectors * values.clamp(min=0).sqrt()) @ vectors.mT
    rng, features = np.random.default_rng(0), len(mean_F)
    likely_FF = _without(noisy_FF, noise.covariance)
    drawn = [
        _root_trace(likely_FF + noise.covariance * symmetric(features, rng), root_FF)
        for _ in range(DRAWS)
    ]
    effect = sum(drawn) / DRAWS - _root_trace(likely_FF, root_FF)
    apart = float((mean_F - other_F).square().sum()) - features * noise.mean**2
    traces = float(noisy_FF.trace() + covariance_FF.trace())
    return max(0.0, apart + traces - 2 * (_root_trace(noisy_FF, root_FF) - effect))


def _without(noisy_FF: Tensor, deviation: float) -> Tensor:
    """Denoises a covariance by replacing the eigenvalues at noise level with their mean."""
    values_F, vectors = torch.linalg.eigh(noisy_FF)
    is_noise_F = values_F <= deviation * (2 * len(values_F)) ** 0.5
    if is_noise_F.any():
        rest = values_F[is_noise_F].sum().clamp(min=0) / is_noise_F.sum()
        values_F = torch.where(is_noise_F, rest, values_F)
    likely_FF: Tensor = (vectors * values_F) @ vectors.mT
    return likely_FF


def _root_trace(covariance_FF: Tensor, root_FF: Tensor) -> float:
    """Returns `tr((R C R)^(1/2))`, the cross term of FID.

    C is one covariance (`covariance_FF`), and R is the square root of the other (`root_FF`).
    """
    product_FF = root_FF @ covariance_FF @ root_FF
    values_F = torch.linalg.eigvalsh((product_FF + product_FF.mT) / 2)
    return float(values_F.clamp(min=0).sqrt().sum())
