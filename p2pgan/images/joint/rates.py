"""Fits the learning rates of a `joint-` generator to a site's images and to its machine.

Every step of the optimizer has the same length, so a warp that the images do not need still wanders
by whole pixels. That varies soft shapes, but bends rigid ones. Its rate therefore follows how much
the shapes of the site's images vary. Stains and uneven light look like such variation, so the warp
also rests if the images' edges stay in place.

A slow site makes one step while the others make a round, and its classes would hardly be learned.
Its steps therefore go as far as those that it lacks.

Shape letters: D description, M C H W images.
"""

import math
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.images.joint.networks import JointGenerator

_RIGID_SPREAD, _SOFT_SPREAD = 0.17, 0.35
"""The spreads of shapes between which the warp's rate rises from zero. Rigid parts have about 0.1,
medical scans 0.4 to 0.7, and landscapes 0.8."""

_LOOSE_MATCH, _FIRM_MATCH = 0.45, 0.65
"""The correlations of edges between which the warp's rate falls to zero. Scans, cells and
landscapes have 0.1 to 0.35, and rigid parts 0.75 or more, even if stained or turned a little."""

_EDGE_SIDE, _QUERIES, _NEIGHBOR = 64, 24, 4
"""The largest side at which edges are compared, the images whose match is measured, and the rank of
that match among the other images, so that a few copies do not count."""

_ROUND_MIN: Final = 4
"""A slow site makes up for the steps that its round lacks to this number."""


def softness_of(generator: JointGenerator, variances_D: Tensor) -> float:
    """Returns how soft images are, from 0 to 1, whose descriptions vary so much within a kind."""
    of_shape = variances_D[generator.columns["shape"]]
    excess = float(of_shape.mean().sqrt()) - _RIGID_SPREAD
    return min(1.0, max(0.0, excess / (_SOFT_SPREAD - _RIGID_SPREAD)))


def looseness_of(images_MCHW: Tensor) -> float:
    """Returns 0 if the edges of these patients' images coincide after a shift, and 1 if not."""
    if len(images_MCHW) <= _NEIGHBOR:
        return 1.0
    side = min(_EDGE_SIDE, images_MCHW.shape[-1])
    gray = functional.adaptive_avg_pool2d(images_MCHW.mean(1, keepdim=True), side)
    edges = gray - _local_mean(gray, 2)
    powers = edges.square()
    edges = edges / (_local_mean(powers, 4) + powers.mean((2, 3), keepdim=True) / 4 + 1e-8).sqrt()
    waves = torch.fft.rfft2(functional.normalize(edges.flatten(1)).view(-1, side, side))
    reach, matches = side // 10, []
    for own in waves[:_QUERIES]:
        by_shift = torch.fft.irfft2(own * waves.conj(), (side, side)).roll((reach, reach), (1, 2))
        best_M = by_shift[:, : 2 * reach + 1, : 2 * reach + 1].amax((1, 2))
        matches.append(best_M.topk(1 + _NEIGHBOR).values[-1])
    match = float(torch.stack(matches).median())
    return min(1.0, max(0.0, (_FIRM_MATCH - match) / (_FIRM_MATCH - _LOOSE_MATCH)))


def _local_mean(maps: Tensor, reach: int) -> Tensor:
    return functional.avg_pool2d(functional.pad(maps, [reach] * 4, "replicate"), 2 * reach + 1, 1)


def shortfall(length: int, usual: int) -> float:
    """Returns how many steps each step stands for, in a round of `length` instead of `usual`."""
    return max(1.0, min(usual, _ROUND_MIN) / length)


def factor(name: str, *, softness: float, stands_for: float = 1.0) -> float:
    """Returns the factor on the step of the generator's tensor `name`."""
    if name in ("prior_center", "sketch"):
        return stands_for
    stride = math.sqrt(stands_for)  # noisy steps add up by the square root of their number
    if name.startswith("pose"):
        return stride * softness
    if name.startswith("bend"):
        return stride * softness**2
    return stride
