"""Decodes one image file, of any mode and bit depth, into arrays of a given shape."""

import hashlib
import io
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.config.image_form import ratio_of, sample_size
from p2pgan.data.archive import HEAD_BYTES, refuse_pointer
from p2pgan.errors import DataError
from p2pgan.images.reading import dicom, nifti, tiff
from p2pgan.images.reading.levels import (
    DeepFrame,
    deep_color_frames,
    has_deep_color,
    measured_frame,
    no_data_of,
)
from p2pgan.images.reading.rules import Rules
from p2pgan.pixels import ImagesU8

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
"""Images that keep or fill less than this share get a warning. For 4:3 in a square it is 0.75."""

_STRETCH_KEEPS: Final = 0.95
"""An image that would fill this share is stretched, as thin borders would be the greater flaw."""

_BLACK_MEAN, _BLACK_MAX = 2, 16
"""An edge that is no brighter on average, and in any pixel, shows no seam beside black borders."""

_PHOTOMETRIC, _WHITE_IS_ZERO = 262, 0
"""TIFF's photometric tag, and its value for negatives."""

_ORIENTATION: Final = 274

_SUBFILE: Final = 254

_NO_PAGE: Final = 0b101
"""TIFF's subfile tag, and its bits that mark a thumbnail or a mask."""

_DEEP_START: Final = re.compile(rb"\x89P(?!.{10}IHDR.{8}[\x01-\x08])|P6|II|MM", re.DOTALL)
"""Matches the files that may have color of 16 bits: PPM, TIFF, and PNG unless it declares fewer."""

_FILTER: Final = Image.Resampling.LANCZOS


class Fit(NamedTuple):
    """How an image was fitted to the model's shape."""

    kept: tuple[float, float] = (1, 1)
    """The shares of its width and height that cropping has left in the middle."""
    inner: tuple[int, int, int, int] | None = None
    """The left, top, width and height of the place that it has between borders."""


class Geometry(NamedTuple):
    """The way from a file's pixels to those of a page, which its mask must follow."""

    sides: tuple[int, ...] = ()
    """The height and width of the upright image."""
    placement: Fit = Fit()
    orientation: int = 1
    region: tuple[slice, ...] = ()
    """The part that a scan was cropped to first."""


@dataclass(frozen=True, eq=False, slots=True)
class Page:
    """One decoded image. A file such as a multi-page TIFF or a DICOM series may hold several."""

    pixels: ImagesU8
    """`[C, H, W]`."""
    notes: tuple[str, ...] = ()
    """The keys of the notes that the user gets about this image."""
    patient: str = ""
    """The digest of the patient's id, or `file` plus the volume's digest, or empty."""
    geometry: Geometry = Geometry()  # noqa: RUF009 - immutable


def scans_of(rules: Rules, path: Path, file: IO[bytes]) -> Iterator[DeepFrame] | None:
    """Returns the frames of a DICOM, NIfTI, scientific TIFF or 16-bit color file, or `None`."""
    file.seek(0)
    if path.name.lower().endswith(nifti.SUFFIXES):
        return nifti.slices(rules, file.read())
    head = file.read(HEAD_BYTES)
    file.seek(0)
    if dicom.is_dicom(head):
        return dicom.frames(rules, file)
    if tiff.is_tiff(head) and (frames := tiff.frames(rules, file)):
        return iter(frames)
    return _deep_color(rules, file) if _DEEP_START.match(head) else None


def _deep_color(rules: Rules, file: IO[bytes]) -> Iterator[DeepFrame] | None:
    file.seek(0)
    with Image.open(file) as opened:
        pages = {frame.tell(): has_deep_color(frame) for frame in frames_of(opened)}
        aspect = pixel_aspect(opened) if all(pages.values()) else 1
    file.seek(0)
    return deep_color_frames(rules, file, [*pages], aspect) if all(pages.values()) else None


def byte_page(
    rules: Rules, image: Image.Image, shape: tuple[int, int, int], aspect: float = 1
) -> Page:
    channels, height, width = shape
    notes: tuple[str, ...] = ()
    if image.has_transparency_data:
        image = image.convert("RGBA")
        if _is_transparency(np.asarray(image)):
            if image.getchannel("A").getextrema() != (255, 255):
                notes = ("transparent",)
            image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image)
        else:
            notes = ("fourth",)
    image = image.convert(MODES[channels])
    if len(image.getcolors(4) or ()) > 1:
        notes += ("mask",)
    resized, lost, placement = resized_image(rules, image, (width, height), aspect)
    pixels = resized.reshape(height, width, channels).transpose(2, 0, 1)
    return Page(pixels, notes=notes + lost, geometry=Geometry(image.size[::-1], placement))


def _is_transparency(pixels_HW4: ImagesU8) -> bool:
    """Returns whether the fourth channel looks like transparency.

    It does if its nonzero values are uniform or mostly opaque, or if the color channels are blank.
    """
    shown = pixels_HW4[..., 3][pixels_HW4[..., 3] > 0]
    if shown.size and (2 * (shown >= 250).sum() >= shown.size or not np.ptp(shown)):
        return True
    return not np.ptp(pixels_HW4[..., :3], axis=(0, 1)).any()


def resized_image(
    rules: Rules, image: Image.Image, size: tuple[int, int], aspect: float
) -> tuple[npt.NDArray[Any], tuple[str, ...], Fit]:
    """Fits an image to the run's proportions and squeezes it to `size`; also returns notes.

    The image is first stretched if `aspect`, a pixel's height over its width, is not 1. The notes
    report stretching, padding and heavy cropping.
    """
    notes: tuple[str, ...] = ()
    if is_oblong(aspect):
        sides = image.width * max(1, 1 / aspect), image.height * max(1, aspect)
        image = image.resize((round(sides[0]), round(sides[1])), _FILTER)
        notes = ("stretched",)
    ratio = image.width * size[1] / (image.height * size[0]) / ratio_of(rules.aspect)
    share = min(ratio, 1 / ratio)
    if rules.fit == "crop":
        height, width = sample_size(size[::-1], rules.aspect)
        cropped = ImageOps.fit(image, (width, height), _FILTER).resize(size, _FILTER)
        wider = image.width * height / (image.height * width)
        notes += ("cropped",) if share < _CROP_KEEPS else ()
        return np.asarray(cropped), notes, Fit(kept=(min(1, 1 / wider), min(1, wider)))
    if rules.fit == "stretch" or share >= _STRETCH_KEEPS:
        return np.asarray(image.resize(size, _FILTER)), notes, Fit()
    inner = max(1, round(size[0] * min(1, ratio))), max(1, round(size[1] / max(1, ratio)))
    shrunk = image.resize(inner, _FILTER)
    if rules.fit == "auto" and not _has_black_edges(shrunk, is_wide=ratio > 1):
        notes += ("much distorted" if share < _CROP_KEEPS else "distorted",)
        return np.asarray(image.resize(size, _FILTER)), notes, Fit()
    if rules.fit == "auto":
        notes += ("extended",)
    else:
        notes += ("much padded" if share < _CROP_KEEPS else "padded",)
    corner = (size[0] - inner[0]) // 2, (size[1] - inner[1]) // 2
    padded = Image.new(image.mode, size)
    padded.paste(shrunk, corner)
    return np.asarray(padded), notes, Fit(inner=(*corner, *inner))


def _has_black_edges(image: Image.Image, *, is_wide: bool) -> bool:
    """Returns whether the two edges that borders would touch are black."""
    edges = np.asarray(image).take([0, -1], axis=0 if is_wide else 1)
    return bool(edges.mean() <= _BLACK_MEAN and edges.max() <= _BLACK_MAX)


def is_oblong(aspect: float) -> bool:
    """Returns whether a pixel's declared height over its width is credible, and is not 1."""
    return 0.05 <= aspect <= 20 and abs(aspect - 1) > 0.01


def orientation_of(frame: Image.Image) -> int:
    """Returns an image's orientation tag, which is 1 if it is stored upright."""
    with suppress(*UNREADABLE):
        if (orientation := frame.getexif().get(_ORIENTATION)) in range(2, 9):
            return int(orientation or 1)
    return 1


def is_turned(frame: Image.Image) -> bool:
    """Returns whether an image's orientation tag swaps its width and height."""
    return orientation_of(frame) >= 5


def pixel_aspect(frame: Image.Image) -> float:
    """Returns the height of a pixel over its width, once the image is upright."""
    with suppress(*UNREADABLE):
        across, down = map(float, frame.info.get("dpi") or frame.info["aspect"])
        return (across / down) ** (-1 if across != down and is_turned(frame) else 1)
    return 1.0


def deep_frame(rules: Rules, frame: Image.Image) -> DeepFrame:
    """Returns a gray image of more than 8 bits in 8 bits, by the run's window."""
    no_data = no_data_of(getattr(frame, "tag_v2", {}))
    return measured_frame(rules, np.asarray(frame), no_data, is_negative=_is_negative(frame))


def _is_negative(frame: Image.Image) -> bool:
    """Returns whether 0 is white in an image. Pillow allows for that only with 8 bits."""
    return tag(frame, _PHOTOMETRIC, 1) == _WHITE_IS_ZERO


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
    (rb"\x1f\x8b|PK\x03\x04|BZh|\xfd7zXZ|7z\xbc\xaf|Rar!", "a compressed file", "unpack it"),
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


def load_formats() -> None:
    """Loads Pillow's formats, which several threads must not do at once."""
    Image.preinit()  # Pillow tries them in this order on each file, so the common ones come first
    Image.init()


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
    is_drafted, orientation = frame.size != stored, orientation_of(frame) if rules.masks else 1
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
