"""Turns values of more than 8 bits into a frame that can be shown.

Of color with 16 bits, Pillow keeps only the upper byte, so that a camera of 12 bits would be nearly
black. Such a file is decoded a second time, as if its bytes had the opposite order, which yields
the lower byte.
"""

import math
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.data.images import levels as _levels
from p2pgan.data.images.rules import Rules

Values = npt.NDArray[Any]

_NO_DATA: Final = 42113
"""GDAL's tag for the value of pixels without data, as text."""

_GEO_TAGS: Final = (33550, 33922, 34264, 34735)
"""GeoTIFF's tags for the scale of pixels, tie points, a transformation and the key directory."""


@dataclass(frozen=True, eq=False)
class Frame:
    """One 2D image (a frame or slice) of a scan, or a page of more than 8 bits."""

    values: Values
    """`[H, W]` or `[H, W, 3]`, in 8 bits."""
    aspect: float = 1
    """The height of a pixel over its width."""
    notes: tuple[str, ...] = ()
    """The keys of the notes that the user gets about this image."""
    patient: str = ""
    """A digest of the patient's id, or `study` plus a digest of the study's."""
    levels: _levels.Levels | None = None
    """The measure of its gray levels, if `values` were reduced to 8 bits by a window."""
    plane: str = ""
    """The plane in which its volume has thick slices, `any` if it has none, or else empty."""
    region: tuple[slice, ...] = ()
    sides: tuple[int, ...] = ()
    """The part of the stored frame that `values` are, and that frame's height and width."""


def leveled_frame(
    rules: Rules,
    values: Values,
    levels: _levels.Levels,
    *,
    is_negative: bool = False,
    notes: tuple[str, ...] = (),
) -> Frame:
    """Returns an image of more than 8 bits as a display-ready frame."""
    shown, more = _levels.shown(rules, values, levels)
    levels = levels._replace(is_negative=is_negative)
    return Frame(255 - shown if is_negative else shown, notes=notes + more, levels=levels)


def no_data_of(tags: Mapping[int, Any]) -> float | None:
    """Returns the value of a GeoTIFF's empty pixels, NaN if it names none, or else `None`."""
    with suppress(KeyError, ValueError, TypeError):
        return float(tags[_NO_DATA])
    return math.nan if any(tag in tags for tag in _GEO_TAGS) else None


def measured_frame(
    rules: Rules,
    values: Values,
    no_data: float | None = None,
    *,
    is_negative: bool = False,
    notes: tuple[str, ...] = (),
) -> Frame:
    """Returns `leveled_frame` by an image's own measure. Pixels of `no_data` become black."""
    if no_data is None:
        return leveled_frame(
            rules, values, _levels.measured(values), is_negative=is_negative, notes=notes
        )
    with np.errstate(over="ignore"):  # the tag gives the lowest float in rounded digits
        is_empty = np.isnan(values) | np.isclose(values, no_data, rtol=1e-6, atol=0)
    if is_empty.all():
        return Frame(np.zeros(values.shape, np.uint8), notes=(*notes, "blank"))
    levels = _levels.measured(values[~is_empty])
    kind = "floats" if values.dtype.kind == "f" else "integers"  # a map is no CT scan
    levels, filled = _levels.Levels(kind, levels.low, levels.high), np.where(is_empty, 0, values)
    frame = leveled_frame(rules, filled, levels, is_negative=is_negative, notes=notes)
    frame.values[is_empty] = 0
    return frame


def rounded_to_bytes(shown: Values) -> Values:
    levels: Values = np.rint(np.nan_to_num(shown).clip(0, 1) * 255)
    return levels.astype(np.uint8)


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
) -> Iterator[Frame]:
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
