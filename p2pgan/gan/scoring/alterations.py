"""Alters images as a generator alters what it copies, to test the search for copies.

Lengths are in pixels for sides of 28 to 64, and shrink or grow with the side beyond these.

Shape letters: K images, C H W image.
"""

from collections.abc import Callable, Iterable
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.scoring.alignment import blurred, pixel_grid
from p2pgan.pixels import ImagesU8

_NOISE, _BLUR, _SHIFT, _ZOOM, _WARP = 20, 1.0, 3, 1.1, 2.0
"""The deviation of the noise in gray levels, that of the blur, the largest shift, the factor of a
zoom, and the farthest that a warp moves a pixel along each axis."""

Rng = np.random.Generator


def _unit(x_KCHW: Tensor) -> float:
    side = min(x_KCHW.shape[2:])
    return side / min(max(side, 28), 64)


def _uniform(rng: Rng, low: float, high: float, *shape: int) -> Tensor:
    return torch.from_numpy(rng.uniform(low, high, shape)).float()


def _moved(x_KCHW: Tensor, moves_KHW2: Tensor) -> Tensor:
    """Takes each pixel from the place that lies `moves_KHW2` pixels to its right and below it."""
    height, width = x_KCHW.shape[2:]
    places_KHW2 = (pixel_grid(height, width) + moves_KHW2) * 2 / torch.tensor([width, height])
    return functional.grid_sample(x_KCHW, places_KHW2, padding_mode="border", align_corners=False)


def _flip(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return x_KCHW.flip(3)


def _zoom(x_KCHW: Tensor, rng: Rng) -> Tensor:
    factors_K = _ZOOM ** _uniform(rng, -1, 1, len(x_KCHW), 1, 1, 1).sign()
    return _moved(x_KCHW, (factors_K - 1) * pixel_grid(*x_KCHW.shape[2:]))


def _warp(x_KCHW: Tensor, rng: Rng) -> Tensor:
    knots = _uniform(rng, -1, 1, len(x_KCHW), 2, 4, 4)
    moves_K2HW = functional.interpolate(knots, x_KCHW.shape[2:], mode="bicubic", align_corners=True)
    moves_K2HW *= _WARP * _unit(x_KCHW) / moves_K2HW.abs().amax((2, 3), keepdim=True)
    return _moved(x_KCHW, moves_K2HW.permute(0, 2, 3, 1))


def _shift(x_KCHW: Tensor, rng: Rng) -> Tensor:
    farthest = max(1, round(_SHIFT * _unit(x_KCHW)))
    steps = [step for step in range(-farthest, farthest + 1) if step]
    return _moved(x_KCHW, torch.from_numpy(rng.choice(steps, (len(x_KCHW), 1, 1, 2))))


def _contrast(x_KCHW: Tensor, rng: Rng) -> Tensor:
    gammas_K = 1.25 ** _uniform(rng, -1, 1, len(x_KCHW), 1, 1, 1)
    return 0.6 * 255 * (x_KCHW / 255) ** gammas_K + _uniform(rng, 0, 100, len(x_KCHW), 1, 1, 1)


def _blur(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return blurred(x_KCHW, _BLUR * _unit(x_KCHW))


def _noise(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return x_KCHW + _NOISE * torch.from_numpy(rng.standard_normal(x_KCHW.shape, np.float32))


ALTERATIONS: Final[dict[str, Callable[[Tensor, Rng], Tensor]]] = {
    "flip": _flip,
    "zoom": _zoom,
    "warp": _warp,
    "shift": _shift,
    "contrast": _contrast,
    "blur": _blur,
    "noise": _noise,
}
"""The alterations by name. They take and return gray levels from 0 to 255."""


def altered(images: ImagesU8, names: Iterable[str], rng: Rng) -> ImagesU8:
    """Returns the images after each of the named `ALTERATIONS` in turn."""
    x_KCHW = torch.from_numpy(images.astype(np.float32))
    for name in names:
        x_KCHW = ALTERATIONS[name](x_KCHW, rng).clamp(0, 255)
    return x_KCHW.round().byte().numpy()
