"""Tells the stray values in a site's masks from its labels, and replaces them.

A brush or a resizing leaves values that nobody has meant. Being small does not make a value stray,
since a real label may be small too. It is stray if it is one of these:

- a speck in a few masks, whose shade can hardly be told from the background's or a label's;
- a value that occurs only in the few masks with soft edges, and forms no flat region there;
- a few pixels in a single one of many masks.

Shape letters: H W mask, K values that are meant, N stray pixels.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from p2pgan.config._mask_labels import INDEX_MAX
from p2pgan.data.images._mask_agreement import NEAR
from p2pgan.data.images._mask_pixels import Values, unpacked

EDGE: Final = 3
"""The width in pixels of a soft edge."""

_SPECK_PIXELS, _SPECK_SHARE = 9, 0.02
"""A speck has at most so many pixels, or this share of those of its mask that are not 0."""

_MASKS_MIN: Final = 10
"""Among fewer masks, it says nothing that only one has a value."""

_SHARE_MAX: Final = 0.01
"""Specks that together have a larger share of the pixels that are not 0 are what the masks show."""


class Held(NamedTuple):
    """What one mask holds."""

    sizes: Mapping[int, int]
    """The number of pixels of each value."""
    solids: Collection[int] | None = None
    """The values of its flat regions, if it has soft edges."""


def meant_values(masks: Sequence[Held], named: Collection[int]) -> set[int]:
    """Returns the values of a site's masks that are not stray. The `named` ones never are."""
    crisp = [mask.sizes for mask in masks if mask.solids is None]
    sizes, larger = defaultdict[int, list[int]](list), Counter[int]()
    for mask in crisp:
        shown = sum(size for value, size in mask.items() if value)
        for value, size in mask.items():
            sizes[value].append(size)
            larger[value] += size > max(_SPECK_PIXELS, _SPECK_SHARE * shown)
    filled = sum(any(mask) for mask in crisp)
    sure = {0, *named, *(one for one in sizes if larger[one] or 2 * len(sizes[one]) >= filled)}
    # Small numbers are indices, of which neighboring ones mean different things.
    are_shades = len(sure) > 1 and min(sure - {0}) > INDEX_MAX

    def is_stray(value: int) -> bool:
        is_lone = len(sizes[value]) == 1 and sizes[value][0] <= _SPECK_PIXELS
        return (is_lone and filled >= _MASKS_MIN) or (are_shades and _is_near(value, sure))

    strays = {*filter(is_stray, sizes.keys() - sure)}
    pixels = {value: sum(each) for value, each in sizes.items() if value}
    if sum(pixels[value] for value in strays) > _SHARE_MAX * sum(pixels.values()):
        strays = set()
    meant = sure | (sizes.keys() - strays)
    for soft in masks:
        if soft.solids is not None and not are_shades:
            meant |= {*soft.sizes}
        for value in soft.solids or ():
            meant |= set() if _is_near(value, meant) else {value}
    return meant


def _is_near(value: int, others: Collection[int]) -> bool:
    return bool(np.abs(unpacked([*others]) - unpacked(value)).max(axis=1).min() < NEAR)


def without_strays(values_HW: Values, meant: Sequence[int]) -> Values:
    """Gives each pixel whose value is not `meant` the most similar value of those around it."""
    from scipy import ndimage  # slow to import

    is_stray_HW = ~np.isin(values_HW, meant)
    targets_K = np.intersect1d(values_HW, meant) if not is_stray_HW.all() else np.array(meant)
    offsets_KN3 = unpacked(targets_K)[:, None] - unpacked(values_HW[is_stray_HW])
    distances_KN = np.abs(offsets_KN3).max(axis=2).astype(float)
    is_near_KN = np.stack(
        [ndimage.maximum_filter(values_HW == one, 2 * EDGE + 1)[is_stray_HW] for one in targets_K]
    )
    distances_KN[~is_near_KN & is_near_KN.any(axis=0)] = np.inf
    clean_HW = values_HW.copy()
    clean_HW[is_stray_HW] = targets_K[distances_KN.argmin(axis=0)]
    return clean_HW
