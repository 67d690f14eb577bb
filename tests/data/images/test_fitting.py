"""Resizing and ordering in memory; the tests of the cache cover reading from files."""

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.data.images import fitting
from p2pgan.data.images.arrays import ArrayPart


@given(st.lists(st.booleans(), max_size=20))
def test_test_images_move_to_the_front_in_order(flags):
    pixels = np.arange(len(flags), dtype=np.uint8).reshape(-1, 1, 1, 1)
    assert fitting.tests_first(pixels, np.array(flags, dtype=bool)) == sum(flags)
    assert pixels.ravel().tolist() == sorted(range(len(flags)), key=lambda i: not flags[i])


def test_arrays_keep_order_and_labels_across_threads():
    greys = np.arange(fitting.ARRAYS_AT_ONCE + 5, dtype=np.uint8)
    part = ArrayPart(np.tile(greys[:, None, None, None], (1, 1, 6, 8)), list(map(str, greys)))
    found = fitting.fitted_arrays([part], (3, 4, 4))
    assert np.array_equal(found.pixels, np.tile(greys[:, None, None, None], (1, 3, 4, 4)))
    assert [file.label for file in found.files] == part.labels
