"""Decodes one image file, of any mode and bit depth, into arrays of a given shape."""

import hashlib
import io
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.data.images import _levels, dicom
from p2pgan.data.images._deep_frames import leveled_frame, rounded_to_bytes
from p2pgan.data.images._levels import FLOAT_WHITES as FLOAT_WHITES
from p2pgan.data.images._levels import OVERSHOOT as OVERSHOOT
from p2pgan.data.images._levels import WHITES as WHITES
from p2pgan.data.images._pages import (
    DEEP_MODES,
    UNREADABLE,
    Geometry,
    byte_page,
    frames_of,
    is_negative,
    orientation_of,
    pixel_aspect,
    resized_image,
    scans_of,
)
from p2pgan.data.images._pages import MODES as MODES
from p2pgan.data.images._pages import Page as Page
from p2pgan.data.images._pointers import refuse_pointer
from p2pgan.data.images._rules import RULES
from p2pgan.data.images.archive import HEAD_BYTES
from p2pgan.data.types import ImagesU8
from p2pgan.errors import DataError

# White levels of grayscale images with more than 8 bits that are read without a plan, as in
# stored runs before revision 5.
#
# Each image is scaled by the smallest common white level that fits; `evened` then rescales a folder
# to one level, so that dark scans stay dark. New runs use the windows of `_levels`.

OUTLIER_SHARE: Final = 0.05
OUTLIER_FACTOR: Final = 8
"""Up to this share of images (at least one) keep their own white level, if it exceeds that of the
others by this factor."""

APART: Final[ContextVar[bool]] = ContextVar("apart", default=False)
"""Whether each image is read without regard to the others, as differential privacy needs."""

Whites = npt.NDArray[np.int64]
Flags = npt.NDArray[np.bool_]


def white_of(lowest: float, highest: float, *, is_float: bool) -> int:
    """Returns the pixel value that stands for white in an image with this range of values.

    It is the smallest usual maximum (such as 255, 4095 or 65535) that covers `highest`.

    Raises:
        ValueError: if the values are negative or too large.
    """
    whites, slack = (FLOAT_WHITES, OVERSHOOT) if is_float else ((1, *WHITES), 0)
    white = next((white for white in whites if highest <= white * (1 + slack)), 0)
    if white and lowest >= -slack * max(1, highest):
        return white
    raise ValueError(f"values from {lowest:g} to {highest:g}, where gray values lie in 0 … 65535")


def evened(pixels: ImagesU8, whites: Whites, negatives: Flags, floats: Flags) -> Whites:
    """Rescales grayscale images of more than 8 bits to a common brightness scale, in place.

    An image's white level is the source value that is mapped to 255. Float images get one common
    level, and integer images another. Floats in 0 … 1 keep their own level, unless they are a few
    dark images among floats of a larger range.

    Args:
        pixels: `[M, C, H, W]`, each image scaled by its own white level.
        whites: the white level of each image; 0 for 8-bit images.
        negatives: which images have 0 for white; they are inverted.
        floats: which images were stored as floats.
    Returns:
        The new white level of each image; 0 for 8-bit images.
    """
    common = whites.copy()
    units = floats & (whites == 1)
    scaled = floats & ~units if 4 * units.sum() >= floats.sum() else floats
    for group in ((whites > 0) & ~floats, scaled):
        if group.any() and not APART.get():
            common[group] = np.maximum(whites[group], _common(whites[group]))
    for place in np.flatnonzero((whites < common) | negatives).tolist():
        levels = pixels[place] * (whites[place] / common[place])
        pixels[place] = np.rint(255 - levels if negatives[place] else levels)
    return common


def _common(whites: Whites) -> int:
    """Returns the highest of the images' white levels (the pixel values that stand for white).

    Outliers and blank images are ignored.
    """
    ordered = np.sort(whites[whites > 1])
    if len(ordered) < 4:
        return int(whites.max())
    usual = ordered[-1 - max(1, int(OUTLIER_SHARE * len(ordered)))]
    return int(ordered[ordered < OUTLIER_FACTOR * usual][-1])


SUFFIXES: Final = frozenset(
    {
        *(".avif", ".bmp", ".gif", ".j2k", ".jfif", ".jp2", ".jpe", ".jpeg", ".jpg"),
        *(".pbm", ".pgm", ".png", ".pnm", ".ppm", ".tif", ".tiff", ".webp"),
    }
)


DIGEST_BYTES: Final = 16


@dataclass(frozen=True, eq=False, slots=True)
class ImageFile:
    """The decoded images of a file."""

    digest: bytes
    """Digest of the file's bytes."""
    pages: tuple[Page, ...]


def read_image(path: Path, shape: tuple[int, int, int], content: bytes | None = None) -> ImageFile:
    """Decodes every image of a file, rotates it by its EXIF tag, and fits it to a shape.

    Each page of a TIFF file and each frame of a DICOM file is an image. An animation gives only its
    first frame.

    Args:
        path: the file.
        shape: `(C, H, W)` of the result, with C 1 or 3. Transparent pixels become white.
        content: its bytes, where `path` leads into an archive.
    Raises:
        dicom.PassedOverError: if it has nothing to train on.
        DataError: if it cannot be read, with the reason.
    """
    try:
        with path.open("rb") if content is None else io.BytesIO(content) as file:
            digest = hashlib.file_digest(file, "sha256").digest()[:DIGEST_BYTES]
            file.seek(0)
            refuse_pointer(file.read(HEAD_BYTES), path)
            return ImageFile(digest, _pages(path, file, shape, digest.hex()))
    except dicom.UnreadableError as error:
        got, hint = error.args
    except UNREADABLE as error:
        got, hint = _reason(error), ""
    raise DataError(
        message=f"cannot read the image: {got}",
        got=got,
        at=str(path),
        hint=f"{hint or 'remove it, or replace it with an intact copy'}",
    )


def native_shape(path: Path, content: bytes | None = None) -> tuple[int, int, int] | None:
    """Returns the original `(C, H, W)` of a file's first image, or `None` if it is unreadable.

    An RGB image that contains only grays counts as having one channel.
    """
    with (
        suppress(dicom.UnreadableError, dicom.PassedOverError, StopIteration, *UNREADABLE),
        path.open("rb") if content is None else io.BytesIO(content) as file,
    ):
        if (scans := scans_of(path, file)) is not None:
            values = next(scans).values
            return 3 if values.ndim == 3 else 1, values.shape[0], values.shape[1]
        with Image.open(file) as opened:
            width, height = opened.size
            is_gray = np.ptp(_page(opened, (3, 32, 32)).pixels, axis=0).max() <= 2
        return 1 if is_gray else 3, height, width
    return None


def _pages(path: Path, file: IO[bytes], shape: tuple[int, int, int], name: str) -> tuple[Page, ...]:
    if (scans := scans_of(path, file)) is None:
        with Image.open(file) as opened:
            pages = [_page(frame, shape) for frame in frames_of(opened)]
            if opened.format not in ("TIFF", "MPO") and getattr(opened, "is_animated", False):
                pages = [replace(pages[0], notes=(*pages[0].notes, "animated"))]
        return _as_one(pages, name) if RULES.get().is_planned else tuple(pages)
    pages = []
    for frame in scans:
        if frame.values.dtype == np.uint8:
            page = byte_page(Image.fromarray(frame.values), shape, frame.aspect)
        else:
            page = _deep_page(frame.values, shape, frame.aspect, is_negative=frame.is_negative)
        if frame.region:
            page = _with_geometry(page, sides=frame.sides, region=frame.region)
        pages.append(replace(page, notes=page.notes + frame.notes, patient=frame.patient))
    if not pages:
        raise dicom.PassedOverError("blank volumes")
    return _as_one(pages, name)


def _as_one(pages: list[Page], name: str) -> tuple[Page, ...]:
    """Marks the pages of a file that names no patient as belonging together."""
    if len(pages) == 1:
        return tuple(pages)
    return tuple(replace(page, patient=page.patient or f"file {name}") for page in pages)


def fit(image: Image.Image, shape: tuple[int, int, int]) -> ImagesU8:
    """Composites an 8-bit image on white, crops or pads it, and resizes it to `[C, H, W]`."""
    return byte_page(image, shape).pixels


def _page(frame: Image.Image, shape: tuple[int, int, int]) -> Page:
    channels, height, width = shape
    stored = frame.size
    # Decode no more pixels of a JPEG file than resizing can use.
    frame.draft(MODES[channels], (2 * max(height, width),) * 2)
    is_drafted, orientation = (
        frame.size != stored,
        orientation_of(frame) if RULES.get().masks else 1,
    )
    is_inverted, aspect = is_negative(frame), pixel_aspect(frame)
    frame.load()
    # Pillow rotates the image first, and may then fail to write unusual tags back.
    with suppress(*() if RULES.get().is_old else UNREADABLE):
        ImageOps.exif_transpose(frame, in_place=True)
    if frame.mode in DEEP_MODES:
        page = _deep_page(np.asarray(frame), shape, aspect, is_negative=is_inverted)
    else:
        page = byte_page(frame, shape, aspect)
    if is_drafted:
        page = _with_geometry(page, sides=stored if orientation >= 5 else stored[::-1])
    return _with_geometry(page, orientation=orientation)


def _with_geometry(page: Page, **changes: Any) -> Page:
    return replace(page, geometry=page.geometry._replace(**changes))


def _deep_page(
    greys: npt.NDArray[Any], shape: tuple[int, int, int], aspect: float, *, is_negative: bool
) -> Page:
    _, height, width = shape
    if RULES.get().is_planned and RULES.get().plan is not None:
        frame = leveled_frame(greys, _levels.measured(greys), is_negative=is_negative)
        page = byte_page(Image.fromarray(frame.values), shape, aspect)
        return replace(page, notes=page.notes + frame.notes)
    values, is_float = greys.astype(np.float32), greys.dtype.kind == "f"
    if not (RULES.get().is_old or is_negative) and _is_offset_ct(values):
        black, top = dicom.HOUNSFIELD
        shown = rounded_to_bytes((values - _levels.CT_OFFSET - black) / (top - black))
        page = byte_page(Image.fromarray(shown), shape, aspect)
        return replace(page, notes=(*page.notes, "ct"))
    white = white_of(float(values.min()), float(values.max()), is_float=is_float)
    resized, notes, placement = resized_image(
        Image.fromarray(values), (width, height), aspect, white * is_negative
    )
    pixels = np.rint((resized * (255 / white)).clip(0, 255)).astype(np.uint8)
    page = Page(np.broadcast_to(pixels, shape), white, is_negative, is_float, notes)
    return replace(page, geometry=Geometry(values.shape, placement))


def _is_offset_ct(values: npt.NDArray[Any]) -> bool:
    """Returns whether the pixels look like a CT scan stored as Hounsfield units plus 32768.

    After subtracting that offset, some values must be as low as air, and 99 % must be in the range
    of CT scans.
    """
    units = values[values > 0] - _levels.CT_OFFSET
    return bool(units.size and units.min() < -500 and (np.abs(units) < 3100).mean() > 0.99)


def _reason(error: Exception) -> str:
    """Returns a short reason for an error. Pillow's messages repeat the path or expose
    internals."""
    if isinstance(error, Image.DecompressionBombError):
        return f"an image of more than {2 * (Image.MAX_IMAGE_PIXELS or 0):,} pixels"
    if isinstance(error, OSError) and error.errno is not None:
        return error.strerror or str(error)
    if isinstance(error, ValueError) and "gray values" in str(error):
        return str(error)
    return "a damaged file"
