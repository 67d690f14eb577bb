"""Measures the utility of images and masks by training a small U-Net on them.

Network, steps and rates are the same for all training sets, and no test image chooses any of them.

Shape letters: K images to learn from, M test images, B batch, C H W image, L mask labels.
"""

import itertools
from collections.abc import Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.config.image_form import VOID
from p2pgan.gan.modules.state import seeded
from p2pgan.pixels import ImagesU8, to_float

WithMasks = tuple[ImagesU8, ImagesU8]
"""Images `(K, C, H, W)`, and the label numbers `(K, H, W)` of their masks."""

STEPS, _BATCH, _RATE = 400, 12, 5e-3
_WIDTHS: Final = (16, 24, 32, 48)

_JITTER: Final = 0.08
"""The spread of the random zooms, shears and shifts. Nothing is mirrored, as sides may matter."""


class _UNet(nn.Module):
    def __init__(self, channels: int, outputs: int) -> None:
        super().__init__()
        steps = [*itertools.pairwise((channels, *_WIDTHS))]
        self.down = nn.ModuleList(nn.Sequential(_layer(a, b, 2), _layer(b, b)) for a, b in steps)
        self.up = nn.ModuleList(_layer(a + b, a) for a, b in reversed(steps[1:]))
        self.out = nn.Conv2d(_WIDTHS[0], 4 * outputs, 1)

    def forward(self, images: Tensor) -> Tensor:
        skips = [images]
        for halving in self.down:
            skips.append(halving(skips[-1]))
        maps = skips.pop()
        for doubling in self.up:
            skip = skips.pop()
            maps = doubling(torch.cat([skip, functional.interpolate(maps, skip.shape[2:])], 1))
        return functional.pixel_shuffle(self.out(maps), 2)[
            ..., : images.shape[2], : images.shape[3]
        ]


def _layer(inputs: int, outputs: int, stride: int = 1) -> nn.Module:
    convolution = nn.Conv2d(inputs, outputs, 3, stride, 1)
    return nn.Sequential(convolution, nn.GroupNorm(4, outputs), nn.ReLU())


def overlap_loss(logits: Tensor, wanted: Tensor) -> Tensor:
    """Returns the cross-entropy plus the Dice loss of the labels that a batch shows.

    `wanted` has the probabilities of the background and of each label, `(B, 1 + L, H, W)`. A pixel
    at which all are 0 does not count.
    """
    log_chances = logits.log_softmax(1)
    chances = log_chances.exp() * wanted.sum(1, keepdim=True)
    overlaps_L, areas_L = (one.sum((0, 2, 3))[1:] for one in (chances * wanted, chances + wanted))
    is_shown_L = wanted.sum((0, 2, 3))[1:] > 0
    misses_L = (1 - 2 * overlaps_L / (areas_L + 1)) * is_shown_L
    return -(wanted * log_chances).sum(1).mean() + misses_L.sum() / is_shown_L.sum().clamp(min=1)


def trained_segmenter(
    sets: Sequence[WithMasks], labels: int, rng: np.random.Generator, device: torch.device
) -> nn.Module:
    """Trains a new segmenter for so many `labels`. Each set gets an equal part of every batch."""
    chances = [_chances(masks_KHW, labels) for _, masks_KHW in sets]
    with torch.inference_mode(mode=False), torch.enable_grad():
        with seeded(int(rng.integers(2**31))):
            network = _UNet(sets[0][0].shape[1], 1 + labels).to(device)
        adam = torch.optim.Adam(network.parameters(), _RATE, fused=True)
        for step in range(STEPS):
            adam.param_groups[0]["lr"] = _RATE * min((1 + step) / 20, 1 - step / STEPS)
            chosen = [rng.choice(len(one), _BATCH // len(sets), p=one) for one in chances]
            images, wanted = _batch(sets, chosen, labels, rng, device)
            adam.zero_grad()
            torch.autograd.backward(overlap_loss(network(images), wanted))
            adam.step()
    return network


def _chances(masks_KHW: ImagesU8, labels: int) -> np.ndarray:
    """Returns how often each image is drawn: a share for all images, and one for each label.

    A label that most batches lack would be learned in some trainings, and not at all in others.
    """
    shown = [(masks_KHW == label).any((1, 2)) for label in range(1, 1 + labels)]
    groups = [np.ones(len(masks_KHW)), *filter(np.any, shown)]
    chances_K: np.ndarray = np.mean([group / group.sum() for group in groups], 0)
    return chances_K


def _batch(
    sets: Sequence[WithMasks],
    chosen: Sequence[np.ndarray],
    labels: int,
    rng: np.random.Generator,
    device: torch.device,
) -> tuple[Tensor, Tensor]:
    """Returns the `chosen` images of each set and their one-hot masks, each pair moved a little."""
    images, masks = (
        np.concatenate([one[part][places] for one, places in zip(sets, chosen, strict=True)])
        for part in (0, 1)
    )
    one_hot = np.eye(1 + VOID, 1 + labels, dtype=np.float32)[masks].transpose(0, 3, 1, 2)
    both = torch.from_numpy(np.concatenate([to_float(images), one_hot], 1)).to(device)
    moves = np.eye(2, 3) + _JITTER * rng.standard_normal((len(both), 2, 3))
    places = functional.affine_grid(both.new_tensor(moves), [*both.shape], align_corners=False)
    moved = functional.grid_sample(both, places, padding_mode="border", align_corners=False)
    return moved[:, : images.shape[1]], moved[:, images.shape[1] :]


@torch.no_grad()
def segmented(network: nn.Module, images_MCHW: ImagesU8, device: torch.device) -> ImagesU8:
    """Returns the label numbers that a segmenter gives to each pixel."""
    parts = np.split(images_MCHW, range(_BATCH, len(images_MCHW), _BATCH))
    inputs = (torch.from_numpy(to_float(part)).to(device) for part in parts)
    return np.concatenate([network(one).argmax(1).byte().cpu().numpy() for one in inputs])


def dice_by_label(found_MHW: ImagesU8, true_MHW: ImagesU8, labels: int) -> list[float | None]:
    """Returns each label's Dice over all pixels but void ones; `None` if no true mask shows it."""
    found, true, both = (
        np.bincount(one.ravel(), minlength=1 + labels)[1:]
        for one in (found_MHW[true_MHW != VOID], true_MHW, true_MHW[found_MHW == true_MHW])
    )
    return [float(2 * both[k] / (found[k] + true[k])) if true[k] else None for k in range(labels)]
