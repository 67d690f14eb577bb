"""Decodes a mask file or array into planes of values, without deciding what they mean.

A value is a whole number, or a color as `COLOR` plus its 24 bits. Grays are numbers.
"""

import io
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.config.image_form import REST
from p2pgan.data.archive import HEAD_BYTES, refuse_pointer
from p2pgan.errors import DataError
from p2pgan.images.reading import dicom, nifti, tiff
from p2pgan.images.reading.decode import UNREADABLE, frames_of, orientation_of
from p2pgan.images.reading.rules import Rules

Values = npt.NDArray[np.int32]

COLOR: Final = 1 << 30
WHITE: Final = 255
DEEP_WHITE: Final = 0xFFFF
FOREGROUNDS: Final = frozenset({1, WHITE, DEEP_WHITE})
"""The values with which binary masks of different depths mark their label."""

_OPACITY_MIN: Final = 32
_NUMBER_MAX: Final = 999_999_999
_BITS: Final = np.array([16, 8, 0], np.int32)


class Plane(NamedTuple):
    """The mask of one image."""

    values_HW: Values
    palette: Mapping[int, int] = {}
    """The color of each value, if the values are the indices of a palette."""
    is_lossy: bool = False
    is_upright: bool = False
    """Whether its own orientation tag has turned it."""
    hides_black: bool = False
    """Whether it has opaque black regions, which get the value of its transparent ones."""
    is_packed: bool = False
    """Whether its palette has only the colors that it shows."""


class Decoding(NamedTuple):
    """What decides a mask's values beside its file."""

    background: int
    """The value of transparent pixels."""
    keeps_indices: bool
    """Whether a palette of colors gives its indices wherever it has black."""
    keeps_colors: bool
    """Whether a palette keeps its colors although several entries have the same."""


def decoding(rules: Rules) -> Decoding:
    meaning = rules.mask_meaning
    grounds = [*map(value_of, meaning.background_values)] or [0]
    chooses_indices = meaning.has_indices and REST in meaning.background
    names_colors = any("#" in label for label in meaning.labels)
    return Decoding(min(grounds), chooses_indices, names_colors)


def text_of(value: int) -> str:
    """Words a value as `mask_labels` does."""
    return f"#{value - COLOR:06x}" if value >= COLOR else str(value)


def value_of(text: str) -> int:
    if not text.startswith("#"):
        return int(text)
    return int(packed(np.frombuffer(bytes.fromhex(text[1:]), np.uint8)))


def packed(colors_3: npt.NDArray[Any]) -> Values:
    """Returns the values of colors whose last axis is red, green and blue."""
    red, green, blue = np.moveaxis(colors_3.astype(np.int32), -1, 0)
    is_gray = (red == green) & (red == blue)
    return np.asarray(np.where(is_gray, red, COLOR | red << 16 | green << 8 | blue), np.int32)


def unpacked(values: npt.ArrayLike) -> npt.NDArray[np.int32]:
    """Returns the red, green and blue of values along a new last axis."""
    values = np.asarray(values, np.int32)[..., None]
    return np.where(values >= COLOR, values >> _BITS & WHITE, values)


@contextmanager
def reading(at: Path | str) -> Iterator[None]:
    """Turns the errors of a damaged mask into a `DataError`."""
    try:
        yield
    except (dicom.UnreadableError, *UNREADABLE) as error:
        got, hint = "a damaged file, or one of an unknown format", ""
        if isinstance(error, dicom.UnreadableError):
            got, hint = error.args
        elif isinstance(error, OSError) and error.strerror:
            got = error.strerror
        hint = hint or "replace it with an intact copy, or remove it and its image"
        raise DataError(message=f"cannot read the mask: {got}", at=str(at), hint=hint) from None


def is_volume(path: Path) -> bool:
    return path.name.lower().endswith(nifti.SUFFIXES)


def planes_of(rules: Rules, path: Path, content: bytes) -> list[Plane]:
    """Returns a mask's pages, or a whole volume as one plane of stacked slices.

    Call it within `reading`.
    """
    refuse_pointer(content[:HEAD_BYTES], path)
    if is_volume(path):
        volume = nifti.label_volume(content)
        return [Plane(numbers(volume.reshape(-1, volume.shape[-1])))]
    if tiff.is_tiff(content) and (pages := tiff.wide_pages(io.BytesIO(content))) is not None:
        return [Plane(numbers(page)) for page in pages]
    with Image.open(io.BytesIO(content)) as opened:
        is_lossy = opened.format in ("JPEG", "MPO", "AVIF") or b"VP8 " in content[12:40]
        return [_plane(rules, frame)._replace(is_lossy=is_lossy) for frame in frames_of(opened)]


def _plane(rules: Rules, frame: Image.Image) -> Plane:
    is_upright = orientation_of(frame) != 1
    frame.load()
    with suppress(*UNREADABLE):
        ImageOps.exif_transpose(frame, in_place=True)
    if frame.mode == "P":
        return _of_palette(rules, frame)._replace(is_upright=is_upright)
    if len(frame.getbands()) == 1:
        values = np.asarray(frame.convert("L") if frame.mode == "1" else frame)
        return Plane(numbers(values), is_upright=is_upright)
    return _of_colors(rules, np.asarray(frame.convert("RGBA")))._replace(is_upright=is_upright)


def _of_palette(rules: Rules, frame: Image.Image) -> Plane:
    """Returns a palette's indices, unless only their colors can be meant.

    A program that shrinks files orders their palettes at will, so that black may have any index.
    """
    indices_HW = np.asarray(frame).astype(np.int32)
    listed = np.array(frame.getpalette() or (), np.uint8).reshape(-1, 3)
    colors = np.zeros(256, np.int32)
    colors[: len(listed)] = packed(listed)
    used = np.flatnonzero(np.bincount(indices_HW.ravel()))
    if len({*colors[used].tolist()}) < len(used) and not decoding(rules).keeps_colors:
        return Plane(indices_HW)
    is_reordered = (colors[used[used > 0]] == 0).any() and not decoding(rules).keeps_indices
    if colors.max() < COLOR or is_reordered:
        return Plane(colors[indices_HW])
    palette = {index: int(colors[index]) for index in used.tolist()}
    return Plane(indices_HW, palette, is_packed=len(listed) == len(used))


def _of_colors(rules: Rules, pixels_HW4: npt.NDArray[Any]) -> Plane:
    """Returns the values of RGBA pixels, where transparency is background."""
    values_HW, alpha_HW = packed(pixels_HW4[..., :3]), pixels_HW4[..., 3]
    background = decoding(rules).background
    if not np.ptp(alpha_HW):
        is_clear = not alpha_HW.any() and not np.ptp(values_HW)
        return Plane(np.full_like(values_HW, background) if is_clear else values_HW)
    # A translucent label has a flat opacity, unlike a soft edge.
    inner = alpha_HW[1:, 1:]
    is_flat = (inner == alpha_HW[:-1, 1:]) & (inner == alpha_HW[1:, :-1]) & (inner >= _OPACITY_MIN)
    faintest = inner[is_flat & (values_HW[1:, 1:] > 0)].min(initial=alpha_HW.max())
    is_shown_HW = alpha_HW > faintest // 2
    if not (background or values_HW[is_shown_HW].any()):
        values_HW[:] = WHITE
    has_black = (is_flat & (is_shown_HW & (values_HW == 0))[1:, 1:]).any()
    hides_black = bool(has_black and not background and not is_shown_HW.all())
    return Plane(np.where(is_shown_HW, values_HW, background), hides_black=hides_black)


def numbers(values: npt.NDArray[Any]) -> Values:
    """Returns a mask's numbers as values. Fractions up to 1 are blends of black and white.

    Raises:
        dicom.UnreadableError: if they cannot be labels.
    """
    if values.dtype.kind not in "buif":
        raise dicom.UnreadableError(f"values of the type {values.dtype}", "save whole numbers")
    low, high = float(values.min()), float(values.max())
    hint = "save 0 for the background, and a whole number above 0 for each label"
    hint += "; give pixels to ignore a value such as 255, and name it in `mask_void`" * (low < 0)
    if not 0 <= low <= high <= _NUMBER_MAX:
        raise dicom.UnreadableError(f"values from {low:g} to {high:g}", hint)
    if values.dtype.kind == "f":
        has_fractions = np.abs(values - np.rint(values)).max() > 0.01
        if has_fractions and high > 1.01:
            raise dicom.UnreadableError(
                f"fractions up to {high:g}, as if labels were blended", hint
            )
        values = np.rint(values.clip(0, 1) * WHITE if has_fractions else values)
    return np.asarray(values, np.int32)


def array_planes(masks: npt.NDArray[Any], shape: tuple[int, ...], at: str) -> Values:
    """Returns an array of masks as `[M, H, W]`, for images of the shape `[M, C, H, W]`.

    It may have an axis for one channel, for colors, or for a plane of 0 and 1 for each label.
    """
    count, _, height, width = shape
    if masks.ndim == 3:
        masks = masks[..., None]
    elif masks.ndim == 4 and masks.shape[1:3] != (height, width):
        masks = np.moveaxis(masks, 1, -1)
    if masks.ndim != 4 or masks.shape[:3] != (count, height, width):
        raise DataError(
            expected=f"a mask for each image, of shape ({count}, {height}, {width})",
            got=f"shape {masks.shape[:3]}",
            at=at,
        )
    with reading(at):
        values_MHWC = numbers(masks)
    if not np.ptp(values_MHWC, axis=3).any():
        return values_MHWC[..., 0]
    if values_MHWC.shape[3] == 3 and 1 < values_MHWC.max() <= WHITE:
        return packed(values_MHWC)
    if (sums_MHW := values_MHWC.sum(axis=3)).max() > 1:
        message = "the masks have several channels, and these are neither colors nor one-hot"
        raise DataError(message=message, at=at, hint="give each pixel one number for its label")
    # The first plane is the background only if every pixel is in some plane.
    return np.asarray(values_MHWC.argmax(axis=3) + sums_MHW * (not sums_MHW.all()), np.int32)
