"""Decides whether an image has color, and whether a run's images have it."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import numpy.typing as npt
from PIL import Image

FEW_COLORED: Final = 0.125
"""Color in at most this share of all files does not make a color run, which would tint the rest."""

_THUMBNAIL: Final = 64

_FAINT, _CLEAR = 3, 16
"""Differences in levels. JPEG spreads faint tints far around a colored line."""

_MARKS_SHARE: Final = 0.12
"""Thin, clear color on at most this share of what an image shows is taken for annotations."""

_SOLID_SHARE, _SOLID_PIXELS = 0.1, 3
"""Color is not thin if it fills a square of this share of the side, and at least so many pixels."""


def color_of(image: Image.Image) -> tuple[bool, bool]:
    """Returns whether an image has color, and whether it is gray with thin colored marks."""
    image.draft("RGB", (_THUMBNAIL, _THUMBNAIL))
    if image.width * image.height > _THUMBNAIL**2:
        image = image.resize((_THUMBNAIL, _THUMBNAIL), Image.Resampling.NEAREST)
    red, green, blue = np.asarray(image.convert("RGB")).astype(np.int16).transpose(2, 0, 1)
    tints = np.maximum(abs(red - green), abs(blue - green))
    is_tinted = tints > _FAINT
    if is_tinted.sum() <= max(2, red.size // 500):  # they are stray pixels
        return False, False
    # The background does not count, so that a few stained cells on black keep their color.
    background = np.bincount(green.ravel()).argmax()
    shown = (is_tinted | (abs(green - background) > _CLEAR)).sum()
    has_color = (tints > _CLEAR).sum() > _MARKS_SHARE * shown or is_tinted.sum() > shown / 2
    has_color = has_color or _has_solid_patch(tints > _CLEAR)
    return bool(has_color), not has_color


def _has_solid_patch(mask_HW: npt.NDArray[np.bool_]) -> bool:
    side = max(_SOLID_PIXELS, round(_SOLID_SHARE * min(mask_HW.shape)))
    for _ in range(side - 1):  # each pass takes one pixel off the height and width of all patches
        mask_HW = mask_HW[1:] & mask_HW[:-1]
        mask_HW = mask_HW[:, 1:] & mask_HW[:, :-1]
    return bool(mask_HW.any())


def is_color_run(sites: Sequence[tuple[int, float]]) -> bool:
    """Returns whether sites, each with its number of files and their share in color, need color."""
    colored, total = sum(count * share for count, share in sites), sum(n for n, _ in sites)
    return colored > FEW_COLORED * total or any(share > 0.5 for _, share in sites)
