"""A site's *profile*: all that its prior may learn of its descriptions.

It has a mean and a frame for each cluster, and factors that the clusters share. Each has the noise
that its patients need. A patient counts once, however many images it has, and one that is in
several clusters counts less in each.

Shape letters: M images, G clusters, D description, F frame.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.images.joint.prior.dividing import image_shares
from p2pgan.images.joint.prior.factors import Factors
from p2pgan.images.joint.prior.frames import Frames, mapped
from p2pgan.images.joint.prior.noise import Noise, deviation, limits

TONE_NOISE: Final = 0.5
"""The noise on a mean's tone, beside that on its other values. Every error in the tone shows."""

_RIDGE: Final = 0.25
"""The share of a mean's noise that is the same in all directions. The rest follows the factors."""

_SHAPE_EVIDENCE: Final = 2.0
"""Mean shapes are told if they are this many times as large as chance makes them. Those of tiles
and textures are 0, and the other values then need less noise."""


class ImageCluster(NamedTuple):
    """The images of one cluster."""

    label: int
    values_MD: Tensor
    patients: np.ndarray
    secrets: np.ndarray
    """The `secret_of` each image."""


@dataclass(frozen=True)
class Profile:
    """The noisy statistics of a site's clusters, in float64 on the CPU."""

    labels: list[int]
    means_GD: Tensor
    mean_errors_G: Tensor
    """The squared error of each mean, in units of its frame, by noise and by chance."""
    frames_GF: Tensor
    frame_errors_G: Tensor
    factors: Factors


class _Fitted(NamedTuple):
    """The exact statistics of one cluster."""

    mean_D: Tensor
    frame_F: Tensor
    offsets_MD: Tensor
    """In units of the frame."""
    shares_M: Tensor
    patients: float
    noise: Noise


def profile_of(clusters: Sequence[ImageCluster], frames: Frames) -> Profile:
    """Returns the profile of a site with these clusters."""
    patients = np.concatenate([one.patients for one in clusters])
    known, memberships = np.unique(
        np.concatenate([np.unique(one.patients) for one in clusters]), return_counts=True
    )
    weights = np.sqrt(1 / memberships)  # a patient's squared weights sum to 1
    # Noise that returned in another shape, beside other clusters, could be solved for.
    noise = Noise(
        f"{secret} {one.label} {len(np.unique(one.patients))} {frames.described}"
        for one in clusters
        for secret in one.secrets
    )
    fitted = [
        _fitted(one, weights[np.searchsorted(known, one.patients)], frames, noise)
        for one in clusters
    ]
    offsets_MD = torch.cat([one.offsets_MD for one in fitted])
    factors = Factors.of(offsets_MD, image_shares(patients).double(), _rounded(len(known)), noise)
    shaping_DD, is_told_D = _shaping(factors, frames), _told_values(fitted, frames)
    means, mean_errors = zip(
        *(_noisy_mean(one, frames, shaping_DD, is_told_D) for one in fitted), strict=True
    )
    noisy_frames, frame_errors = zip(*(_noisy_frame(one, frames) for one in fitted), strict=True)
    return Profile(
        labels=[one.label for one in clusters],
        means_GD=torch.stack(means),
        mean_errors_G=torch.tensor(mean_errors, dtype=torch.float64),
        frames_GF=torch.stack(noisy_frames),
        frame_errors_G=torch.tensor(frame_errors, dtype=torch.float64),
        factors=factors,
    )


def mean_error(values: float, patients: float) -> float:
    """Returns the squared error of so many told means, in units of the patients' spread."""
    return deviation("means", values, patients) ** 2 + 1 / patients


def _rounded(patients: float) -> float:
    """Rounds to a quarter octave, since the size of the noise is told, and would give the count."""
    return float(2 ** (round(4 * math.log2(patients)) / 4))


def _fitted(cluster: ImageCluster, weights_M: np.ndarray, frames: Frames, noise: Noise) -> _Fitted:
    count = len(np.unique(cluster.patients))
    shares_M = image_shares(cluster.patients).double() * torch.from_numpy(weights_M)
    patients, shares_M = count * float(shares_M.sum()), shares_M / shares_M.sum()
    frame_F, values_MD = frames.fitted(cluster.values_MD.double(), shares_M, count)
    mean_D = shares_M @ values_MD
    offsets_MD = (values_MD - mean_D) @ frames.power(frame_F, -0.5)
    return _Fitted(mean_D, frame_F, offsets_MD, shares_M, _rounded(patients), noise)


def _shaping(factors: Factors, frames: Frames) -> Tensor:
    """Returns the covariance of a mean's noise. The exact one would show in that noise."""
    identity_DD = torch.eye(frames.described, dtype=torch.float64)
    covariance_DD = factors.covariance(frames).lerp(identity_DD, _RIDGE)
    rest = slice(frames.tones, None)
    of_tone = TONE_NOISE**2 * identity_DD[frames.tone, frames.tone]
    shaping_DD: Tensor = torch.block_diag(of_tone, covariance_DD[rest, rest])  # type: ignore[no-untyped-call]
    return shaping_DD


def _told_values(fitted: Sequence[_Fitted], frames: Frames) -> Tensor:
    """Returns which values of the means are told. The others count as 0."""
    shapes = [(one.mean_D @ frames.power(one.frame_F, -0.5))[frames.shape] for one in fitted]
    sizes_G = torch.tensor([one.patients for one in fitted])
    is_told_D = torch.ones(frames.described, dtype=torch.bool)
    evidence = (sizes_G * torch.stack(shapes).square().mean(1)).mean()
    is_told_D[frames.shape] = evidence > _SHAPE_EVIDENCE
    return is_told_D


def _noisy_mean(
    fitted: _Fitted, frames: Frames, shaping_DD: Tensor, is_told_D: Tensor
) -> tuple[Tensor, float]:
    told_DD = shaping_DD[is_told_D][:, is_told_D]
    values = int(is_told_D.sum()) + frames.tones * (TONE_NOISE**-2 - 1)
    standardized_MD = fitted.offsets_MD[:, is_told_D] @ mapped(told_DD, torch.rsqrt)
    limits_M1 = limits(standardized_MD * (len(told_DD) / values) ** 0.5)
    shift_D = fitted.shares_M @ (limits_M1 * fitted.offsets_MD)
    noise_D = mapped(shaping_DD, torch.sqrt) @ fitted.noise(frames.described)
    shift_D += deviation("means", values, fitted.patients) * noise_D
    mean_D = fitted.mean_D + frames.power(fitted.frame_F, 0.5) @ shift_D
    return is_told_D * mean_D, mean_error(values, fitted.patients)


def _noisy_frame(fitted: _Fitted, frames: Frames) -> tuple[Tensor, float]:
    spread = deviation("frames", frames.free_values, fitted.patients)
    errors_F = frames.errors(fitted.noise(frames.size))
    return fitted.frame_F + spread * errors_F, spread**2 + 1 / fitted.patients
