"""One odd image does not darken a folder."""

import numpy as np
import pytest
from PIL import Image

from p2pgan.data.fitting import fitted
from p2pgan.data.tree import images_below


def read(folder, *highest, lowest=0):
    """The brightest level of ramps up to each value, as floats or whole numbers; the remarks."""
    for number, value in enumerate(highest):
        kind = np.float32 if isinstance(value, float) else np.uint16
        ramp = np.linspace(lowest, value, 64).reshape(8, 8).astype(kind)
        Image.fromarray(ramp).save(folder / f"{number}.tif")
    found = fitted(images_below(folder), (1, 8, 8))
    return found.pixels.max(axis=(1, 2, 3)).tolist(), " ".join(found.remarks)


@pytest.mark.parametrize("white", [1.0, 255.0])
def test_floats_a_little_outside_their_range_are_cut_off(tmp_path, white):
    levels, _ = read(tmp_path, white, 0.4 * white, 1.03 * white, lowest=-0.02 * white)
    assert levels == [255, 102, 255]


@pytest.mark.parametrize(
    ("usual", "odd"),
    [(1.0, 1.3), (1.0, 3.0), (1.0, 250.0), (1.0, 4000), (4095, 65535), (4095, 1.0)],
)
def test_an_image_of_another_range_keeps_its_own_and_is_named(tmp_path, usual, odd):
    levels, remarks = read(tmp_path, *[usual] * 5, odd)
    assert levels[:5] == [255] * 5
    assert levels[5] > 127
    assert "in 1 of them, such as `5.tif`" in remarks


@pytest.mark.parametrize("kind", [int, float])
def test_a_nearly_black_image_stays_so(tmp_path, kind):
    assert read(tmp_path, *map(kind, [255] * 5 + [1]))[0] == [255] * 5 + [1]


def test_a_folder_that_is_half_dark_is_told_of(tmp_path):
    assert "3 of the images are dark" in read(tmp_path, *[4095, 65535] * 3)[1]
