"""Compares two sets of masks by their labels' frequency, area, objects, place and neighbors.

A run thus checks the masks that it generates, and a site those that a layout would draw.

Shape letters: M masks, H W mask, N objects, R shuffles.
"""

import math
from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

import numpy as np

from p2pgan.config.image_form import VOID

Trait = Literal["frequency", "area", "objects", "thinness", "x", "y", "spread", "contact"]

_RATIOS: Final[dict[Trait, float]] = {"area": 1.5, "objects": 1.5, "thinness": 1 / 0.85}
"""The factors by which the geometric means of these traits may differ."""

_MARGINS: Final[dict[Trait, float]] = {
    "frequency": 0.2,
    "x": 0.1,
    "y": 0.1,
    "spread": 0.08,
    "contact": 0.2,
}
"""By how much the means of these shares, of the masks, the side or the outline, may differ."""

_RARER_MAX: Final = 2 / 3
"""A rare label may be this much less frequent in one set than in the other."""

_MASKS_MIN: Final = 5
"""Fewer masks say too little, and their mean would describe single patients."""

_SHUFFLES, _CHANCE_MAX = 4000, 0.001
"""How often the two sets are dealt anew, and the share of deals that may differ as much."""


class UnlikeTrait(NamedTuple):
    """A trait in which a label of some masks is unlike that of the real ones."""

    label: int
    trait: Trait
    neighbor: int
    """For `contact`, the number of the label that it touches."""
    real: float
    made: float


def differences(real_MHW: np.ndarray, made_MHW: np.ndarray, labels: int) -> list[UnlikeTrait]:
    """Returns the differences that are large, and beyond chance, the largest first."""
    found = dict[UnlikeTrait, float]()
    for label in range(1, 1 + labels):
        real, made = (_traits(masks_MHW, label, labels) for masks_MHW in (real_MHW, made_MHW))
        for (trait, neighbor), real_M in real.items():
            made_M = made.get((trait, neighbor), [])
            if min(len(real_M), len(made_M)) < _MASKS_MIN:
                continue
            both = [np.log(one) if trait in _RATIOS else np.array(one) for one in (real_M, made_M)]
            means = [float(one.mean()) for one in both]
            most = math.log(_RATIOS[trait]) if trait in _RATIOS else _MARGINS[trait]
            if trait == "frequency" and max(means):
                most = min(most, _RARER_MAX * max(means))
            excess = abs(means[0] - means[1]) / most
            if excess > 1 and _is_beyond_chance(*both):
                shown = map(math.exp, means) if trait in _RATIOS else means
                found[UnlikeTrait(label, trait, neighbor, *shown)] = excess
    return sorted(found, key=found.__getitem__, reverse=True)


def _is_beyond_chance(one_M: np.ndarray, other_M: np.ndarray) -> bool:
    """Returns whether two means differ by a permutation test, which is valid for few masks too."""
    both_M = np.concatenate([one_M, other_M])
    both_M = both_M - both_M.mean()
    dealt_RM = np.random.default_rng(0).permuted(np.tile(both_M, (_SHUFFLES, 1)), axis=1)
    sums_R, seen = dealt_RM[:, : len(one_M)].sum(1), both_M[: len(one_M)].sum()
    return bool((np.abs(sums_R) >= 0.999 * abs(seen)).mean() <= _CHANCE_MAX)


def _traits(masks_MHW: np.ndarray, label: int, labels: int) -> dict[tuple[Trait, int], list[float]]:
    """Returns each trait of a label in the masks that show it, and its frequency in all."""
    shows_M = (masks_MHW == label).any((1, 2))
    traits: dict[tuple[Trait, int], list[float]] = {("frequency", 0): [*map(float, shows_M)]}
    for mask_HW in masks_MHW[shows_M]:
        for trait, value in _shape_and_place(mask_HW == label):
            traits.setdefault((trait, 0), []).append(value)
        for neighbor, share in _contacts(mask_HW, label, labels):
            traits.setdefault(("contact", neighbor), []).append(share)
    return traits


def _shape_and_place(shown_HW: np.ndarray) -> Iterator[tuple[Trait, float]]:
    areas_N, roundness_N = objects_of(shown_HW, with_corners=True)
    yield "area", float(shown_HW.mean())
    yield "objects", object_count(areas_N)
    # This is the length over the width of an ellipse that is as round as the typical object.
    order = np.argsort(roundness_N)
    typical = order[np.searchsorted(areas_N[order].cumsum(), areas_N.sum() / 2)]
    roundness = min(1, float(roundness_N[typical]))
    yield "thinness", (1 + math.sqrt(1 - roundness**2)) / roundness
    places = (np.argwhere(shown_HW) + 0.5) / shown_HW.shape
    yield "y", float(places[:, 0].mean())
    yield "x", float(places[:, 1].mean())
    yield "spread", float(np.linalg.norm(places - 0.5, axis=1).mean())


def _contacts(mask_HW: np.ndarray, label: int, labels: int) -> Iterator[tuple[int, float]]:
    """Yields the share of a label's outline that touches each other label."""
    pairs = (mask_HW[1:], mask_HW[:-1]), (mask_HW[:, 1:], mask_HW[:, :-1])
    sides = [*pairs, *(pair[::-1] for pair in pairs)]
    touched = np.concatenate([other[(own == label) & (other != label)] for own, other in sides])
    counts = np.bincount(touched[touched != VOID], minlength=1 + labels)
    if counts.any():
        shares = counts / counts.sum()
        yield from ((one, float(shares[one])) for one in range(1, 1 + labels) if one != label)


def object_count(areas_N: np.ndarray) -> float:
    """Returns the number of objects with these areas, where specks hardly count."""
    return float(areas_N.sum() ** 2 / (areas_N**2).sum())


def objects_of(
    shown_HW: np.ndarray, *, with_corners: bool = False
) -> tuple[np.ndarray, np.ndarray]:
    """Returns the area and the roundness of each connected region. A disc has the roundness 1.

    `with_corners`, pixels that touch only there are connected, as those of a thin line are.
    """
    from scipy import ndimage  # slow to import

    numbers = ndimage.label(shown_HW, np.ones((3, 3)) if with_corners else None)[0][shown_HW] - 1
    areas_N = np.bincount(numbers)
    variances_N = np.full(len(areas_N), 1 / 6)  # that of one pixel
    for places in np.nonzero(shown_HW):
        offsets = places - (np.bincount(numbers, places) / areas_N)[numbers]
        variances_N += np.bincount(numbers, offsets**2) / areas_N
    return areas_N, areas_N / (2 * math.pi * variances_N)
