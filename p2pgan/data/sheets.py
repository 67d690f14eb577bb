"""Sample sheets: images tiled into a PNG file with any masks over them, and animated GIFs.

K images, C channels, H and W pixels.
"""

import io
import math
from collections.abc import Iterable
from typing import Final

import numpy as np
import numpy.typing as npt
from PIL import Image

from p2pgan.config.image_form import VOID, Meaning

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
    except OSError, ValueError, SyntaxError, Image.DecompressionBombError:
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


COLORS: Final = {
    "red": "e6194b",
    "green": "3cb44b",
    "blue": "4363d8",
    "yellow": "ffe119",
    "magenta": "f032e6",
    "cyan": "42d4f4",
    "orange": "f58231",
    "purple": "911eb4",
    "lime": "bfef45",
    "pink": "fabed4",
    "teal": "469990",
    "lavender": "dcbeff",
    "brown": "9a6324",
    "mint": "aaffc3",
    "maroon": "800000",
    "olive": "808000",
}
"""The color of each label, in the order of the label numbers, unless the masks have colors."""

_FILL: Final = 0.3
"""The opacity of a label within its outline, through which the image must still show."""


def own_colors(meaning: Meaning) -> list[tuple[int, ...]]:
    """Returns the color that each label has in the masks; none if they hold numbers."""
    return [value for value in meaning.written_values()[1:] if isinstance(value, tuple)]


def overlaid(
    images_KCHW: np.ndarray, masks_KHW: np.ndarray, meaning: Meaning | None = None
) -> np.ndarray:
    """Returns the images with each label tinted and outlined in its color, `[K, 3, H, W]`.

    The images are gray or RGB floats in [-1, 1], as is the result. The masks hold label numbers,
    and the background and void pixels are left as they are. An outline lies on the label's own
    outermost pixels.
    """
    masks_KHW = np.where(masks_KHW == VOID, 0, masks_KHW).astype(np.int64)
    colors = own_colors(meaning or Meaning()) or [(*bytes.fromhex(one),) for one in COLORS.values()]
    palette = np.array([(0, 0, 0), *colors]) / 127.5 - 1
    colors_KCHW = palette[masks_KHW].transpose(0, 3, 1, 2)
    around = np.pad(masks_KHW, ((0, 0), (1, 1), (1, 1)), mode="edge")
    neighbors = around[:, :-2, 1:-1], around[:, 2:, 1:-1], around[:, 1:-1, :-2], around[:, 1:-1, 2:]
    is_outline_KHW = np.any([neighbor != masks_KHW for neighbor in neighbors], axis=0)
    opacity_K1HW = (np.where(is_outline_KHW, 1.0, _FILL) * (masks_KHW > 0))[:, None]
    mixed_KCHW = (1 - opacity_K1HW) * np.asarray(images_KCHW) + opacity_K1HW * colors_KCHW
    return np.asarray(mixed_KCHW, dtype=np.float32)


def mask_file(mask: np.ndarray) -> tuple[str, bytes]:
    """Returns the suffix and content of a mask's file: PNG, or TIFF for more than 16 bits."""
    file, is_png = io.BytesIO(), mask.itemsize <= 2
    Image.fromarray(mask).save(file, "PNG" if is_png else "TIFF")
    return ".png" if is_png else ".tif", file.getvalue()
