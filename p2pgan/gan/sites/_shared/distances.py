"""Distances between real and generated images, which a site model's generator minimizes."""

from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.losses import Curve

_USUAL_CONTRAST, _CONTRAST_FLOOR = 0.3, 0.03
_ROUGHNESS_FLOOR: Final = 0.02
_PATCHES: Final = 4
"""The number of patches along each side in which roughness is compared."""


def pooled(maps: Tensor, side: int) -> Tensor:
    """Averages images or feature maps down to `side` x `side`."""
    if maps.shape[-1] % side:
        return functional.adaptive_avg_pool2d(maps, side)
    return functional.avg_pool2d(maps, maps.shape[-1] // side)  # the same, but faster


def relative_errors(real: Tensor, fake: Tensor) -> Tensor:
    """Returns the errors of all pixels, scaled so that pale images count as much as vivid ones."""
    contrast = real.std((2, 3), keepdim=True).mean(1, keepdim=True)
    return (fake - real) * (_USUAL_CONTRAST / (contrast + _CONTRAST_FLOOR))


def roughness_of(images: Tensor) -> Tensor:
    """Returns the logarithm of how much neighboring pixels differ, in each patch of each image."""
    even = images.shape[-1] // 2 * 2
    corners = functional.pixel_unshuffle(images[:, :, None, :even, :even], 2)
    a, b, c, d = corners.unbind(2)
    falling, rising = a - d, b - c
    details = torch.cat([falling + rising, falling - rising, (a + d) - (b + c)], 1)  # Haar wavelets
    return (pooled(details.abs(), _PATCHES) + _ROUGHNESS_FLOOR).log()


def total(curve: Curve, logits: Sequence[Tensor]) -> Tensor:
    """Returns the sum over a discriminator's heads of the mean loss `curve` of their logits."""
    return torch.stack([curve.value(of_head).mean() for of_head in logits]).sum()
