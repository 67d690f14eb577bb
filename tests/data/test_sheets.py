"""Sheets of samples, laid out again."""

import io

import numpy as np
import pytest
from PIL import Image

from p2pgan.data.sheets import gif, png_sheet, rearranged

SHEET = png_sheet(np.linspace(-1, 1, 6, dtype="f4").repeat(64).reshape(6, 1, 8, 8), 3)


def test_images_keep_their_order_and_do_not_bleed():
    pixels = np.array(Image.open(io.BytesIO(rearranged(SHEET, 6, 3, 4, 2))))
    assert pixels.shape == (130, 130, 4)
    tiles = [{*pixels[y : y + 64, x : x + 64, 0].flat} for y in (0, 66) for x in (0, 66)]
    assert tiles == [{0}, {51}, {102}, {153}]
    assert not pixels[64:66, :, 3].any()


@pytest.mark.parametrize(
    ("size", "count", "columns"),
    [(0, 6, 3), (50, 6, 3), (None, 0, 3), (None, 6, 0), (None, 99, 99)],
)
def test_what_is_no_such_sheet_gives_none(size, count, columns):
    assert rearranged(SHEET[:size], count, columns, 4, 2) is None


def pixels(png):
    return np.asarray(Image.open(io.BytesIO(png)))


@pytest.mark.parametrize("channels", [1, 3])
def test_every_image_stands_in_its_place_pixel_for_pixel(channels):
    levels = np.arange(5 * channels * 2 * 3).reshape(5, channels, 2, 3).astype(np.float32)
    found = pixels(png_sheet(levels / 127.5 - 1, columns=2))
    assert found.shape[:2] == (6, 6)
    found = found.reshape(6, 6, channels)
    for index, image_CHW in enumerate(levels):
        y, x = 2 * (index // 2), 3 * (index % 2)
        assert np.array_equal(found[y : y + 2, x : x + 3], image_CHW.transpose(1, 2, 0))
    assert not found[4:, 3:].any()


def test_a_diverged_generator_is_black_and_values_beyond_are_cut():
    values = np.array([np.nan, -7, -1, 1, 7, np.inf], dtype=np.float32).reshape(1, 1, 1, 6)
    assert pixels(png_sheet(values, columns=1)).tolist() == [[0, 0, 0, 255, 255, 255]]


def test_an_animation_loops_through_its_frames_at_the_given_pace():
    frames = [np.full((2, 3, 3), gray, np.uint8) for gray in (7, 99)]
    with Image.open(io.BytesIO(gif(frames, 120))) as found:
        assert (found.n_frames, found.info["duration"], found.info["loop"]) == (2, 120, 0)
        found.seek(1)
        assert np.array_equal(found.convert("RGB"), frames[1])
