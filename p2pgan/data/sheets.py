"""Sample sheets: images tiled into a PNG file, and animated GIFs.

K images, C channels, H and W pixels.
"""

import io
import math
from collections.abc import Iterable
from typing import Final

import numpy as np
import numpy.typing as npt
from PIL import Image

TILE_PX: Final = 64
"""Smaller images are enlarged to this size: an 8-pixel digit is easier to read when smoothed."""

GAP_PX: Final = 2

PIXELS_MAX: Final = 2**25
"""Size limit of a sheet that is read."""


def png_sheet(images_KCHW: npt.NDArray[np.float32], columns: int) -> bytes:
    """Tiles images in [-1, 1] into a PNG file without gaps; NaN and spare cells are black."""
    count, channels, height, width = images_KCHW.shape
    assert count >= 1
    assert channels in (1, 3)
    rows = math.ceil(count / columns)
    levels = np.nan_to_num(images_KCHW, nan=-1.0).clip(-1, 1) * 127.5 + 127.5
    places = np.zeros((rows * columns, channels, height, width), dtype=np.uint8)
    places[:count] = levels.round()
    grid = places.reshape(rows, columns, channels, height, width).transpose(0, 3, 1, 4, 2)
    pixels = grid.reshape(rows * height, columns * width, channels)
    file = io.BytesIO()
    Image.fromarray(pixels[..., 0] if channels == 1 else pixels).save(file, "PNG")
    return file.getvalue()


def gif(frames_HW3: Iterable[npt.NDArray[np.uint8]], frame_ms: int) -> bytes:
    """Encodes frames as a looping GIF. Each frame has its own 256 colors, so grays are exact."""
    frames = map(Image.fromarray, frames_HW3)
    file = io.BytesIO()
    next(frames).save(
        file, "GIF", save_all=True, append_images=frames, duration=frame_ms, loop=0, optimize=False
    )
    return file.getvalue()


def rearranged(png: bytes, count: int, columns: int, images: int, across: int) -> bytes | None:
    """Rearranges the first images of a PNG image grid into a new grid with transparent gaps.

    Args:
        png: an image grid from `png_sheet`.
        count, columns: its number of images, in total and per row.
        images, across: the new grid's maximum number of images, in total and per row.
    Returns:
        The PNG file, or `None` if `png` is not a valid grid.
    """
    if min(count, columns) < 1:
        return None
    try:
        sheet = Image.open(io.BytesIO(png), formats=["PNG"])
        if sheet.width * sheet.height > PIXELS_MAX:
            return None
        sheet.load()
    except (OSError, ValueError, SyntaxError, Image.DecompressionBombError):
        return None
    width, height = sheet.width // columns, sheet.height // math.ceil(count / columns)
    if not width or not height:
        return None
    images, across = min(images, count), min(across, images, count)
    scale = math.ceil(TILE_PX / max(width, height))
    step_x, step_y = width * scale + GAP_PX, height * scale + GAP_PX
    size = across * step_x - GAP_PX, math.ceil(images / across) * step_y - GAP_PX
    result = Image.new("RGBA", size)
    for index in range(images):
        x, y = index % columns * width, index // columns * height
        tile = sheet.crop((x, y, x + width, y + height))
        tile = tile.resize((width * scale, height * scale), Image.Resampling.BICUBIC)
        result.paste(tile, (index % across * step_x, index // across * step_y))
    file = io.BytesIO()
    result.save(file, "PNG", compress_level=1)
    return file.getvalue()
