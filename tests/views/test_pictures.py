"""Pictures are PNGs of a sensible size that show what they were given."""

import math
import sys
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from p2pgan.data.sheets import png_sheet
from p2pgan.errors import RecordError
from p2pgan.views.pictures import image_grid, png, rows_figure, smoothed_sheet, tiles


def pixels(path):
    """The picture, read back."""
    from matplotlib.image import imread

    assert path.read_bytes().startswith(b"\x89PNG\r\n\x1a\n")
    picture = imread(path)
    return picture[..., :3]


def test_tiles_are_enlarged_by_a_whole_factor_and_set_apart():
    images_KCHW = np.full((3, 1, 8, 8), -1.0)
    images_KCHW[1] = 1.0
    canvas = tiles(images_KCHW, columns=2)
    assert canvas.shape == (4 + 2 * 52, 4 + 2 * 52, 3)
    assert (canvas[4:52, 4:52] == 0).all()
    assert (canvas[4:52, 56:104] == 1).all()
    assert (canvas[56:104, 4:52] == 0).all()
    assert (canvas[56:104, 56:104] == 1).all()
    assert (canvas[52:56] == 1).all()


def test_small_images_are_enlarged_bicubically():
    image = np.random.default_rng(0).random((8, 6), np.float32)
    wanted = np.asarray(Image.fromarray(image).resize((36, 48), Image.Resampling.BICUBIC))
    drawn = tiles(2 * image[None, None] - 1, 1)[4:-4, 4:-4, 0]
    np.testing.assert_allclose(drawn, wanted.clip(0, 1), atol=1e-5)


@pytest.mark.parametrize("channels", [1, 3])
def test_a_saved_sheet_is_smoothed_image_by_image(tmp_path, channels):
    images = 2 * np.random.default_rng(0).random((5, channels, 8, 8), np.float32) - 1
    sheet = png_sheet(images, 3)
    (tmp_path / "x.png").write_bytes(smoothed_sheet(sheet, 5, 3))
    np.testing.assert_allclose(pixels(tmp_path / "x.png"), tiles(images, 3), atol=0.01)
    for file, count, columns in [(sheet[:60], 5, 3), (sheet, 5, 5), (sheet, 5, 0)]:
        assert smoothed_sheet(file, count, columns) == file


def test_colors_keep_their_channels_and_rows_their_order():
    images_KCHW = np.zeros((1, 3, 48, 48))
    images_KCHW[0, 0, 0, :] = 1.0
    canvas = tiles(images_KCHW, columns=1)
    assert canvas[4, 4].tolist() == [1.0, 0.5, 0.5]
    assert canvas[5, 4].tolist() == [0.5, 0.5, 0.5]


def test_values_beyond_the_range_are_cut_and_nan_is_black():
    images_KCHW = np.array([math.nan, math.inf, -7.0, 0.0]).reshape(4, 1, 1, 1)
    assert tiles(images_KCHW, columns=4)[10, [10, 62, 114, 166], 0].tolist() == [0, 1, 0, 0.5]


@pytest.mark.parametrize(("count", "rows", "columns"), [(1, 1, 1), (5, 2, 3), (9, 3, 3)])
def test_an_image_grid_is_near_square(tmp_path, count, rows, columns):
    image_grid(np.zeros((count, 1, 8, 8), dtype=np.float32), tmp_path / "x.png")
    picture = pixels(tmp_path / "x.png")
    assert picture.shape == (4 + rows * 52, 4 + columns * 52, 3)
    np.testing.assert_allclose(picture[10, 10], 0.5, atol=0.01)


def test_each_label_gets_a_row_of_images_in_order(tmp_path):
    images = {f"n{index}": np.full((4, 1, 8, 8), level) for index, level in ((2, -0.9), (10, 0.9))}
    (tmp_path / "x.png").write_bytes(png(rows_figure(images, "what they are")))
    picture = pixels(tmp_path / "x.png")
    assert 2 * 52 < picture.shape[0] < 2 * 52 + 100
    assert 4 * 52 < picture.shape[1] < 4 * 52 + 150
    right = picture[:, 4 * 52].mean(axis=1)
    dark, bright = np.abs(right - 0.05) < 0.01, np.abs(right - 0.95) < 0.01
    assert dark.sum() == bright.sum() == 48
    assert np.flatnonzero(dark).max() < np.flatnonzero(bright).min()


@pytest.mark.slow
def test_a_long_title_is_broken_and_does_not_widen_the_picture(tmp_path):
    images = {"a": np.zeros((4, 1, 8, 8)), "b": np.zeros((4, 1, 8, 8))}
    for name, title in (("short", "what"), ("long", "what they are, at length, " * 4)):
        (tmp_path / f"{name}.png").write_bytes(png(rows_figure(images, title)))
    short, long = (pixels(tmp_path / f"{name}.png").shape for name in ("short", "long"))
    assert long[1] == short[1]
    assert long[0] > short[0] + 40


def test_a_place_that_takes_no_picture_is_named():
    with pytest.raises(RecordError, match=r"at /proc/none/x\.png"):
        image_grid(np.zeros((1, 1, 8, 8)), Path("/proc/none/x.png"))


def test_nothing_global_is_used():
    """pyplot keeps figures, and may look for a display."""
    assert "matplotlib.pyplot" not in sys.modules
