"""Applies adaptive augmentation (ADA) to the real and generated images that a discriminator sees.

Each transformation is applied with a probability below 1. The augmented distribution then
determines the original one, so the generator does not learn to make flipped or shifted images. A
node raises its probability while its discriminator is overconfident on its training images, and
lowers it otherwise. Source: Karras et al. 2020, *Training GANs with limited data*, sections 2 and
3.

Shape letters: N nodes, B batch, C H W image, X pixels.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device

TARGET: Final = 0.6
"""The target for the mean sign of real images' logits. Higher values indicate overfitting."""

PROBABILITY_MAX: Final = 0.8
"""The highest probability. Above it, Karras et al. saw transformations leak into the generator."""

RAMP_IMAGES: Final = 50_000
"""The number of real images over which the probability can rise from 0 to 1. It is a tenth of the
paper's, whose runs are far longer."""

TRANSLATION: Final = 1 / 8
"""Largest shift, as a fraction of an image's side."""

BRIGHTNESS: Final = 0.3
"""The largest brightness shift, for pixel values in [-1, 1]."""


@dataclass(frozen=True)
class Distortion:
    """A random transformation for each image of a batch."""

    source_NBX: Tensor
    """For each output pixel, the index of the input pixel that it is copied from."""
    shift_NB: Tensor

    def __call__(self, images: Tensor) -> Tensor:
        moved = images.flatten(3).gather(3, self._index(images))
        return moved.add_(self.shift_NB[..., None, None]).view(images.shape)

    def pull(self, gradient: Tensor) -> Tensor:
        """Backpropagates a gradient from the augmented images to the original ones."""
        flat = gradient.flatten(3)
        plain = flat.new_zeros(flat.shape).scatter_add_(3, self._index(gradient), flat)
        return plain.view(gradient.shape)

    def _index(self, images: Tensor) -> Tensor:
        return self.source_NBX.unsqueeze(2).expand(-1, -1, images.shape[2], -1)


class Augmenter:
    """Draws random image augmentations for several nodes that train together (ADA).

    Each node has its own augmentation probability, which starts at 0 and rises when its
    discriminator overfits.
    """

    def __init__(self, nodes: int, device: torch.device) -> None:
        self.probability_N = torch.zeros(nodes, device=device)
        self.places: Sequence[int] = range(nodes)
        """Rows of the nodes that are being trained."""

    @property
    def _rows(self) -> Tensor:
        return to_device(np.array(self.places), self.probability_N.device)

    def draw(self, images: Tensor, uniforms: Iterator[Tensor]) -> Distortion:
        """Draws a random flip, translation (with mirrored edges) and brightness shift per image.

        Args:
            images: `(N, B, C, H, W)`, for their shape.
            uniforms: the nodes' own random numbers in [0, 1), `(N, B)`.
        """
        chance_N1 = self.probability_N[self._rows, None]
        flips, moves, shifts = (next(uniforms) < chance_N1 * share for share in (0.5, 1, 1))
        height, width = images.shape[-2:]
        rows, columns = (_moved(side, next(uniforms), moves) for side in (height, width))
        columns = torch.where(flips.unsqueeze(-1), width - 1 - columns, columns)
        source = (rows.unsqueeze(-1) * width + columns.unsqueeze(-2)).flatten(2)
        return Distortion(source, BRIGHTNESS * (2 * next(uniforms) - 1) * shifts)

    def adapt(self, logits_NB: Tensor) -> None:
        """Raises a node's augmentation probability if its discriminator overfits, else lowers it.

        It overfits if the mean sign of `logits_NB`, its logits for real images, exceeds `TARGET`.
        """
        excess_N = logits_NB.nan_to_num().sign().mean(1) - TARGET
        step_N = excess_N.sign() * (logits_NB.shape[1] / RAMP_IMAGES)
        self.probability_N[self._rows] += step_N.to(self.probability_N)
        self.probability_N.clamp_(0, PROBABILITY_MAX)


def _moved(side: int, uniform_NB: Tensor, moves_NB: Tensor) -> Tensor:
    """Returns the source index of each pixel along one image axis after a random shift.

    `uniform_NB` picks each image's shift, and `moves_NB` says whether the image is shifted at all.
    Edges are mirrored. The result has the shape `(nodes, batch, side)`.
    """
    most = round(side * TRANSLATION)
    offset_NB = ((uniform_NB * (2 * most + 1)).long() - most) * moves_NB
    places = torch.arange(side, device=offset_NB.device) + offset_NB.unsqueeze(-1)
    return side - 1 - (side - 1 - places.abs()).abs()
