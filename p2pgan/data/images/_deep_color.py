"""Reads color files with 16 bits for each channel, of which Pillow keeps only the upper byte.

A camera of 12 bits would be nearly black that way. Such a file is therefore decoded a second time,
as if its bytes had the opposite order, which yields the lower byte.
"""

import sys
from collections.abc import Iterator
from dataclasses import replace
from typing import IO, Any, Final

import numpy as np
from PIL import Image, ImageOps

from p2pgan.data.images._deep_frames import DicomFrame, measured_frame
from p2pgan.data.images._rules import Rules

_OPPOSITE: Final = {
    "16B": "16L",
    "16L": "16B",
    "16N": "16B" if sys.byteorder == "little" else "16L",
}
"""The endings of Pillow's raw modes with 16 bits, each with that of the opposite byte order."""

_GRAY_WITH_ALPHA: Final = "LA;16B"


def _raw_mode(tile: Any) -> str:
    """Returns how the pixels of one of Pillow's tiles are stored."""
    codec, _, _, arguments = tile
    if codec == "ppm":
        return "RGB;16B" if arguments == ("RGB", 65_535) else ""
    return str(arguments[0] if isinstance(arguments, tuple) and arguments else arguments)


def has_deep_color(opened: Image.Image) -> bool:
    """Returns whether an image that is not loaded yet would lose the lower half of its 16 bits."""
    modes = [_raw_mode(tile).partition(";") for tile in getattr(opened, "tile", None) or ()]
    is_deep = all(len(bands) > 1 and depth in _OPPOSITE for bands, _, depth in modes)
    return opened.mode in ("RGB", "RGBA") and bool(modes) and is_deep


def deep_color_frames(
    rules: Rules, file: IO[bytes], pages: list[int], aspect: float
) -> Iterator[DicomFrame]:
    """Yields these pages of a file that `has_deep_color`, in 8 bits by the run's window."""
    for page in pages:
        upper, lower = (_bytes_of(file, page, is_lower=is_lower) for is_lower in (False, True))
        values = 256 * upper[..., :3].astype(np.uint16) + lower[..., :3]
        frame = measured_frame(rules, values)
        with_alpha = np.concatenate([frame.values, upper[..., 3:]], axis=2)
        yield replace(frame, values=with_alpha, aspect=aspect)


def _bytes_of(file: IO[bytes], page: int, *, is_lower: bool) -> np.ndarray:
    """Returns one of the two bytes of each value of an upright page, `[H, W, 3 or 4]`."""
    file.seek(0)
    with Image.open(file) as opened:
        opened.seek(page)
        stored = _raw_mode(opened.tile[0])
        bands, _, depth = stored.partition(";")
        mode = f"{bands};{_OPPOSITE[depth]}" if is_lower else stored
        is_gray = is_lower and stored == _GRAY_WITH_ALPHA  # it has no opposite
        opened.tile = [_decoded_as(tile, "RGBA" if is_gray else mode) for tile in opened.tile]
        values = np.asarray(ImageOps.exif_transpose(opened))
    return values[..., [1, 1, 1, 3]] if is_gray else values


def _decoded_as(tile: Any, mode: str) -> Any:
    codec, box, offset, arguments = tile
    if codec == "ppm":
        codec, arguments = "raw", mode
    values = codec, box, offset, (mode, *arguments[1:]) if isinstance(arguments, tuple) else mode
    return tile._make(values) if hasattr(tile, "_make") else values  # named from Pillow 11 on
