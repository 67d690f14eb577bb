"""Distances between real and generated images, which a site model's generator minimizes."""

from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan._devices import in_float64
from p2pgan.gan.losses import Curve

_USUAL_CONTRAST, _CONTRAST_FLOOR = 0.3, 0.03
_ROUGHNESS_FLOOR, _SPREAD_FLOOR = 0.02, 0.1
_PATCHES: Final = 4
"""The number of patches along each side in which roughness is compared."""


def energy_distance(real: Tensor, fake: Tensor, side: int) -> Tensor:
    """Returns a loss that pulls generated samples toward real ones, and apart from each other.

    The inputs are images or feature maps, which are first pooled to `side` x `side`. The loss is
    the energy distance up to a constant, divided by the mean distance between real samples.
    """
    x, y = (pooled(maps.float(), side).flatten(1) for maps in (real, fake))
    rows, count = in_float64(torch.cat([x, y])), len(x)
    products = rows @ rows.T
    squares = products.diagonal()[:, None] + products.diagonal() - 2 * products
    distances, pairs = squares.clamp(min=1e-12).sqrt().float().to(x.device), count * (count - 1)
    among_real, among_fake = distances[:count, :count].sum(), distances[count:, count:].sum()
    return (2 * distances[:count, count:].mean() - among_fake / pairs) / (among_real / pairs + 1e-3)


def twin_distance(real: Tensor, fake: Tensor, side: int) -> Tensor:
    """Returns the energy distance within groups, for batches whose halves have the same groups.

    Over a whole batch, it would only push the samples of different groups apart, and each group
    would shrink to a single image.
    """
    x, y = (
        torch.unflatten(pooled(one.float(), side).flatten(1), 0, (2, -1)) for one in (real, fake)
    )
    between = (x[:, None] - y).norm(dim=-1).mean()
    among_real, among_fake = ((twins[0] - twins[1]).norm(dim=-1).mean() for twins in (x, y))
    scale = among_real.maximum(_SPREAD_FLOOR * between.detach())  # a group may be one image
    distance: Tensor = (2 * between - among_fake) / (scale + 1e-3)
    return distance


def pooled(maps: Tensor, side: int) -> Tensor:
    """Averages images or feature maps down to `side` x `side`."""
    if maps.shape[-1] % side:
        return functional.adaptive_avg_pool2d(maps, side)
    return functional.avg_pool2d(maps, maps.shape[-1] // side)  # the same, but faster


def relative_errors(real: Tensor, fake: Tensor) -> Tensor:
    """Returns the errors of all pixels, scaled so that pale images count as much as vivid ones."""
    contrast = real.std((2, 3), keepdim=True).mean(1, keepdim=True)
    return (fake - real) * (_USUAL_CONTRAST / (contrast + _CONTRAST_FLOOR))


def roughness_distance(real: Tensor, fake: Tensor) -> Tensor:
    """Compares how much neighboring pixels differ, image by image, on a logarithmic scale.

    The frozen network hardly sees patterns this fine, so nothing else removes checkerboards.
    """
    wanted, made = roughness_of(torch.cat([real, fake])).chunk(2)
    return (made - wanted).abs().mean()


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
