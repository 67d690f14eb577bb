"""Turns a scan's values of more than 8 bits into a frame that can be shown."""

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.images import _levels
from p2pgan.data.images._rules import Rules

Values = npt.NDArray[Any]

_NO_DATA: Final = 42113
"""GDAL's tag for the value of pixels without data, as text."""

_GEO_TAGS: Final = (33550, 33922, 34264, 34735)
"""GeoTIFF's tags for the scale of pixels, tie points, a transformation and the key directory."""


@dataclass(frozen=True, eq=False)
class DicomFrame:
    """One 2D image (a frame or slice) of a DICOM or NIfTI file."""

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
) -> DicomFrame:
    """Returns an image of more than 8 bits as a display-ready frame."""
    shown, more = _levels.shown(rules, values, levels)
    levels = levels._replace(is_negative=is_negative)
    return DicomFrame(255 - shown if is_negative else shown, notes=notes + more, levels=levels)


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
) -> DicomFrame:
    """Returns `leveled_frame` by an image's own measure. Pixels of `no_data` become black."""
    if no_data is None:
        return leveled_frame(
            rules, values, _levels.measured(values), is_negative=is_negative, notes=notes
        )
    with np.errstate(over="ignore"):  # the tag gives the lowest float in rounded digits
        is_empty = np.isnan(values) | np.isclose(values, no_data, rtol=1e-6, atol=0)
    if is_empty.all():
        return DicomFrame(np.zeros(values.shape, np.uint8), notes=(*notes, "blank"))
    levels = _levels.measured(values[~is_empty])
    kind = "floats" if values.dtype.kind == "f" else "integers"  # a map is no CT scan
    levels, filled = _levels.Levels(kind, levels.low, levels.high), np.where(is_empty, 0, values)
    frame = leveled_frame(rules, filled, levels, is_negative=is_negative, notes=notes)
    frame.values[is_empty] = 0
    return frame


def rounded_to_bytes(shown: Values) -> Values:
    levels: Values = np.rint(np.nan_to_num(shown).clip(0, 1) * 255)
    return levels.astype(np.uint8)
