"""Finds the mask labels that mark many round objects anywhere in an image, as nuclei are.

A description cannot hold the places of so many objects, and a decoder that had to invent them would
repeat a few arrangements. It is therefore given a *layout* of such a scattered label: the real mask
when it reconstructs an image, and random ellipses otherwise.

Shape letters: M masks, H W mask, N objects.
"""

import math
from typing import Final

import numpy as np
import torch
from torch.nn import functional

_OBJECTS_MIN: Final = 4
"""The objects in a typical mask, where specks hardly count."""

_ROUNDNESS_MIN: Final = 0.6
"""A disc has 1, and an ellipse that is three times as long as wide has this."""

_TILES, _TILE_SHARE_MIN = 4, 0.3
"""The tiles along each side, and the share of the label's mean density that each must have."""

_FIXED_SHARE_MAX: Final = 0.25
"""The share of the masks' variance that a pixel's place may explain."""

_FINENESS_MIN, _FINENESS_USUAL = 1.25, 2.5


def is_scattered(shown_MHW: np.ndarray) -> bool:
    """Returns whether random ellipses can stand for a label's pixels in these masks."""
    shown_MHW = shown_MHW[shown_MHW.any((1, 2))]
    if not len(shown_MHW):
        return False
    density_HW, mean = shown_MHW.mean(0), shown_MHW.mean()
    tiles = functional.adaptive_avg_pool2d(torch.from_numpy(density_HW)[None], _TILES)
    is_everywhere = float(tiles.min()) >= _TILE_SHARE_MIN * mean
    if not is_everywhere or density_HW.var() >= _FIXED_SHARE_MAX * mean * (1 - mean):
        return False
    objects = [*map(_objects, shown_MHW)]
    count = np.median([areas_N.sum() ** 2 / (areas_N**2).sum() for areas_N, _ in objects])
    roundness = np.median([np.average(of_N, weights=areas_N) for areas_N, of_N in objects])
    return bool(count >= _OBJECTS_MIN and roundness >= _ROUNDNESS_MIN)


def fineness(shown_HW: np.ndarray) -> float:
    """Returns the logarithm of how often a typical object fits across the image."""
    if not shown_HW.any():
        return _FINENESS_USUAL
    areas_N, roundness_N = _objects(shown_HW)
    # Objects that touch are less round, and count as several.
    diameter = 2 * math.sqrt((areas_N * roundness_N).mean() / math.pi)
    return max(_FINENESS_MIN, math.log(len(shown_HW) / diameter))


def _objects(shown_HW: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Returns the area and the roundness of each connected region."""
    from scipy import ndimage  # slow to import

    numbers = ndimage.label(shown_HW)[0][shown_HW] - 1
    areas_N = np.bincount(numbers)
    variances_N = np.full(len(areas_N), 1 / 6)  # that of one pixel
    for places in np.nonzero(shown_HW):
        offsets = places - (np.bincount(numbers, places) / areas_N)[numbers]
        variances_N += np.bincount(numbers, offsets**2) / areas_N
    return areas_N, areas_N / (2 * math.pi * variances_N)
