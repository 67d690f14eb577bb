"""Decodes one image file, of any mode and bit depth, into arrays of a given shape."""

import hashlib
import io
import re
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any, Final

from PIL import Image, ImageOps

from p2pgan.data.images import dicom
from p2pgan.data.images._pages import (
    DEEP_MODES,
    MODES,
    UNREADABLE,
    Page,
    byte_page,
    deep_frame,
    frames_of,
    orientation_of,
    pixel_aspect,
    scans_of,
)
from p2pgan.data.images._rules import Rules
from p2pgan.data.images.archive import HEAD_BYTES, refuse_pointer
from p2pgan.errors import DataError

SUFFIXES: Final = frozenset(
    {
        *(".avif", ".bmp", ".gif", ".j2k", ".jfif", ".jp2", ".jpe", ".jpeg", ".jpg"),
        *(".pbm", ".pgm", ".png", ".pnm", ".ppm", ".tif", ".tiff", ".webp"),
    }
)


DIGEST_BYTES: Final = 16

_AVIF: Final = re.compile(rb"....ftyp(avi[fs]|mif1.{4,36}avif)", re.DOTALL)

_OTHER_FORMATS: Final = (
    (
        rb"....ftyp(hei[cxms]|hev[cx]|m[is]f1)",
        "a HEIC image",
        "libheif's `heif-convert` turns it into JPEG, which is read",
    ),
    (rb"\xff\x0a|\0\0\0\x0cJXL ", "a JPEG XL image", "libjxl's `djxl` turns it into PNG"),
    (rb"....ftyp|\x1aE\xdf\xa3|RIFF....AVI ", "a video", "save its frames as images"),
    (rb"%PDF", "a PDF document", "save its images as PNG files"),
    (rb"(?i)[\s\xef\xbb\xbf]*<(!doctype html|html)", "a web page", "download the image again"),
    (rb"\s*<(\?xml|svg)", "an SVG or XML file", "save it as a PNG file"),
    (rb"\Z", "an empty file", ""),
)
"""How files begin that may have an image's suffix, with what they are and what to do."""


@dataclass(frozen=True, eq=False, slots=True)
class ImageFile:
    """The decoded images of a file."""

    digest: bytes
    """Digest of the file's bytes."""
    pages: tuple[Page, ...]


def read_image(
    rules: Rules, path: Path, shape: tuple[int, int, int], content: bytes | None = None
) -> ImageFile:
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
    head = b""
    try:
        with path.open("rb") if content is None else io.BytesIO(content) as file:
            digest = hashlib.file_digest(file, "sha256").digest()[:DIGEST_BYTES]
            file.seek(0)
            refuse_pointer(head := file.read(HEAD_BYTES), path)
            return ImageFile(digest, _pages(rules, path, file, shape, digest.hex()))
    except dicom.UnreadableError as error:
        got, hint = error.args
    except UNREADABLE as error:
        got, hint = _reason(error, head)
    raise DataError(
        message=f"cannot read the image: {got}",
        got=got,
        at=str(path),
        hint=f"{hint or 'remove it, or replace it with an intact copy'}",
    )


def _pages(
    rules: Rules, path: Path, file: IO[bytes], shape: tuple[int, int, int], name: str
) -> tuple[Page, ...]:
    if (scans := scans_of(rules, path, file)) is None:
        with Image.open(file) as opened:
            pages = [_page(rules, frame, shape) for frame in frames_of(opened)]
            if opened.format not in ("TIFF", "MPO") and getattr(opened, "is_animated", False):
                pages = [replace(pages[0], notes=(*pages[0].notes, "animated"))]
        return _as_one(pages, name)
    pages = []
    for frame in scans:
        page = byte_page(rules, Image.fromarray(frame.values), shape, frame.aspect)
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


def _page(rules: Rules, frame: Image.Image, shape: tuple[int, int, int]) -> Page:
    channels, height, width = shape
    stored = frame.size
    # Decode no more pixels of a JPEG file than resizing can use.
    frame.draft(MODES[channels], (2 * max(height, width),) * 2)
    is_drafted, orientation = (
        frame.size != stored,
        orientation_of(frame) if rules.masks else 1,
    )
    aspect = pixel_aspect(frame)
    frame.load()
    # Pillow rotates the image first, and may then fail to write unusual tags back.
    with suppress(*UNREADABLE):
        ImageOps.exif_transpose(frame, in_place=True)
    if frame.mode in DEEP_MODES:
        leveled = deep_frame(rules, frame)
        page = byte_page(rules, Image.fromarray(leveled.values), shape, aspect)
        page = replace(page, notes=page.notes + leveled.notes)
    else:
        page = byte_page(rules, frame, shape, aspect)
    if is_drafted:
        page = _with_geometry(page, sides=stored if orientation >= 5 else stored[::-1])
    return _with_geometry(page, orientation=orientation)


def _with_geometry(page: Page, **changes: Any) -> Page:
    return replace(page, geometry=page.geometry._replace(**changes))


def _reason(error: Exception, head: bytes) -> tuple[str, str]:
    """Returns why a file that begins with `head` cannot be read, and any remedy.

    Pillow's messages repeat the path or expose internals.
    """
    if isinstance(error, Image.DecompressionBombError):
        most = 2 * (Image.MAX_IMAGE_PIXELS or 0)
        return f"an image of more than {most:,} pixels", "cut it into tiles, or scale it down"
    if isinstance(error, OSError) and error.errno is not None:
        return error.strerror or str(error), ""
    if _AVIF.match(head):
        if "AVIF" in Image.OPEN:
            return "a damaged file", ""
        return "an AVIF image, which this Pillow cannot decode", "run `pip install -U pillow`"
    for start, kind, remedy in _OTHER_FORMATS:
        if re.match(start, head, re.DOTALL):
            return kind, remedy
    return "a damaged file", ""
