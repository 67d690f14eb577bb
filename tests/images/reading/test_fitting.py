"""Resizing and ordering in memory; the tests of the cache cover reading from files."""

from collections import Counter

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.data.arrays import ArrayPart
from p2pgan.images.reading import fitting
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.tree import ImageEntry


@given(st.lists(st.booleans(), max_size=20))
def test_test_images_move_to_the_front_in_order(flags):
    pixels = np.arange(len(flags), dtype=np.uint8).reshape(-1, 1, 1, 1)
    assert fitting.tests_first(Rules(), pixels, np.array(flags, dtype=bool)) == sum(flags)
    assert pixels.ravel().tolist() == sorted(range(len(flags)), key=lambda i: not flags[i])


def test_arrays_keep_order_and_labels_across_threads():
    greys = np.arange(fitting.ARRAYS_AT_ONCE + 5, dtype=np.uint8)
    part = ArrayPart(np.tile(greys[:, None, None, None], (1, 1, 6, 8)), list(map(str, greys)))
    found = fitting.fitted_arrays(Rules(), [part], (3, 4, 4))
    assert np.array_equal(found.pixels, np.tile(greys[:, None, None, None], (1, 3, 4, 4)))
    assert [file.label for file in found.files] == part.labels


def images_of(ranges, axis="auto", **more):
    """Returns images of two pixels, named by their places."""
    files = [ImageEntry((f"{place}.png",), (0, 0, 0)) for place in range(len(ranges))]
    return fitting.FittedImages(
        np.uint8(ranges)[:, None, None], files, (), (), (), Rules(axis=axis), **more
    )


def test_removed_images_take_their_facts_along_and_are_counted_and_shown():
    images = images_of([(1, 2), (3, 4), (5, 6)], patients="abc", left_out=Counter(blank=4))
    rest = images.without({"blank": [0]})
    assert (rest.pixels.ravel().tolist(), rest.patients) == ([3, 4, 5, 6], ["b", "c"])
    assert (rest.left_out, rest.examples["blank"].ravel().tolist()) == ({"blank": 5}, [1, 2])


def test_flat_and_blank_images_are_named():
    flat, blank = images_of([(0, 255), (90, 100), (70, 70), (0, 0)]).remarks
    assert "1 of 4 images, such as `1.png`, have almost no contrast" in flat
    assert "2 of 4 images, such as `2.png`, are blank" in blank


@pytest.mark.parametrize(("axis", "count"), [("auto", 1), ("each", 0)])
def test_mixed_planes_get_a_warning_unless_the_user_chose_them(axis, count):
    images = images_of([(0, 255)] * 3, axis, notes=[("axial",), ("coronal",), ("axial",)])
    assert ["1 coronal, 2 axial" in line for line in images.remarks] == [True] * count


@pytest.mark.parametrize(
    ("fit", "row", "notes"),
    [
        ("crop", [200] * 4, ("cropped",)),
        ("pad", [0, 200, 200, 0], ("much padded",)),
        ("stretch", [200] * 4, ()),
    ],
)
def test_a_tall_image_is_fitted_as_the_setting_says(fit, row, notes):
    found = fitting.fitted_arrays(
        Rules(fit=fit), [ArrayPart(np.full((1, 1, 8, 4), 200, "u1"), [])], (1, 4, 4)
    )
    assert (found.pixels[0, 0].tolist(), found.notes) == ([row] * 4, [notes])
