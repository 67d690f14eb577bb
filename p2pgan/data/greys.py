"""White levels of greyscale images with more than 8 bits.

Files do not record how many bits they use. Each image is scaled by the smallest common white
level that fits; `evened` then rescales a folder to one level, so that dark scans stay dark.
"""

from typing import Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.formats import ImagesU8

WHITES: Final = (255, 1023, 4095, 16_383, 65_535)
"""Brightest values of scanners and cameras: 8, 10, 12, 14 and 16 bits."""

FLOAT_WHITES: Final = (1, 2, 4, 8, 16, *WHITES)

OVERSHOOT: Final = 0.1
"""Share of white by which resampled floats may exceed their range; the excess is clipped."""

OUTLIER_SHARE: Final = 0.05
OUTLIER_FACTOR: Final = 8
"""That share of images (at least one) keeps its own white if it exceeds the rest by this factor."""

Whites = npt.NDArray[np.int64]
Flags = npt.NDArray[np.bool_]


def white_of(lowest: float, highest: float, *, is_float: bool) -> int:
    """The white level of an image with this value range.

    Raises:
        ValueError: if no level fits.
    """
    whites, slack = (FLOAT_WHITES, OVERSHOOT) if is_float else ((1, *WHITES), 0)
    white = next((white for white in whites if highest <= white * (1 + slack)), 0)
    if white and lowest >= -slack * max(1, highest):
        return white
    raise ValueError(f"values from {lowest:g} to {highest:g}, where greys lie in 0 … 65535")


def evened(pixels: ImagesU8, whites: Whites, negatives: Flags, floats: Flags) -> Whites:
    """Brings greys of more than 8 bits to a common white, in place.

    Floats and whole numbers have one each, and floats in 0 … 1 keep theirs unless they are the few
    dark images among other floats.

    Args:
        pixels: `[M, C, H, W]`, each by its own white.
        whites: of each image; 0 for one of 8 bits.
        negatives: which images have 0 for white.
        floats: which had floats.
    Returns:
        The value that is 255 now in each image; 0 for one of 8 bits.
    """
    common = whites.copy()
    units = floats & (whites == 1)
    scaled = floats & ~units if 4 * units.sum() >= floats.sum() else floats
    for group in ((whites > 0) & ~floats, scaled):
        if group.any():
            common[group] = np.maximum(whites[group], _common(whites[group]))
    for place in np.flatnonzero((whites < common) | negatives).tolist():
        levels = pixels[place] * (whites[place] / common[place])
        pixels[place] = np.rint(255 - levels if negatives[place] else levels)
    return common


def _common(whites: Whites) -> int:
    """The highest white level, ignoring outliers and blank images."""
    ordered = np.sort(whites[whites > 1])
    if len(ordered) < 4:
        return int(whites.max())
    usual = ordered[-1 - max(1, int(OUTLIER_SHARE * len(ordered)))]
    return int(ordered[ordered < OUTLIER_FACTOR * usual][-1])
