"""Sample sheets: images tiled into a PNG file, and animated GIFs.

K images, C channels, H and W pixels.
"""

import io
import math
from typing import Final

from PIL import Image

TILE_PX: Final = 64
"""Smaller images are enlarged to it: a digit of 8 pixels reads better smooth than as blocks."""

GAP_PX: Final = 2

PIXELS_MAX: Final = 2**25
"""Size limit of a sheet that is read."""


def rearranged(png: bytes, count: int, columns: int, images: int, across: int) -> bytes | None:
    """The first images of a sheet as another PNG file, with transparent gaps between them.

    Args:
        png: as `png_sheet` makes it.
        count, columns: its images, and how many stand in a row.
        images, across: the same of the new sheet, at most.
    Returns:
        `None`: it is no such sheet.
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
    made = Image.new("RGBA", size)
    for index in range(images):
        x, y = index % columns * width, index // columns * height
        tile = sheet.crop((x, y, x + width, y + height))
        tile = tile.resize((width * scale, height * scale), Image.Resampling.BICUBIC)
        made.paste(tile, (index % across * step_x, index // across * step_y))
    file = io.BytesIO()
    made.save(file, "PNG", compress_level=1)
    return file.getvalue()
