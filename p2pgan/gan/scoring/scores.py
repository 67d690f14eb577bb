"""Computes the mode score (MS) and FID of generated images from a scorer's outputs.

Both depend on the number of samples and on the scorer, so values are comparable only if both are
the same. Scoring draws no random images: the caller generates them from its own stream.

Shape letters: N nodes, K samples of one node, C classes (or channels, before height and width),
F features.
"""

from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.scorers import Uncertainty
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.seeds import NoiseSource

# --------------------------------------------------------------------------------------------------
# FID against real statistics that carry differential-privacy noise.
#
# Noise adds positive and negative eigenvalues to a covariance. They cancel in its trace, but only
# the positive ones count in FID's matrix root, so generated images look better than they are. We
# estimate this bias by adding noise of the same kind to a denoised covariance.
#
# Shape letter: F features.

DRAWS: Final = 12
"""The number of noise draws that estimate the bias. Their error is far below the noise's own."""


class Noise(NamedTuple):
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
    real: tuple[Tensor, Tensor], noise: Noise, generated: tuple[Tensor, Tensor]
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


# --------------------------------------------------------------------------------------------------
# MS and FID.

_BATCH = 100
"""The number of images per pass through the scorer, so that activations stay in the cache."""


@dataclass(frozen=True, eq=False)
class Reference:
    """The feature statistics of real images, which FID compares generated images with."""

    mean_F: Tensor
    """Mean of the features, float64."""
    covariance_FF: Tensor
    """The unbiased covariance of the features, float64."""
    samples: int
    noise: Noise | None = None
    """The privacy noise in the mean and the covariance, or `None` if they are exact."""

    @classmethod
    def of(cls, features_KF: Tensor) -> "Reference":
        """Computes the statistics from the features of at least 2 real images."""
        _check_samples(len(features_KF))
        return cls(*_statistics(features_KF), samples=len(features_KF))

    def distance(self, features_KF: Tensor) -> float:
        """Returns the FID of some images' features, corrected for any privacy noise."""
        own, other = (self.mean_F, self.covariance_FF), _statistics(features_KF)
        if self.noise is None:
            return frechet_distance(*own, *other)
        return distance_to_noisy(own, self.noise, other)


@dataclass(frozen=True)
class Scores:
    """The FID and mode score of one generator, with any further metrics."""

    fid: float
    """Frechet distance to the real data's features; 0 at best, no upper bound."""
    ms: float
    """The mode score, from 1 (one class, or an unsure scorer) to the number of classes."""
    samples: int
    """The number of generated images that were scored."""
    fid_all: float | None = None
    """The FID against the real data of all nodes, if their statistics were shared."""
    metrics: dict[str, float] | None = None
    """The metrics returned by the `evaluate` of a user's task."""
    uncertainty: Uncertainty | None = None
    """How far chance may have moved the FID; `None` for a loss."""
    initial_fid: float | None = None
    """The FID of the generator that the run began with, in the scores that a run logs."""


def reference(scorer: Scorer, images_KCHW: Tensor, *, batch: int = _BATCH) -> Reference:
    """Computes the feature mean and covariance of real images in [-1, 1], for use in FID.

    Raises:
        ConfigError: for fewer than 2 images, or images of another shape than the scorer's.
    """
    _check_samples(len(images_KCHW))
    return Reference.of(activations(scorer, images_KCHW, batch)[1])


def score(
    scorer: Scorer, real: Reference, images_KCHW: Tensor, everybody: Reference | None = None
) -> Scores:
    """Returns the mode score and the FID of generated images in [-1, 1].

    `real` holds the real images' feature statistics. If `everybody`, the statistics pooled over all
    nodes, is given, a second FID is computed against it.

    Raises:
        ConfigError: for fewer than 2 images, or images of another shape than the scorer's.
    """
    _check_samples(len(images_KCHW))
    probabilities, features = activations(scorer, images_KCHW)
    (scores,) = scores_of(real, probabilities[None], features[None])
    return scores if everybody is None else replace(scores, fid_all=everybody.distance(features))


def scores_of(real: Reference, probabilities_NKC: Tensor, features_NKF: Tensor) -> list[Scores]:
    """Returns each node's mode score and FID, from its images' class probabilities and features."""
    samples = probabilities_NKC.shape[1]
    _check_samples(samples)
    ms_N = mode_scores(probabilities_NKC)
    mean_NF, covariance_NFF = _statistics(features_NKF)
    fid_N = frechet_distances(mean_NF, covariance_NFF, real.mean_F, real.covariance_FF)
    return [
        Scores(fid=fid, ms=ms, samples=samples)
        for fid, ms in zip(fid_N.tolist(), ms_N.tolist(), strict=True)
    ]


def mode_score(probabilities_KC: Tensor) -> float:
    """Returns the mode score of one set of samples; see `mode_scores`."""
    return float(mode_scores(probabilities_KC))


def mode_scores(probabilities: Tensor) -> Tensor:
    """Returns the mode score `exp(E_x KL(p(y|x) || p(y)))` of each set of samples.

    It is high if each sample has one clear class and the set covers all classes. `p(y)` is the mean
    over the samples, and `0 log 0` is 0.

    Args:
        probabilities: `p(y|x)`, shape `[..., K, C]`, each row summing to 1.
    Returns:
        One score per set, float64, shape `[...]`, in `1 ... C`.
    Source: Salimans et al. 2016, the Inception score, but with a classifier trained on the same
    data set, as
    in chapters 4 and 5 of the thesis.
    """
    conditional = probabilities.double()
    marginal = conditional.mean(dim=-2)
    # E KL(p(y|x) || p(y)) = H(y) - H(y|x), which needs no quotient of tiny numbers.
    divergence = _entropy(marginal) - _entropy(conditional).mean(dim=-1)
    return torch.exp(divergence.clamp(min=0.0))


def frechet_distance(mean_a: Tensor, cov_a: Tensor, mean_b: Tensor, cov_b: Tensor) -> float:
    """Returns the FID of one pair of Gaussians; see `frechet_distances`."""
    return float(frechet_distances(mean_a, cov_a, mean_b, cov_b))


def frechet_distances(mean_a: Tensor, cov_a: Tensor, mean_b: Tensor, cov_b: Tensor) -> Tensor:
    """Returns the Fréchet distance (FID) for each pair of Gaussians.

    For means `m` and covariances A and B it is `|m_a - m_b|^2 + tr(A + B - 2 (A B)^(1/2))`.

    `A B` is similar to the symmetric `B^(1/2) A B^(1/2)`, so the trace of its root is the sum of
    the roots of that matrix's eigenvalues: no complex numbers, and singular covariances (fewer
    samples than features) are no special case.

    Args:
        mean_a, mean_b: means, shape `[..., F]`, broadcast against each other.
        cov_a, cov_b: covariances, symmetric, positive semidefinite, shape `[..., F, F]`.
    Returns:
        Distances, float64, shape `[...]`; negative rounding errors are clamped to 0.
    Source: Heusel et al. 2017, section 3.
    """
    a, b = cov_a.double(), cov_b.double()
    values, vectors = torch.linalg.eigh(b)
    root_b = (vectors * values.clamp(min=0.0).sqrt().unsqueeze(-2)) @ vectors.mT
    product = root_b @ a @ root_b
    roots = torch.linalg.eigvalsh((product + product.mT) / 2).clamp(min=0.0).sqrt()
    traces = _trace(a) + _trace(b) - 2 * roots.sum(dim=-1)
    apart = (mean_a.double() - mean_b.double()).square().sum(dim=-1)
    distances: Tensor = apart + traces
    return distances.clamp(min=0.0)


def activations(scorer: Scorer, images_KCHW: Tensor, batch: int = _BATCH) -> tuple[Tensor, Tensor]:
    """Returns the images' probabilities `(K, C)` and features `(K, F)`, float64 on the CPU."""
    outputs = [scorer(part) for part in torch.split(images_KCHW, batch)]
    probabilities, features = zip(*outputs, strict=True)
    return torch.cat(probabilities).cpu().double(), torch.cat(features).cpu().double()


def _statistics(features: Tensor) -> tuple[Tensor, Tensor]:
    """Returns the mean and unbiased covariance over the K samples of `[..., K, F]`."""
    mean = features.mean(dim=-2)
    centered = features - mean.unsqueeze(-2)
    return mean, centered.mT @ centered / (features.shape[-2] - 1)


def _entropy(probabilities: Tensor) -> Tensor:
    return -torch.xlogy(probabilities, probabilities).sum(dim=-1)


def _trace(matrices: Tensor) -> Tensor:
    return matrices.diagonal(dim1=-2, dim2=-1).sum(dim=-1)


def _check_samples(samples: int) -> None:
    if samples < 2:
        raise ConfigError(
            expected="at least 2 images to score", got=f"`{samples}`", at="score.samples"
        )
