"""Finds the flat background of images, such as the air around a body in a scan.

A network cannot hold a large area at exactly one gray, so a generator draws the pixels near the
background onto it (its method `flattened`).

Shape letters: M images, N pixels, C H W image.
"""

from typing import Final

import numpy as np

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
