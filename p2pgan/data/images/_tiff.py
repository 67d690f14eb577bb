"""Reads scientific TIFF files with tifffile: channels, many bands, and any number type.

Pillow reads all other TIFF files, because it has more decoders and applies the orientation tag.
"""

import math
import re
from contextlib import suppress
from dataclasses import replace
from functools import cache
from importlib.util import find_spec
from typing import IO, Any, Final

import numpy as np
from PIL import Image, ImageSequence, UnidentifiedImageError

from p2pgan.data.images._levels import BLANK, Values, measured
from p2pgan.data.images._rules import RULES
from p2pgan.data.images.dicom import FRAME_PIXELS_MAX, DicomFrame, UnreadableError, _leveled

INSTALL: Final = "`pip install 'p2pgan[tiff]'` reads scientific TIFF files"

_SERIES_BYTES_MAX: Final = 1 << 32

_PLAIN_TYPES: Final = ("bool", "uint8", "uint16", "int16", "int32", "float32")
"""The number types of gray images that Pillow reads exactly."""

_CHANNELS: Final = re.compile(r'(?m)^channels=(?!1$)|SizeC="(?!1")')
"""Matches the description of an ImageJ or OME file that has several channels."""

_DESCRIPTION, _RGB, _GRAY = 270, 2, 1
"""TIFF's description tag, and two values of its photometric tag."""


@cache
def is_installed() -> bool:
    return find_spec("tifffile") is not None


def is_tiff(head: bytes) -> bool:
    return head[:4] in (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")


def frames(file: IO[bytes]) -> list[DicomFrame] | None:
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
            stacks = stacks if problem or any(map(_is_scientific, stacks)) else []
            return [frame for one in stacks for frame in _frames(one, file)] or None
    except (UnreadableError, MemoryError):
        raise
    except Exception as error:  # noqa: BLE001 - tifffile raises many kinds for damaged files
        if not stacks or (not problem and stacks[0].keyframe.photometric == _RGB):
            return None
        if "imagecodecs" in str(error):
            hint = "`pip install imagecodecs` has one"
            raise UnreadableError("a TIFF file for which no decoder is installed", hint) from None
        raise UnreadableError("a damaged file", "") from None


def _pillow_problem(file: IO[bytes]) -> str:
    """Returns why Pillow cannot read a TIFF file rightly, or "". It rewinds the file."""
    try:
        with Image.open(file) as opened:
            about = str(getattr(opened, "tag_v2", {}).get(_DESCRIPTION, ""))
            has_channels = len(opened.getbands()) == 1 and _CHANNELS.search(about)
            return "a TIFF file whose pages are channels" if has_channels else ""
    except UnidentifiedImageError:
        return "a kind of TIFF file that needs tifffile"
    except Image.DecompressionBombError:  # reading the file reports it
        return ""
    finally:
        file.seek(0)


def _is_scientific(stack: Any) -> bool:
    page = stack.keyframe
    if "C" in stack.axes or stack.is_truncated:
        return True
    if page.samplesperpixel == 1:
        return stack.dtype.name not in _PLAIN_TYPES
    has_bands = page.photometric == _GRAY and not any(page.extrasamples)
    return bool(has_bands or stack.dtype != np.uint8 or page.samplesperpixel > 4)


def _frames(stack: Any, file: IO[bytes]) -> list[DicomFrame]:
    page = stack.keyframe
    if page.imagelength * page.imagewidth > FRAME_PIXELS_MAX or stack.nbytes > _SERIES_BYTES_MAX:
        got = f"a stack of more than 4 GiB, or of more than {FRAME_PIXELS_MAX:,} pixels a page"
        raise UnreadableError(got, "cut it into tiles")
    if stack.dtype.kind not in "buif":
        raise UnreadableError(f"pixels of the type {stack.dtype}", "save their magnitude instead")
    last = [stack.axes.index(axis) for axis in "YXCS" if axis in stack.axes]
    values = np.moveaxis(_decoded(stack, file), last, range(-len(last), 0))
    channels = math.prod(stack.shape[axis] for axis in last[2:])
    images = values.reshape(-1, page.imagelength, page.imagewidth, channels)
    notes: tuple[str, ...] = ()
    if page.photometric == _RGB and "C" not in stack.axes and not RULES.get().channels:
        images = images[..., :3]
    elif images.shape[3] > 1:
        images, notes = _chosen_channels(images), ("channels",)
    if images.shape[3] == 1:
        images = images[..., 0]
    if images.dtype == np.uint8:
        return [DicomFrame(np.ascontiguousarray(image), notes=notes) for image in images]
    frames = [_leveled(image, measured(image), notes=notes) for image in images]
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
    except (ValueError, KeyError):
        if stack.keyframe.samplesperpixel == 1 and stack.dtype.name in _PLAIN_TYPES:
            with suppress(OSError, ValueError), Image.open(file) as opened:
                pages = [np.array(page) for page in ImageSequence.Iterator(opened)]
                return np.stack(pages).reshape(stack.shape)
        raise


def _chosen_channels(images_MHWC: Values) -> Values:
    """Returns the channels that `site.channels` names: one as gray, or more as red, green, blue."""
    count = images_MHWC.shape[3]
    chosen = RULES.get().channels or range(1, count + 1)
    if len(chosen) > 3 or max(chosen) > count:
        hint = f"choose one to three of them, as in `--set site.channels=1,{count}`"
        raise UnreadableError(f"an image of {count} channels", hint)
    images_MHWC = images_MHWC[..., [number - 1 for number in chosen]]
    if len(chosen) == 2:
        return np.concatenate([images_MHWC, np.zeros_like(images_MHWC[..., :1])], axis=3)
    return images_MHWC
