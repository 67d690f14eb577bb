"""Masks of one kind are alike, and a clear change is named by its trait."""

import numpy as np
import pytest

from p2pgan.config.image_form import VOID
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.mask_likeness import differences


def cells(rng, count=4, radii=(4, 3), places=(0, 40), *, is_nested=True, chance=1):
    """Returns masks of cells, each with a nucleus that lies within it or anywhere."""
    masks = np.zeros((30, 40, 40), np.uint8)
    for mask in masks[: round(chance * len(masks))]:
        middles = rng.uniform(*places, (count, 2))
        nuclei = middles if is_nested else rng.uniform(*places, (count, 2))
        for label, some, size in ((1, middles, radii), (2, nuclei, 1.5)):
            offsets = np.stack(np.mgrid[:40, :40], -1) - some[:, None, None]
            mask[(np.linalg.norm(offsets / size, axis=3) < 1).any(0)] = label
    return masks


@pytest.mark.parametrize(
    ("change", "trait"),
    [
        ({"radii": (6.5, 5)}, "area"),
        ({"count": 1, "radii": (8, 6)}, "objects"),
        ({"radii": (7, 2)}, "thinness"),
        ({"places": (0, 20)}, "x"),
        ({"places": (12, 28)}, "spread"),
        ({"is_nested": False}, "contact"),
        ({"chance": 0.4}, "frequency"),
        ({"chance": 0}, "frequency"),
    ],
)
@pytest.mark.parametrize("seed", range(2))
def test_a_clear_change_is_named(seed, change, trait):
    rng = np.random.default_rng(seed)
    assert trait in {one.trait for one in differences(cells(rng), cells(rng, **change), 2)}


def test_few_or_many_masks_of_one_kind_are_seldom_called_unlike():
    masks, rng = drawn_shapes(0, 200, side=24)[1], np.random.default_rng(0)
    splits = [(rng.permutation(masks), count) for count in (1, 5, 10, 40) * 5]
    assert sum(bool(differences(one[:count], one[-40:], 4)) for one, count in splits) <= 1


def test_void_pixels_are_no_neighbors():
    masks = cells(np.random.default_rng(0))
    real = masks.copy()
    real[:, ::2][real[:, ::2] == 1] = VOID
    assert not [one for one in differences(real, masks, 2) if one.label == 2]


@pytest.mark.parametrize("count", [13, 19, 60])
def test_a_label_that_is_never_generated_is_reported_even_if_it_is_rare(count):
    real = np.zeros((96, 8, 8), np.uint8)
    real[:count, 2:5, 2:5] = 1
    assert differences(real, 0 * real, 2) == [(1, "frequency", 0, count / 96, 0)]
