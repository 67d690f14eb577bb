"""Reads scientific TIFF files with tifffile: channels, many bands, and any number type.

Pillow reads all other TIFF files, because it has more decoders and applies the orientation tag.
"""

import io
import math
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from importlib.util import find_spec
from typing import IO, Any, Final

import numpy as np
from PIL import Image, ImageSequence, UnidentifiedImageError

from p2pgan.errors import ConfigError
from p2pgan.images.reading.dicom import FRAME_PIXELS_MAX, UnreadableError
from p2pgan.images.reading.levels import BLANK, DeepFrame, Values, measured_frame, no_data_of
from p2pgan.images.reading.rules import Rules

INSTALL: Final = "`pip install 'p2pgan[tiff]'` reads scientific TIFF files"

_SERIES_BYTES_MAX: Final = 1 << 32

_PLAIN_TYPES: Final = ("bool", "uint8", "uint16", "int16", "int32", "float32")
"""The number types of gray images that Pillow reads exactly."""

_CHANNELS: Final = re.compile(r'(?m)^channels=(?!1$)|SizeC="(?!1")')
"""Matches the description of an ImageJ or OME file that has several channels."""

_SHAPED: Final = re.compile(r'\{"shape": \[([0-9]+(?:, [0-9]+)*)\]')
"""Matches the shape of the array that tifffile wrote."""

_ASIDE: Final = r"(label|macro|overview|thumbnail|preview|mask)s?( image)?"
"""The names of series that go with a scan. A slide's label often names the patient."""

_HAS_ASIDE: Final = "a TIFF file with a label or an overview beside the scan"

_BANDS_MAX: Final = 16
"""A last axis of up to this length holds channels rather than the columns of narrow pages."""

_DESCRIPTION, _RGB, _GRAY = 270, 2, 1
"""TIFF's description tag, and two values of its photometric tag."""


@cache
def is_installed() -> bool:
    return find_spec("tifffile") is not None


def is_tiff(head: bytes) -> bool:
    return head[:4] in (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")


def encoded_color(values_3HW: Values) -> bytes:
    """Returns a TIFF file of a color image of more than 8 bits, which Pillow cannot write."""
    if not is_installed():
        message = "color images of more than 8 bits need the package `tifffile`"
        hint = "run `pip install 'p2pgan[tiff]'`, or write a `.npy` file"
        raise ConfigError(message=message, at="--source-units", hint=hint)
    import tifffile

    file = io.BytesIO()
    tifffile.imwrite(file, values_3HW.transpose(1, 2, 0), photometric="rgb")
    return file.getvalue()


def frames(rules: Rules, file: IO[bytes]) -> list[DeepFrame] | None:
    """Returns the images of a scientific TIFF file, or `None` for one that Pillow should read.

    Raises:
        UnreadableError: if it is damaged or too large, or needs a decoder or a choice of channels.
    """
    problem = _pillow_problem(file)
    if not is_installed():
        if problem:
            raise UnreadableError(problem, INSTALL)
        return None
    import tifffile

    stacks: list[Any] = []
    try:
        with tifffile.TiffFile(file, name="image.tif", _multifile=False) as tiff:
            stacks = [one for one in tiff.series if not one.keyframe.is_reduced]
            scans = [one for one in stacks if not _is_aside(one)] or stacks
            problem = _HAS_ASIDE if len(scans) < len(stacks) else problem
            stacks = scans if problem or any(map(_is_scientific, scans)) else []
            return [frame for one in stacks for frame in _frames(rules, one, file)] or None
    except UnreadableError, MemoryError:
        raise
    except Exception as error:  # noqa: BLE001 - tifffile raises many kinds for damaged files
        if not stacks or (not problem and stacks[0].keyframe.photometric == _RGB):
            return None
        if "imagecodecs" in str(error):
            hint = "`pip install imagecodecs` has one"
            raise UnreadableError("a TIFF file for which no decoder is installed", hint) from None
        raise UnreadableError("a damaged file", "") from None


def wide_pages(file: IO[bytes]) -> Values | None:
    """Returns the pages of a mask whose number type Pillow may misread, or else `None`."""
    if not is_installed():
        return None
    import tifffile

    # Pillow reports a damaged file.
    with suppress(Exception), tifffile.TiffFile(file, name="mask.tif", _multifile=False) as tiff:
        stack = tiff.series[0]
        if stack.keyframe.samplesperpixel == 1 and stack.dtype.name not in _PLAIN_TYPES:
            return np.asarray(stack.asarray(maxworkers=1)).reshape(-1, *stack.shape[-2:])
    return None


def _pillow_problem(file: IO[bytes]) -> str:
    """Returns why Pillow cannot read a TIFF file rightly, or "". It rewinds the file."""
    try:
        with Image.open(file) as opened:
            about = str(getattr(opened, "tag_v2", {}).get(_DESCRIPTION, ""))
            if len(opened.getbands()) == 1 and _CHANNELS.search(about):
                return "a TIFF file whose pages are channels"
            return _not_pages(about, opened.width)
    except UnidentifiedImageError:
        return "a kind of TIFF file that needs tifffile"
    except Image.DecompressionBombError:  # reading the file reports it
        return ""
    finally:
        file.seek(0)


def _not_pages(description: str, page_width: int) -> str:
    """Returns why the pages of a file with this description are not its images, or ""."""
    if re.search(rf'<(\w+:)?Image [^>]*Name="{_ASIDE}"', description, re.IGNORECASE):
        return _HAS_ASIDE
    shaped = _SHAPED.match(description)
    shape = [int(size) for size in shaped[1].split(",")] if shaped else []
    if _ends_in_bands(shape) and shape[-1] == page_width:
        return "a TIFF file whose last axis holds channels"
    return ""


def _is_aside(stack: Any) -> bool:
    return bool(re.fullmatch(_ASIDE, stack.name, re.IGNORECASE))


def _axes(stack: Any) -> str:
    """Returns the axes of a series, with tifffile's letters.

    Given an array of height, width and bands, its writer makes a narrow page of each row.
    """
    axes: str = stack.axes
    is_open = axes.endswith(("QYX", "IYX", "CYX"))
    if is_open and _ends_in_bands(stack.shape):
        return "Q" * (len(axes) - 3) + "YXC"
    return axes


def _ends_in_bands(shape: Sequence[int]) -> bool:
    height, width, bands = (0, 0, 0, *shape)[-3:]
    return 0 < 2 * bands <= min(height, width) and (bands <= _BANDS_MAX or height == width)


def _is_scientific(stack: Any) -> bool:
    page, axes = stack.keyframe, _axes(stack)
    is_turned = _sides(stack) != (page.imagelength, page.imagewidth)
    if "C" in axes or stack.is_truncated or is_turned:
        return True
    if page.samplesperpixel == 1:
        return stack.dtype.name not in _PLAIN_TYPES
    has_bands = page.photometric == _GRAY and not any(page.extrasamples)
    return bool(has_bands or stack.dtype != np.uint8 or page.samplesperpixel > 4)


def _sides(stack: Any) -> tuple[int, int]:
    """Returns the height and width of the images of a series, which need not be its pages."""
    axes, page = _axes(stack), stack.keyframe
    if {*"YX"} <= {*axes}:
        return stack.shape[axes.index("Y")], stack.shape[axes.index("X")]
    return page.imagelength, page.imagewidth


def _frames(rules: Rules, stack: Any, file: IO[bytes]) -> list[DeepFrame]:
    page, axes, sides = stack.keyframe, _axes(stack), _sides(stack)
    if math.prod(sides) > FRAME_PIXELS_MAX or stack.nbytes > _SERIES_BYTES_MAX:
        got = f"a stack of more than 4 GiB, or of more than {FRAME_PIXELS_MAX:,} pixels a page"
        raise UnreadableError(got, "cut it into tiles")
    if stack.dtype.kind not in "buif":
        raise UnreadableError(f"pixels of the type {stack.dtype}", "save their magnitude instead")
    last = [axes.index(axis) for axis in "YXCS" if axis in axes]
    values = np.moveaxis(_decoded(stack, file), last, range(-len(last), 0))
    channels = math.prod(stack.shape[axis] for axis in last[2:])
    images: np.ndarray = values.reshape(-1, *sides, channels)
    notes: tuple[str, ...] = ()
    if page.photometric == _RGB and "C" not in axes and not rules.channels:
        images = images[..., :3]
    elif images.shape[3] > 1:
        images, notes = _chosen_channels(rules, images), ("channels",)
    if images.shape[3] == 1:
        images = images[..., 0]
    if images.dtype == np.uint8:
        return [DeepFrame(np.ascontiguousarray(image), notes=notes) for image in images]
    no_data = no_data_of({tag.code: tag.value for tag in page.tags.values()})
    frames = [measured_frame(rules, image, no_data, notes=notes) for image in images]
    if "channels" in notes and images.ndim == 4:
        brightest = np.max([frame.values.max(axis=(0, 1)) for frame in frames], axis=0)
        has_content = images.max(axis=(0, 1, 2)) > images.min(axis=(0, 1, 2))
        if brightest.max() >= BLANK and (has_content & (brightest < BLANK)).any():
            return [replace(frame, notes=(*frame.notes, "faint")) for frame in frames]
    return frames


def _decoded(stack: Any, file: IO[bytes]) -> Values:
    """Decodes a stack. Pillow has decoders, such as LZW, that tifffile lacks on its own."""
    try:
        return np.asarray(stack.asarray(maxworkers=1))
    except ValueError, KeyError:
        page = stack.keyframe
        is_rgb = page.axes == "YXS" and stack.dtype == np.uint8
        if is_rgb or (page.samplesperpixel == 1 and stack.dtype.name in _PLAIN_TYPES):
            with suppress(OSError, ValueError, IndexError), Image.open(file) as opened:
                every = ImageSequence.Iterator(opened)
                pages = [np.array(every[one.index]) for one in stack.pages]
                return np.stack(pages).reshape(stack.shape)
        raise


def _chosen_channels(rules: Rules, images_MHWC: Values) -> Values:
    """Returns the channels that `site.channels` names: one as gray, or more as red, green, blue."""
    count = images_MHWC.shape[3]
    chosen = rules.channels or range(1, count + 1)
    if len(chosen) > 3 or max(chosen) > count:
        hint = f"choose one to three of them, as in `--set site.channels=1,{count}`"
        raise UnreadableError(f"an image of {count} channels", hint)
    images_MHWC = images_MHWC[..., [number - 1 for number in chosen]]
    if len(chosen) == 2:
        return np.concatenate([images_MHWC, np.zeros_like(images_MHWC[..., :1])], axis=3)
    return images_MHWC
