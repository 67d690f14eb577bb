"""Describes an image by about 60 numbers, on which the decoder of a `joint-` model is conditioned.

A description holds, in the order of `JointGenerator.columns`:

| part | values | what they give |
| --- | --- | --- |
| `color` | 1 or 3 | the mean color, as brightness and two axes of color |
| `contrast` | 1 | the logarithm of the contrast |
| `shape` | 28 | the lowest frequencies of the cosine transform |
| `texture` | 32 | a random projection of the frozen network's mean features |
| `outline` | 10 | with one mask label, the harmonics of its outline (`layouts.py`) |
| `objects` | 6 L | with masks, each label's presence, size, two coordinates, extent and fineness |
| `margin` | 1 | the margin of a flat background, or 0 if there is none |

No scale in it is fitted to data, so sites need not agree on anything, and can join at any time.
No real image's description leaves its site.

Shape letters: B batch, C H W image, D description, L mask labels.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.devices import to_device
from p2pgan.images.joint.layouts import Kind, described
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.views import VIEW
from p2pgan.pixels import to_float

Stages = Callable[[Sequence[Tensor]], list[Tensor]]
"""Returns the frozen network's feature maps of some views of a batch."""

_CONTRAST_FLOOR: Final = 0.02

_TEXTURE_GAIN: Final = 2.8
"""The factor that gives the texture's values a spread of about 1 in photographs and scans."""

_NEUTRAL_IMAGES: Final = 4


def opponent(generator: JointGenerator, images: Tensor) -> Tensor:
    """Converts images to brightness and two axes of color."""
    if generator.channels == 1:
        return images
    matrix = generator.opponents(images) / generator.channels
    return (matrix @ images.flatten(2)).view(images.shape)


def standardized(images: Tensor, tone: tuple[Tensor, Tensor] | None = None) -> Tensor:
    """Removes a mean color and a contrast from images, by default their own.

    The frozen network then sees the faint texture of a pale image as well as that of a vivid one.
    """
    color, contrast = tone or _tone_of(images)
    return (images - color) * (JointGenerator.CONTRAST / contrast)


def _tone_of(images: Tensor) -> tuple[Tensor, Tensor]:
    color = images.mean((2, 3), keepdim=True)
    variance = (images - color).square().mean((1, 2, 3), keepdim=True)
    # The root has no gradient at 0, which is the variance of a blank image.
    return color, variance.clamp(min=1e-20).sqrt() + _CONTRAST_FLOOR


class Describer:
    """Computes the descriptions of images, the same at every site."""

    def __init__(self, generator: JointGenerator, stages: Stages, device: torch.device) -> None:
        self._generator, self._stages, self._device = generator, stages, device
        self._neutral = self._features(_pink_noise(generator).to(device)).mean(0)
        projection = _fixed_normal(generator, len(self._neutral), generator.TEXTURES)
        self._projection = _TEXTURE_GAIN * projection.to(device)

    @torch.no_grad()
    def __call__(
        self, pixels: np.ndarray, masks: np.ndarray | None = None, kinds: Mapping[int, Kind] = {}
    ) -> Tensor:
        """Returns the descriptions `(B, D)` of uint8 images. Missing masks count as empty.

        `kinds` has the mask labels, from 0, for which the decoder should get a layout.
        """
        generator = self._generator
        pieces = [self.of_floats(to_device(to_float(pixels), self._device))]
        if generator.mask_labels:
            masks = np.zeros_like(pixels[:, 0]) if masks is None else masks
            objects = np.stack([described(generator, mask, kinds) for mask in masks])
            pieces.append(to_device(objects, self._device))
        margins = [background_of(one[None], generator.MARGIN_MAX)[1] for one in pixels]
        pieces.append(to_device(np.array(margins, np.float32), self._device)[:, None] / 2)
        return torch.cat(pieces, 1)

    def of_floats(self, images: Tensor) -> Tensor:
        """Returns the parts from `color` to `texture` for images in [-1, 1], with a gradient."""
        generator = self._generator
        color, contrast = tone = _tone_of(images)
        plain = standardized(images, tone)
        units = generator.constant(generator.COLOR_UNITS[: generator.channels], images)
        channels, rows, columns, gains = generator.basis(images)
        amplitudes = ((opponent(generator, plain) @ columns * rows).sum(2) * channels).sum(1)
        pieces = [
            opponent(generator, color).flatten(1) * units,
            2 * (contrast.log().flatten(1) + generator.CONTRAST_SHIFT),
            amplitudes * gains / generator.side**2,
            (self._features(plain) - self._neutral) @ self._projection,
        ]
        return torch.cat(pieces, 1)

    def _features(self, plain: Tensor) -> Tensor:
        view = functional.interpolate(plain, VIEW, mode="bilinear", antialias=True)
        means = [maps.float().mean((2, 3)) for maps in self._stages([view])]
        return torch.cat([(one + 0.01).sqrt() / math.sqrt(one.shape[1]) for one in means], 1)


def mask_columns(generator: JointGenerator) -> list[list[int]]:
    """Returns where a description has each mask label's values, first the label's presence."""
    count, places = generator.mask_labels, range(generator.described)
    objects, outline = places[generator.columns["objects"]], places[generator.columns["outline"]]
    return [[*objects[label::count], *outline] for label in range(count)]


def _fixed_normal(generator: JointGenerator, *shape: int) -> Tensor:
    """Returns standard normal numbers that depend on no seed, and on no library's version."""
    uniforms = generator.hashed(torch.arange(math.prod(shape))).clamp(min=1e-5)
    normals: Tensor = torch.special.ndtri(uniforms)
    return normals.view(shape)


def _pink_noise(generator: JointGenerator) -> Tensor:
    """Returns standardized images with the spectrum of photographs, but without any content."""
    white = _fixed_normal(generator, _NEUTRAL_IMAGES, generator.channels, VIEW, VIEW)
    frequencies = torch.hypot(torch.fft.fftfreq(VIEW)[:, None], torch.fft.rfftfreq(VIEW))
    pink: Tensor = torch.fft.irfft2(torch.fft.rfft2(white) / (frequencies + 0.02))
    return generator.CONTRAST * pink / pink.std()


# --------------------------------------------------------------------------------------------------
# Finds the flat background of images, such as the air around a body in a scan.
#
# A network cannot hold a large area at exactly one gray, so a generator draws the pixels near the
# background onto it (its method `flattened`).
#
# Shape letters: M images, N pixels, C H W image.

_SHARE_MIN: Final = 0.1
"""The share of the pixels that must have exactly the color of their background."""

_PURITY: Final = 0.5
"""The share of the real pixels within the margin that must have exactly that color. Noise or
faint tissue that outnumbers the background thus narrows the margin, perhaps to nothing."""

_SIDE_MAX: Final = 64
"""The most pixels along each side of an image that are looked at."""


def background_of(images_MCHW: np.ndarray, margin_max: int) -> tuple[np.ndarray, int]:
    """Returns the most frequent color of uint8 images, and its margin in gray levels.

    The margin is 0 if the images have no flat background.
    """
    channels, step = images_MCHW.shape[1], -(-images_MCHW.shape[-1] // _SIDE_MAX)
    pixels_NC = np.moveaxis(images_MCHW[..., ::step, ::step], 1, -1).reshape(-1, channels)
    numbers_N = pixels_NC @ 256 ** np.arange(pixels_NC.shape[1])
    _, firsts, counts = np.unique(numbers_N, return_index=True, return_counts=True)
    color_C, exact = pixels_NC[firsts[counts.argmax()]], counts.max()
    if exact < _SHARE_MIN * len(pixels_NC):
        return color_C, 0
    gaps_N = np.abs(pixels_NC.astype(int) - color_C).max(1)
    margins = range(margin_max + 1)
    return color_C, max(one for one in margins if exact >= _PURITY * (gaps_N <= one).sum())
