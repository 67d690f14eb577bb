"""Sheets of samples, laid out again."""

import io

import numpy as np
import pytest
from PIL import Image

from p2pgan.data.picture import png_sheet
from p2pgan.data.sheets import rearranged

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
