"""Computes the mode score (MS) and the FID of generated images, and the FID's margins.

Both depend on the number of samples and on the scorer, so values are comparable only if both are
the same. Scoring draws no random images: the caller generates them from its own stream.

To first order, an FID changes by the mean *influence* of the images that are drawn, so its variance
is that of a mean (the delta method). This costs one small SVD, and no further images.

Shape letters: N nodes, K samples of one node, C classes (or channels, before height and width),
F features, M test images, R singular values.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from statistics import fmean
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.scorers import PATIENTS_MIN, TESTS_MIN, Uncertainty
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring.noisy_fid import NoiseScales, distance_to_noisy
from p2pgan.gan.scoring.scorer import Scorer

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
    noise: NoiseScales | None = None
    """The privacy noise in the mean and the covariance, or `None` if they are exact."""

    @classmethod
    def of(cls, features_KF: Tensor) -> Reference:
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


_BLOCKS: Final = 10
"""The parts into which samples are cut. Even latents are not independent, but such parts nearly
are, so their spread gives the variance."""

_Z: Final = 1.96

_T: Final = (12.71, 4.30, 3.18, 2.78)
"""Student's 97.5 % quantiles for 1 to 4 degrees of freedom."""


class Origins(NamedTuple):
    """What is known of the test images besides their pixels, in their order."""

    labels_M: np.ndarray
    patients_M: np.ndarray
    """Images of one patient are alike, and count as one draw."""
    share: float
    """Their share of all test images, from which they were chosen with fixed class shares."""


class _Factors(NamedTuple):
    """Features as `mean + √(K - 1) Q R`, where `RᵀR` is their covariance."""

    mean_F: Tensor
    centered_KF: Tensor
    q_KR: Tensor
    r_RF: Tensor

    @classmethod
    def of(cls, features_KF: Tensor) -> _Factors:
        mean_F = features_KF.mean(0)
        centered_KF = features_KF - mean_F
        q_KR, r_RF = torch.linalg.qr(centered_KF / math.sqrt(len(features_KF) - 1))
        return cls(mean_F, centered_KF, q_KR, r_RF)

    def influences(self, other_F: Tensor, vectors_RR: Tensor, values_R: Tensor) -> Tensor:
        """Returns the derivative of the FID by each image's weight, up to a constant.

        FID's cross term is the sum of the singular values of `R R'ᵀ`, with `R'` of the other set.
        `vectors_RR` are this set's singular vectors, and `other_F` is the other set's mean. No
        matrix is inverted, so fewer images than features are no special case.
        """
        crossed_K = (len(self.q_KR) - 1) * (self.q_KR @ vectors_RR).square() @ values_R
        of_mean_K = 2 * self.centered_KF @ (self.mean_F - other_F)
        return of_mean_K + self.centered_KF.square().sum(1) - crossed_K


@dataclass(frozen=True, eq=False, kw_only=True)
class KnownReference(Reference):
    """The statistics of test images whose single features are at hand."""

    features_MF: Tensor
    origins: Origins

    @classmethod
    def with_origins(cls, features_MF: Tensor, origins: Origins) -> KnownReference:
        plain = Reference.of(features_MF)
        moments = plain.mean_F, plain.covariance_FF, plain.samples
        return cls(*moments, features_MF=features_MF, origins=origins)

    @cached_property
    def factors(self) -> _Factors:
        return _Factors.of(self.features_MF)

    @cached_property
    def _groups(self) -> list[np.ndarray]:
        """The images' classes and their patients, each numbered from 0 without gaps."""
        return [np.unique(one, return_inverse=True)[1] for one in self.origins[:2]]

    def margin(self, influences_M: Tensor) -> float | None:
        """Returns the margin of a mean over these test images; `None` if the run has too few."""
        labels_M, patients_M = self._groups
        patients = int(patients_M.max()) + 1
        is_few = round(self.samples / self.origins.share) < TESTS_MIN
        if is_few or patients < min(PATIENTS_MIN, self.samples):
            return None
        values_M = (influences_M - influences_M.mean()).numpy()
        # The class shares are those of all test images, so they vary only as much as theirs.
        of_class_M = (np.bincount(labels_M, values_M) / np.bincount(labels_M))[labels_M]
        values_M = values_M - (1 - math.sqrt(self.origins.share)) * of_class_M
        variance = patients * np.bincount(patients_M, values_M).var(ddof=1) / self.samples**2
        return _quantile(patients - 1) * math.sqrt(variance)


def mean_scores(
    real: Reference, draws: Sequence[tuple[Tensor, Tensor]], shared: Reference | None, classes: int
) -> Scores:
    """Returns the mean scores of some equally large sets of samples, with their uncertainty.

    Args:
        draws: the class probabilities and the features of each set.
        shared: the pooled statistics of all nodes' test images, for a second FID.
        classes: the number of classes that the samples were asked for in turn, or 0.
    """
    features = [features_KF for _, features_KF in draws]
    fid, of_samples, of_tests = _estimate(real, features, classes)
    return Scores(
        fid=fid,
        ms=fmean(mode_score(classes_KC) for classes_KC, _ in draws),
        samples=len(features[0]),
        fid_all=None if shared is None else fmean(map(shared.distance, features)),
        uncertainty=Uncertainty(
            draws=len(draws),
            margin=joined(of_samples, of_tests),
            of_samples=of_samples,
            of_tests=of_tests,
            margin_all=None if shared is None else joined(*margins(shared, features, classes)),
        ),
    )


def joined(of_samples: float, of_tests: float | None) -> float | None:
    """Returns the margin from both sources, which are independent."""
    return None if of_tests is None else math.hypot(of_samples, of_tests)


def margins(real: Reference, draws: Sequence[Tensor], classes: int) -> tuple[float, float | None]:
    """Returns the margins of the mean FID of `draws`, from the samples and from the test images.

    Pooled statistics show no single images, so their features are taken to be Gaussian. The noise
    of differential privacy is not counted.
    """
    return _estimate(real, draws, classes)[1:]


def _estimate(
    real: Reference, draws: Sequence[Tensor], classes: int
) -> tuple[float, float, float | None]:
    """Returns the mean FID and its two `margins`, which all follow from one SVD for each draw."""
    root_RF = real.factors.r_RF if isinstance(real, KnownReference) else _root(real.covariance_FF)
    fids, blocks, of_tests = [], [], []
    for features_KF in draws:
        own = _Factors.of(features_KF)
        left, values_R, right = torch.linalg.svd(own.r_RF @ root_RF.mT, full_matrices=False)
        squares = (own.mean_F - real.mean_F).square().sum() + own.r_RF.square().sum()
        fids.append(max(0.0, float(squares + real.covariance_FF.trace() - 2 * values_R.sum())))
        blocks.append(_block_means(own.influences(real.mean_F, left, values_R), classes))
        if isinstance(real, KnownReference):
            of_tests.append(real.factors.influences(own.mean_F, right.mT, values_R))
        else:
            linear_R = 2 * root_RF @ (real.mean_F - own.mean_F)
            square_RR = root_RF @ root_RF.mT - (right.mT * values_R) @ right
            of_tests.append(linear_R.square().sum() + 2 * square_RR.square().sum())
    count, mean = len(blocks[0]), torch.stack(of_tests).mean(0)
    variance = float(torch.stack(blocks).var(1).mean()) / (count * len(draws))
    of_samples = _quantile((count - 1) * len(draws)) * math.sqrt(variance)
    if isinstance(real, KnownReference):
        return fmean(fids), of_samples, real.margin(mean)
    gaussian = _Z * math.sqrt(mean / real.samples) if real.samples >= TESTS_MIN else None
    return fmean(fids), of_samples, gaussian


def _block_means(values_K: Tensor, classes: int) -> Tensor:
    """Returns the means of about `_BLOCKS` runs of values, each with all classes equally often."""
    length = max(1, len(values_K) // _BLOCKS)
    if 0 < 2 * classes <= len(values_K):
        length = max(1, length // classes) * classes
    return values_K[: len(values_K) // length * length].view(-1, length).mean(1)


def _root(covariance_FF: Tensor) -> Tensor:
    values_F, vectors_FF = torch.linalg.eigh(covariance_FF)
    root_FF: Tensor = (vectors_FF * values_F.clamp(min=0).sqrt()).mT
    return root_FF


def _quantile(freedom: int) -> float:
    """Returns Student's 97.5 % quantile to within 1 %, without the slow import of SciPy."""
    return _T[freedom - 1] if freedom <= len(_T) else _Z + 2.37 / freedom + 3.3 / freedom**2
