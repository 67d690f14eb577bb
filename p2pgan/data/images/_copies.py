"""Finds the test images that are copies of training images, also in another format or size."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.types import ImagesU8

Flags = npt.NDArray[np.bool_]

_SIDE_MIN: Final = 28
"""Smaller images lack the detail that tells a near copy from a similar image."""

_CELLS: Final = 16
"""The side of the thumbnails by which the nearest training image is found."""

_CELL_ERROR_MAX: Final = 3
"""The number of gray levels by which a cell of a copy's thumbnail may differ."""

_DETAIL_SHARE: Final = 0.33
_DETAIL_SIDE: Final = 64
"""A copy differs from its original by at most this share of what a shift by one pixel changes. The
share shrinks with images below this side, whose pixels are coarser."""

_MEAN_ERROR_MAX: Final = 1.0
"""The number of gray levels by which the mean of a copy may differ."""

_AT_ONCE: Final = 256


def copied_tests(pixels: ImagesU8, digests: Sequence[bytes], is_test: Flags) -> Flags:
    """Returns which images are test images that equal a training image, or nearly do.

    `pixels` is `[M, C, H, W]`, and `digests` are those of its images.
    """
    tests, training = np.flatnonzero(is_test), np.flatnonzero(~is_test)
    known = {digests[place] for place in training.tolist()}
    is_copy: Flags = is_test & np.array([digest in known for digest in digests])
    if not (len(tests) and len(training)) or min(pixels.shape[2:]) < _SIDE_MIN:
        return is_copy
    cells = np.concatenate(
        [_thumbnails(pixels[first : first + _AT_ONCE]) for first in range(0, len(pixels), _AT_ONCE)]
    )
    means = cells.mean(axis=1)
    tests, training = (side[np.argsort(means[side], kind="stable")] for side in (tests, training))
    ordered = means[training]
    for first in range(0, len(tests), _AT_ONCE):
        some = tests[first : first + _AT_ONCE]
        ends = means[some[0]] - _MEAN_ERROR_MAX, means[some[-1]] + _MEAN_ERROR_MAX
        if len(alike := training[slice(*np.searchsorted(ordered, ends))]):
            nearest = _nearest(cells, some, alike)
            errors = np.abs(cells[some].astype(np.int16) - cells[nearest]).max(axis=1)
            is_near = errors <= _CELL_ERROR_MAX
            for test, other in zip(some[is_near], nearest[is_near], strict=True):
                is_copy[test] |= _is_copy(pixels[test], pixels[other])
    return is_copy


def _thumbnails(pixels: ImagesU8) -> ImagesU8:
    """Returns the mean gray of each of up to `_CELLS` by `_CELLS` cells, as `[M, cells]`."""
    count, _, height, width = pixels.shape
    high, wide = (max(4, -(-side // _CELLS)) for side in (height, width))
    rows, columns = height // high, width // wide
    cut = pixels[..., : rows * high, : columns * wide]
    sums = cut.reshape(count, -1, rows, high, columns * wide).sum(axis=3, dtype=np.uint32)
    sums = sums.reshape(count, -1, rows * columns, wide).sum(axis=3)
    means: ImagesU8 = np.rint(_gray(sums.swapaxes(0, 1)) / (high * wide)).astype(np.uint8)
    return means


def _gray(values: np.ndarray) -> np.ndarray:
    """Returns the brightness of values with channels first. JPEG keeps it better than color."""
    if len(values) == 1:
        return np.asarray(values[0], np.float64)
    return np.asarray(0.299 * values[0] + 0.587 * values[1] + 0.114 * values[2])


def _nearest(cells: ImagesU8, tests: np.ndarray, training: np.ndarray) -> np.ndarray:
    """Returns the one of `training` whose thumbnail is nearest to that of each of `tests`."""
    # These sums are whole numbers below 2 ** 24, so every machine finds the same image.
    own = cells[tests].astype(np.float32) - 128
    best, nearest = np.full(len(tests), np.inf), np.zeros(len(tests), np.int64)
    for first in range(0, len(training), 8 * _AT_ONCE):
        some = training[first : first + 8 * _AT_ONCE]
        others = cells[some].astype(np.float32) - 128
        distances = (others**2).sum(axis=1) - 2 * own @ others.T
        is_nearer = distances.min(axis=1) < best
        nearest[is_nearer] = some[distances.argmin(axis=1)][is_nearer]
        best = np.minimum(best, distances.min(axis=1))
    return nearest


def _is_copy(test_CHW: ImagesU8, other_CHW: ImagesU8) -> bool:
    """Returns whether two images agree in their fine detail, as two similar scenes would not."""
    tints = test_CHW.mean(axis=(1, 2)) - other_CHW.mean(axis=(1, 2))
    values = _gray(test_CHW)
    detail = sum((np.diff(values, axis=axis) ** 2).sum() for axis in (0, 1)) / 2
    error = ((values - _gray(other_CHW)) ** 2).sum()
    share = _DETAIL_SHARE * min(1, min(values.shape) / _DETAIL_SIDE)
    return bool(error <= share**2 * detail and np.abs(tints).max() <= _CELL_ERROR_MAX)
