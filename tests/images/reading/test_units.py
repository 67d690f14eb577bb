"""Samples are written in the units of the images that they were learned from."""

import io

import numpy as np
import pytest
import tifffile

from p2pgan.config.image_form import Levels, Units
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.units import common_units, encoded, in_units


@pytest.mark.parametrize(
    ("units", "kind", "values"),
    [
        (Units(0, 4000, False), np.uint16, [0, 3000, 4000]),
        (Units(4000, 0, False), np.uint16, [4000, 1000, 0]),
        (Units(-160, 240, False), np.int16, [-160, 140, 240]),
        (Units(0, 1, True), np.float32, [0, 0.75, 1]),
        (Units(0, 100_000, False), np.float32, [0, 75_000, 100_000]),
    ],
)
def test_samples_get_the_first_number_type_that_holds_their_units(units, kind, values):
    found = in_units(np.array([-1, 0.5, 3]), units)
    assert (found.dtype, found.tolist()) == (kind, values)


@pytest.mark.parametrize(("channels", "kind"), [(1, np.int16), (1, np.float32), (3, np.int16)])
def test_a_tiff_file_keeps_the_values_and_their_type(channels, kind):
    values = np.arange(-4, 10 * channels - 4).reshape(channels, 2, 5).astype(kind)
    suffix, content = encoded(values)
    found = np.atleast_3d(tifffile.imread(io.BytesIO(content)))
    assert (suffix, found.dtype) == (".tif", kind)
    assert np.array_equal(found, values.transpose(1, 2, 0))


@pytest.mark.parametrize(("is_negative", "ends"), [(False, (10, 900)), (True, (900, 10))])
def test_a_private_run_has_the_units_of_its_window_if_most_files_are_deep(is_negative, ends):
    files = [[Levels("integers", 0, 4000, is_negative=is_negative)]] * 2
    rules = Rules(is_private=True, window="10..900")
    assert common_units(rules, files, 3) == str(Units(*ends, False))
    assert common_units(rules, files, 4) is None
