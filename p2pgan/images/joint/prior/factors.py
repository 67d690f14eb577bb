"""How a site's descriptions vary together within their frames, which all its clusters share.

A whole covariance has 2,000 values, far more than a site's patients can hide. So a site tells only
its strongest axes, the *factors*, and tells more of them the more patients it has.

Shape letters: M images, D description, R factors.
"""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.noise import BUDGET, Noise, deviation, limits

_NOISE_ENERGY: Final = 2.5
"""The squared length of the noise on a factor. Weaker factors than that would be lost in it."""

_FACTORS_MAX: Final = 24

_VARIANCE_MIN, _SQUARE_MAX = 0.02, 9.0

_OWN_SHARE_MIN: Final = 0.15
"""The least share of a value's variance that no factor explains."""


class Factors(NamedTuple):
    """The noisy factors and variances of one site, or the means of those of several."""

    scatter_DD: Tensor
    """The sum of the factors' outer products."""
    log_variances_D: Tensor
    number: float
    """The factors of one site."""
    blur: float
    """What the noise has added to each diagonal entry of the scatter."""
    variance_error: float
    """The squared error of one site's `log_variances_D`."""
    sites: float = 1.0
    """The number of sites whose noise has been averaged."""

    @classmethod
    def of(cls, offsets_MD: Tensor, shares_M: Tensor, patients: float, noise: Noise) -> Factors:
        """Takes each image's offset from its cluster's mean, in units of the cluster's frame."""
        size, offsets_MD = offsets_MD.shape[1], offsets_MD * limits(offsets_MD)
        affordable = _NOISE_ENERGY * BUDGET["factors"] * (patients / size) ** 2
        number = min(_FACTORS_MAX, max(1, round(affordable)))
        covariance_DD = offsets_MD.T * shares_M @ offsets_MD
        spread = deviation("factors", number * size, patients)
        factors_DR = _strongest(covariance_DD, noise(size, number)) + spread * noise(size, number)
        variances_D = covariance_DD.diagonal().clamp(min=_VARIANCE_MIN)
        variances_D = shares_M @ offsets_MD.square().minimum(_SQUARE_MAX * variances_D)
        error = deviation("variances", 2 * size, patients)  # a normal's square has the variance 2
        logarithms_D = variances_D.clamp(min=_VARIANCE_MIN).log() + error * noise(size)
        scatter_DD = factors_DR @ factors_DR.T
        return cls(scatter_DD, logarithms_D, number, number * spread**2, error**2 + 2 / patients)

    @property
    def weight(self) -> float:
        """How much these factors count in a mean: the inverse of the variance of their noise."""
        return self.number / self.blur

    @property
    def signal_DD(self) -> Tensor:
        """An estimate of the scatter without noise."""
        return self.scatter_DD - self.blur * torch.eye(len(self.scatter_DD))

    @property
    def scatter_error(self) -> float:
        """The mean squared error that one site's noise causes in an entry of the scatter."""
        signal = max(0.0, float(self.signal_DD.diagonal().mean()))
        return (2 * signal + self.blur) / self.weight

    def toward(self, other: Factors, share: float) -> Factors:
        """Returns factors that lie this share of the way from these to the `other` ones."""
        pairs: Iterable[tuple[Any, Any]] = zip(self, other, strict=True)
        return Factors._make(own + share * (theirs - own) for own, theirs in pairs)

    def covariance(self, frames: Frames) -> Tensor:
        """Returns the covariance within a frame that these factors and variances suggest.

        Noise alone gives the scatter eigenvalues up to a known edge. One beyond the edge tells a
        factor's true strength, and how well its axis is known (Gavish and Donoho 2014).
        """
        values_D, axes_DD = torch.linalg.eigh(self.scatter_DD / self.blur)
        aspect = len(values_D) / (self.number * self.sites)
        is_signal_D = values_D > (1 + aspect**0.5) ** 2
        excess_R = values_D[is_signal_D] - 1 - aspect
        strengths_R = (excess_R + (excess_R**2 - 4 * aspect).clamp(min=0).sqrt()) / 2
        fits_R = ((1 - aspect / strengths_R**2) / (1 + aspect / strengths_R)).clamp(min=0).sqrt()
        axes_DR = axes_DD[:, is_signal_D]
        common_DD = axes_DR * (self.blur * strengths_R * fits_R) @ axes_DR.T
        variances_D = self._variances_D()
        own_D = (variances_D - common_DD.diagonal()).maximum(_OWN_SHARE_MIN * variances_D)
        covariance_DD = common_DD + own_D.diag()
        # Where the factors exceed a variance, both are noisy, so they meet halfway.
        gains_D = (variances_D / covariance_DD.diagonal()) ** 0.25
        return frames.normalized(covariance_DD * gains_D * gains_D[:, None])

    def _variances_D(self) -> Tensor:
        """Returns the variances, as far as they differ by more than their noise."""
        offsets_D = self.log_variances_D - self.log_variances_D.mean()
        error = self.variance_error / self.sites
        variances_D = (offsets_D * (1 - error / offsets_D.var()).clamp(min=0)).exp()
        return variances_D / variances_D.mean()


def _strongest(covariance_DD: Tensor, normals_DR: Tensor) -> Tensor:
    """Returns vectors whose outer products sum to the strongest part of a covariance.

    They are turned at random, since the order and the signs of close axes can hang on one patient.
    """
    values_D, axes_DD = torch.linalg.eigh(covariance_DD)
    number = normals_DR.shape[1]
    strengths_R = (values_D[-number:] - values_D[-number - 1] / 2).clamp(min=0)
    axes_DR = axes_DD[:, -number:]
    left_RR, _, right_RR = torch.linalg.svd(axes_DR.T @ normals_DR)
    factors_DR: Tensor = axes_DR * strengths_R.sqrt() @ left_RR @ right_RR
    return factors_DR
