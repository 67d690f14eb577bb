"""FID to real data whose statistics have noise that privacy has asked for.

Noise in a covariance adds positive and negative eigenvalues. In its trace they cancel; in the
root that FID takes, only the positive ones count, so that generated images look better than
they are. How much that is follows from noise of the same kind, put on what is left of the
covariance without it.

Shape letter: F features.
"""

from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

DRAWS: Final = 12
"""Draws that estimate the noise's effect; their error is far below that of the actual draw."""


class Noise(NamedTuple):
    """Standard deviations of what was added."""

    mean: float
    """In every value."""
    covariance: float
    """On the diagonal; elsewhere it is less by `√2`."""


def symmetric(features: int, rng: np.random.Generator) -> Tensor:
    """Normal noise `(F, F)` of variance 1 on the diagonal and 1/2 beside it."""
    above_FF = torch.from_numpy(rng.normal(size=(features, features))).triu(1) / 2**0.5
    return above_FF + above_FF.mT + torch.diag(torch.from_numpy(rng.normal(size=features)))


def distance_to_noisy(
    real: tuple[Tensor, Tensor], noise: Noise, generated: tuple[Tensor, Tensor]
) -> float:
    """FID between two means and covariances, less the expected effect of the noise in `real`."""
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
    """A likely covariance: eigenvalues that noise alone could have are made equal, and what there
    is of the trace beside the others is theirs."""
    values_F, vectors = torch.linalg.eigh(noisy_FF)
    is_noise_F = values_F <= deviation * (2 * len(values_F)) ** 0.5
    if is_noise_F.any():
        rest = values_F[is_noise_F].sum().clamp(min=0) / is_noise_F.sum()
        values_F = torch.where(is_noise_F, rest, values_F)
    likely_FF: Tensor = (vectors * values_F) @ vectors.mT
    return likely_FF


def _root_trace(covariance_FF: Tensor, root_FF: Tensor) -> float:
    """`tr((R C R)^(1/2))`."""
    product_FF = root_FF @ covariance_FF @ root_FF
    values_F = torch.linalg.eigvalsh((product_FF + product_FF.mT) / 2)
    return float(values_F.clamp(min=0).sqrt().sum())
