"""Turns the samples of a model with masks into images and masks.

Up to here, a mask travels as further channels of its image: the probabilities of the background and
of each label. They can be resized like the image, and no label is ever blended.

Shape letters: K images, C H W image.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np
import torch
from torch import Tensor, nn

from p2pgan.config._mask_labels import Meaning
from p2pgan.gan.sampler import Sampler, Shares
from p2pgan.pixels import Floats, ImagesU8, to_uint8


class Masked(nn.Module):
    """Returns a generator's images, and masks `(B, H, W)` with one of `values` in each pixel."""

    def __init__(self, layers: nn.Module, channels: int, values: tuple[int, ...]) -> None:
        super().__init__()
        self.layers, self.channels, self.values = layers, channels, values

    def forward(self, latents: Tensor, labels: Tensor | None = None) -> tuple[Tensor, Tensor]:
        samples = self.layers(latents) if labels is None else self.layers(latents, labels)
        values = torch.tensor(self.values, device=samples.device)
        return samples[:, : self.channels], values[samples[:, self.channels :].argmax(1)]


def array_values(meaning: Meaning) -> tuple[int, ...]:
    """Returns what an array of masks holds for each label number. Colors stay label numbers."""
    values = np.array(meaning.written_values())
    return tuple(values.tolist() if values.ndim == 1 else range(len(values)))


def with_masks(sampler: Sampler) -> Sampler:
    """Returns a sampler of the same images, with the channels of any masks."""
    return replace(sampler, has_masks=True)


def separated(samples_KCHW: Floats, channels: int) -> tuple[Floats, ImagesU8 | None]:
    """Returns the images of some samples, and the label numbers `(K, H, W)` of any masks."""
    images_KCHW, chances = samples_KCHW[:, :channels], samples_KCHW[:, channels:]
    return images_KCHW, chances.argmax(1).astype(np.uint8) if chances.shape[1] else None


def pairs(sampler: Sampler, shares: Shares) -> Iterator[tuple[int | None, Floats, ImagesU8 | None]]:
    """Yields the chunks of `Sampler.labelled`, each with the label numbers of any masks."""
    for label, part in with_masks(sampler).labelled(shares):
        yield label, *separated(part, sampler.model.image_shape[0])


def masked_set(sampler: Sampler, count: int) -> tuple[ImagesU8, ImagesU8]:
    """Returns `count` uint8 images of a model with masks, and their masks' label numbers."""
    parts = [(to_uint8(images), masks) for _, images, masks in pairs(sampler, {None: count})]
    images_KCHW, masks_KHW = map(np.concatenate, zip(*parts, strict=True))
    return images_KCHW, masks_KHW
