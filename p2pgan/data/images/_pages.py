"""Finds the pages of an image file, and brings a page of 8 bits to a given shape."""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.data.images import _nifti, _tiff, dicom
from p2pgan.data.images._rules import RULES
from p2pgan.data.images.archive import HEAD_BYTES
from p2pgan.data.types import ImagesU8

MODES: Final = {1: "L", 3: "RGB"}
"""Pillow's names of gray and colored images, by number of channels."""

DEEP_MODES: Final = ("I;16", "I;16B", "I;16L", "I;16N", "I", "F")
"""Pillow's grayscale modes with more than 8 bits."""

UNREADABLE: Final = (
    *(OSError, ValueError, SyntaxError, EOFError, Image.DecompressionBombError),
    *(TypeError, LookupError, RuntimeError, struct.error, ArithmeticError),
)
"""The errors that Pillow raises for damaged files. The second row is for TIFF, AVIF and
metadata."""

_CROP_KEEPS: Final = 0.74
"""A crop that keeps less than this share is reported. A square keeps 0.75 of a 4:3 photo."""

_SUBFILE: Final = 254

_NO_PAGE: Final = 0b101
"""TIFF's subfile tag, and its bits that mark a thumbnail or a mask."""

_FILTER: Final = Image.Resampling.LANCZOS


@dataclass(frozen=True, eq=False, slots=True)
class Page:
    """One decoded image. A file such as a multi-page TIFF or a DICOM series may hold several."""

    pixels: ImagesU8
    """`[C, H, W]`."""
    white: int = 0
    """The source value that maps to 255; 0 for 8-bit files, and where a window was applied."""
    is_negative: bool = False
    """Whether 0 is white in the file; `pixels` are not inverted yet."""
    is_float: bool = False
    notes: tuple[str, ...] = ()
    """The keys of the notes that the user gets about this image."""
    patient: str = ""
    """The digest of the patient's id, or `file` plus the volume's digest, or empty."""


def scans_of(path: Path, file: IO[bytes]) -> Iterator[dicom.DicomFrame] | None:
    """Returns the frames of a DICOM, NIfTI or scientific TIFF file; `None` for other formats."""
    file.seek(0)
    if path.name.lower().endswith(_nifti.SUFFIXES):
        return _nifti.slices(file.read())
    head = file.read(HEAD_BYTES)
    file.seek(0)
    if dicom.is_dicom(head):
        return dicom.frames(file)
    if _tiff.is_tiff(head) and RULES.get().is_planned and (frames := _tiff.frames(file)):
        return iter(frames)
    return None


def byte_page(image: Image.Image, shape: tuple[int, int, int], aspect: float = 1) -> Page:
    channels, height, width = shape
    notes: tuple[str, ...] = ()
    if image.has_transparency_data:
        image = image.convert("RGBA")
        if RULES.get().is_old or _is_transparency(np.asarray(image)):
            if image.getchannel("A").getextrema() != (255, 255):
                notes = ("transparent",)
            image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image)
        else:
            notes = ("fourth",)
    image = image.convert(MODES[channels])
    if len(image.getcolors(4) or ()) > 1:
        notes += ("mask",)
    resized, lost = resized_image(image, (width, height), aspect, 0)
    pixels = resized.reshape(height, width, channels).transpose(2, 0, 1)
    return Page(pixels, notes=notes + lost)


def _is_transparency(pixels_HW4: ImagesU8) -> bool:
    """Returns whether the fourth channel looks like transparency.

    It does if its nonzero values are uniform or mostly opaque, or if the color channels are blank.
    """
    shown = pixels_HW4[..., 3][pixels_HW4[..., 3] > 0]
    if shown.size and (2 * (shown >= 250).sum() >= shown.size or not np.ptp(shown)):
        return True
    return not np.ptp(pixels_HW4[..., :3], axis=(0, 1)).any()


def resized_image(
    image: Image.Image, size: tuple[int, int], aspect: float, black: int
) -> tuple[npt.NDArray[Any], tuple[str, ...]]:
    """Crops or pads an image and resizes it to `size`; returns the pixels and notes for the user.

    The image is first stretched if `aspect`, a pixel's height over its width, is not 1. `black` is
    the padding value. The notes report stretching and heavy cropping.
    """
    notes: tuple[str, ...] = ()
    if 0.05 <= aspect <= 20 and abs(aspect - 1) > 0.01 and not RULES.get().is_old:
        sides = image.width * max(1, 1 / aspect), image.height * max(1, aspect)
        image = image.resize((round(sides[0]), round(sides[1])), _FILTER)
        notes = ("stretched",)
    ratio = image.width * size[1] / (image.height * size[0])
    if RULES.get().fit == "crop":
        lost = ("cropped",) if min(ratio, 1 / ratio) < _CROP_KEEPS else ()
        return np.asarray(ImageOps.fit(image, size, _FILTER)), notes + lost
    inner = max(1, round(size[0] * min(1, ratio))), max(1, round(size[1] / max(1, ratio)))
    padded = Image.new(image.mode, size, black)
    padded.paste(
        image.resize(inner, _FILTER), ((size[0] - inner[0]) // 2, (size[1] - inner[1]) // 2)
    )
    return np.asarray(padded), notes


def frames_of(opened: Image.Image) -> Iterator[Image.Image]:
    yield opened
    if opened.format == "TIFF":
        for number in range(1, getattr(opened, "n_frames", 1)):
            opened.seek(number)
            if not tag(opened, _SUBFILE) & _NO_PAGE:
                yield opened


def tag(frame: Image.Image, number: int, default: int = 0) -> int:
    """Returns an integer tag of a TIFF file, or `default`."""
    value = getattr(frame, "tag_v2", {}).get(number, default)
    return value if isinstance(value, int) else default
