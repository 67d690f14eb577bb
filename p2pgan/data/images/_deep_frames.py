"""Turns a scan's values of more than 8 bits into a frame that can be shown."""

from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from p2pgan.data.images import _levels

Values = npt.NDArray[Any]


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
    values: Values,
    levels: _levels.Levels,
    *,
    is_negative: bool = False,
    notes: tuple[str, ...] = (),
) -> DicomFrame:
    """Returns an image of more than 8 bits as a display-ready frame."""
    shown, more = _levels.shown(values, levels)
    levels = levels._replace(is_negative=is_negative)
    return DicomFrame(255 - shown if is_negative else shown, notes=notes + more, levels=levels)


def rounded_to_bytes(shown: Values) -> Values:
    levels: Values = np.rint(np.nan_to_num(shown).clip(0, 1) * 255)
    return levels.astype(np.uint8)
