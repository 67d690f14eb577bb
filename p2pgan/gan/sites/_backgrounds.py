"""Finds the flat background of each group of images, such as the air around a body in a scan.

A network cannot hold a large area at exactly one gray, so the generator draws the pixels near a
group's background onto it (`PartsGenerator.flattened`).

Shape letters: G groups of all classes, N pixels, C channels.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.sites._generator import PartsGenerator
from p2pgan.gan.sites._joint import JointGenerator
from p2pgan.pixels import to_float

_SHARE_MIN: Final = 0.1
"""The share of a group's pixels that must have exactly the color of its background."""

_PURITY: Final = 0.5
"""The share of the real pixels within the margin that must have exactly that color. Noise or
faint tissue that outnumbers the background thus narrows the margin, perhaps to nothing."""

_IMAGES_MAX, _SIDE_MAX = 32, 64
"""The images of a group, and the pixels along each of their sides, that are looked at."""


def backgrounds_of(images: np.ndarray, members: Sequence[np.ndarray]) -> Tensor:
    """Returns the color and margin `(G, 4)` of each group's background; 0 if it has none.

    `members` holds each group's indices into the uint8 `images`.
    """
    rows = torch.zeros(len(members), PartsGenerator.BACKGROUND)
    channels, step = images.shape[1], -(-images.shape[-1] // _SIDE_MAX)
    for row, places in zip(rows, members, strict=True):
        if not len(places):
            continue
        seen = images[places[:: -(-len(places) // _IMAGES_MAX)]][..., ::step, ::step]
        color_C, margin = _background(np.moveaxis(seen, 1, -1).reshape(-1, channels))
        if margin:
            row[:channels], row[-1] = torch.from_numpy(to_float(color_C)), margin / 127.5
    return rows


def margin_of(image_CHW: np.ndarray) -> int:
    """Returns the margin of a uint8 image's background in gray levels; 0 if it has none."""
    step = -(-image_CHW.shape[-1] // _SIDE_MAX)
    return _background(image_CHW[:, ::step, ::step].reshape(len(image_CHW), -1).T)[1]


def _background(pixels_NC: np.ndarray) -> tuple[np.ndarray, int]:
    """Returns the most frequent color, and its margin in gray levels."""
    numbers_N = pixels_NC @ 256 ** np.arange(pixels_NC.shape[1])
    _, firsts, counts = np.unique(numbers_N, return_index=True, return_counts=True)
    color_C, exact = pixels_NC[firsts[counts.argmax()]], counts.max()
    if exact < _SHARE_MIN * len(pixels_NC):
        return color_C, 0
    gaps_N = np.abs(pixels_NC.astype(int) - color_C).max(1)
    margins = range(JointGenerator.MARGIN_MAX + 1)
    return color_C, max(one for one in margins if exact >= _PURITY * (gaps_N <= one).sum())
