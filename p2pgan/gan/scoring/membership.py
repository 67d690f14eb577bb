"""Scores of membership that allow for how usual an image is.

A usual image is near to the samples of any generator. Each score therefore compares with the
other real images. It treats training and held-out images alike, so only a generator that has seen
some of them can set those apart.
"""

from typing import Final

import torch
from torch import Tensor

_RIDGE: Final = 0.1
"""What is added to each variance of a Gaussian, as a share of their mean."""

_NEIGHBORS: Final = 3


def by_nearest_sample(real_KF: Tensor, samples_MF: Tensor) -> Tensor:
    """Returns how much nearer each image is to a sample than to its nearest real images."""
    nearest = torch.cdist(real_KF, real_KF).sort().values[:, : 1 + _NEIGHBORS]
    return nearest.mean(1) / (torch.cdist(real_KF, samples_MF).amin(1) + 1e-9)


def by_gaussian(real_KF: Tensor, samples_MF: Tensor) -> Tensor:
    """Returns how much nearer each image is to the samples' Gaussian than to that of the others."""
    leverage_K = _leverage(real_KF, real_KF)
    left_out_K = leverage_K / (1 - leverage_K)  # by the formula of Sherman and Morrison
    return left_out_K / (_leverage(real_KF, samples_MF) + 1e-9)


def by_likelihood(
    real_KF: Tensor, labels_K: Tensor, samples_MF: Tensor, labels_M: Tensor
) -> Tensor:
    """Returns how much better each image fits the samples of its class than the other real ones.

    The classes of the real images share one covariance, since each has too few for its own.
    """
    offsets_KF, fits_K = torch.zeros_like(real_KF), torch.ones_like(real_KF[:, 0])
    for label in {*labels_K.tolist()}:
        is_own_K, own_MF = labels_K == label, samples_MF[labels_M == label]
        own_KF = real_KF[is_own_K]
        # This factor leaves each image out of its class's mean.
        offsets_KF[is_own_K] = (own_KF - own_KF.mean(0)) * len(own_KF) / max(1, len(own_KF) - 1)
        if len(own_MF):
            fits_K[is_own_K] = len(own_MF) * _leverage(own_KF, own_MF)
    leverage_K = _leverage(offsets_KF, offsets_KF)
    return leverage_K / (1 - leverage_K) / (fits_K + 1e-9)


def _leverage(asked_KF: Tensor, fitted_MF: Tensor) -> Tensor:
    """Returns the squared Mahalanobis distances from the Gaussian of `fitted_MF`, divided by M."""
    center_F = fitted_MF.mean(0)
    scatter = (fitted_MF - center_F).T @ (fitted_MF - center_F)
    scatter.diagonal().add_(_RIDGE * scatter.diagonal().mean() + 1e-9)
    offsets_FK = (asked_KF - center_F).T
    solved_FK: Tensor = torch.linalg.solve(scatter, offsets_FK)
    return (solved_FK * offsets_FK).sum(0)
