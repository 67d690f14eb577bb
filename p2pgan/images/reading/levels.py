"""Maps pixel values of more than 8 bits to gray levels, by one window for each kind of image.

Every image is measured by ranks, so that a few stray pixels decide nothing. A data set's windows
follow from the measures of all its images, so that a few stray images decide nothing either.
"""

import math
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from p2pgan.config.image_form import CT_WINDOWS, Levels, Window, window_of
from p2pgan.errors import DataError
from p2pgan.images.reading.rules import Rules
from p2pgan.pixels import ImagesU8

Values = npt.NDArray[Any]

WHITES: Final = (255, 1023, 4095, 16_383, 65_535)
"""Brightest values of scanners and cameras: 8, 10, 12, 14 and 16 bits."""

FLOAT_WHITES: Final = (1, 2, 4, 8, 16, *WHITES)

OVERSHOOT: Final = 0.1
"""Share of white by which resampled floats may exceed their range; the excess is clipped."""

CT_OFFSET: Final = 2**15
"""The offset that is added to Hounsfield units to store them unsigned."""

BLANK: Final = 20
"""An image that stays below this gray level shows nothing but noise."""

_AIR: Final = (-1100, -850)
"""The Hounsfield units of air. Lower values mark padding or missing data, in any kind of image."""

_FAT, _METAL = -20, 3100
"""Hounsfield units: fat lies below the first, and bone below the second."""

_NO_DATA: Final = -9999
"""Fill values for missing data, such as -9999 and -32768, are at most this."""

_STRAY_SHARE: Final = 0.02
"""The share of a data set's images, and at least one, that may lie outside its window."""

_NARROW_SHARE: Final = 0.2
"""Values that span less of their usual window lie on an offset, as a thermal camera's do."""

_GAP: Final = 8
"""Images whose values are this many times larger than those of others have another scale."""


def measured(values: Values, *, is_float: bool | None = None) -> Levels:
    """Measures one image. `is_float` overrides the array's type."""
    return measured_rows(values.reshape(1, -1), is_float=is_float)[0]


def measured_rows(values_MN: Values, *, is_float: bool | None = None) -> list[Levels]:
    """Measures M images of N values, each without regard to the others."""
    if is_float is None:
        is_float = values_MN.dtype.kind == "f"
    values_MN = np.nan_to_num(values_MN.astype(np.float32), copy=False, posinf=0, neginf=0)
    stray = _stray_pixels(values_MN.shape[1])
    values_MN.partition([stray, -1 - stray], axis=1)
    lows, highs = values_MN[:, stray].tolist(), values_MN[:, -1 - stray].tolist()
    rows = []
    for values, low, high in zip(values_MN, lows, highs, strict=True):
        levels = Levels("floats" if is_float else "integers", low, high)
        if low <= _NO_DATA and (rest := _without_fill(values, low)) is not None:
            levels = measured(rest, is_float=is_float)
        elif low < _FAT or abs(high - CT_OFFSET) < _METAL:
            levels = _with_ct(levels, values)
        elif not low and high > WHITES[0]:
            # Zeros far below a narrow range are a border, or pixels without data.
            rest_low = float(values[values > 0].min())
            if 0 < high - rest_low < _NARROW_SHARE * high:
                levels = levels._replace(low=rest_low)
        rows.append(levels)
    return rows


def _stray_pixels(count: int) -> int:
    return min(max(2, count // 1000), (count - 1) // 4)


def _without_fill(values: Values, low: float) -> Values | None:
    """Returns the values above `low` if it is a fill value far below them, or else `None`."""
    rest = values[values > low / 2]
    between = np.count_nonzero(values > low) - rest.size
    return rest if rest.size and between <= _stray_pixels(values.size) else None


def _with_ct(levels: Levels, values: Values) -> Levels:
    """Marks an image as CT if it shows air and next to nothing that is denser than bone."""
    offset = 0 if levels.low < _FAT else CT_OFFSET
    units = values[values > 0] - offset if offset else values
    if (units > _METAL).mean() > 0.02 or (offset and (units < -_METAL).mean() > 0.01):
        return levels
    lacks_tissue = offset and levels.high - offset < _FAT
    if ((_AIR[0] <= units) & (units <= _AIR[1])).mean() >= 0.02 and not lacks_tissue:
        return levels._replace(kind="ct", offset=offset)
    return levels._replace(may_be_ct=bool(offset or (units < _FAT).mean() >= 0.05), offset=offset)


def measured_volume(values: Values) -> Levels:
    """Measures a volume. Unless it is CT, its units are arbitrary, and it is its own reference."""
    levels = measured(values)
    if levels.kind == "ct":
        return levels
    low = max(levels.low, float(np.percentile(values, 0.5)))  # above any fill value
    above = values[values > low]
    high = float(np.percentile(above, 99.5)) if above.size else low + 1
    return levels._replace(kind="volume", low=low, high=high)


def is_blank(pixels: ImagesU8) -> bool:
    """Returns whether an 8-bit image is uniform, or nearly black apart from stray pixels."""
    shown = int(np.count_nonzero(pixels >= BLANK))
    return not np.ptp(pixels) or shown <= _stray_pixels(pixels.size)


def shown(rules: Rules, values: Values, levels: Levels) -> tuple[ImagesU8, tuple[str, ...]]:
    """Converts an image to 8 bits; returns it with the keys of the notes for the user."""
    (black, white), notes = window_for(rules, levels)
    if values.dtype.kind == "f" and not np.isfinite(values).all():
        notes += ("not finite",)
    with np.errstate(over="ignore"):  # the lowest float is a common fill value
        scaled = (values.astype(np.float32) - black) * (255 / (white - black))
    return np.rint(np.nan_to_num(scaled).clip(0, 255)).astype(np.uint8), notes


def window_for(rules: Rules, levels: Levels) -> tuple[Window, tuple[str, ...]]:
    """Returns the window of an image's stored values, and the keys of the notes for the user."""
    windows = rules.plan.windows if rules.plan and rules.window != "each" else {}
    if levels.kind == "windowed":
        return Window(0, 1), ()
    if given := window_of(rules.window):
        is_in_units = given.white < CT_OFFSET / 2
        return _shifted(given, levels.offset if is_in_units else 0), ()
    if levels.kind == "ct" or (levels.may_be_ct and "ct" in windows):
        window = windows.get("ct") or levels.declared or CT_WINDOWS["ct"]
        notes = ("other window",) if levels.declared not in (None, window) else ()
        return _shifted(window, levels.offset), notes
    if levels.kind == "volume":
        return Window(levels.low, levels.high), ()
    is_fraction = levels.kind == "floats" and levels.high <= 1 + OVERSHOOT
    common = windows.get("fractions" if is_fraction and "fractions" in windows else levels.kind)
    if common is None:
        return _fitted(levels.kind, levels.low, levels.high), ()
    excess = max(levels.high - common.white, common.black - levels.low)
    if excess > common.white - common.black:
        return _fitted(levels.kind, levels.low, levels.high), ("own window",)
    return common, ("clipped",) if excess > OVERSHOOT * (common.white - common.black) else ()


def _shifted(window: Window, offset: int) -> Window:
    return Window(window.black + offset, window.white + offset)


def _usual(kind: str, low: float, high: float) -> Window:
    """Returns the narrowest customary range, such as 0 … 4095, that covers `low … high`."""
    whites, slack = ((1, *WHITES), 1.0) if kind == "integers" else (FLOAT_WHITES, 1 + OVERSHOOT)
    if low >= -OVERSHOOT * max(high, 0):
        return Window(0, next((one for one in whites if high <= one * slack), 0) or _round_up(high))
    if kind != "integers" and max(-low, high) <= slack:
        return Window(-1, 1)
    return Window(-_round_up(-low), _round_up(high) if high > 0 else 0)


def _round_up(value: float) -> float:
    unit = 10.0 ** math.floor(math.log10(value))
    step = next((step for step in (1, 1.5, 2, 3, 4, 6, 8) if step * unit >= value), 10)
    return float(f"{step * unit:.2g}")


def agreed(files: Sequence[Sequence[Levels]]) -> dict[str, Window]:
    """Returns the window of each kind of image, given the measures of each file's images.

    The result does not depend on the order of the files.
    """
    windows = {}
    if _has_ct(files):
        votes = Counter(one.declared for file in files for one in file if one.kind == "ct")
        (usual, count), *_ = votes.most_common()
        windows["ct"] = usual if usual and 2 * count > votes.total() else CT_WINDOWS["ct"]
    for kind, group in _by_kind(files).items():
        images = [one for file in group for one in file]
        stray = _strays(len(images))
        low = sorted(one.low for one in images)[stray]
        high = sorted(one.high for one in images)[-1 - stray]
        windows[kind] = _fitted(kind, low, high)
        if kind == "floats" and windows[kind] == (0, 1) and 0 < high < 0.05:
            windows[kind] = Window(0, _round_up(high))
    # One scanner's values may be stored as integers at one site and as floats at another.
    pair = [windows[kind] for kind in ("integers", "floats") if kind in windows]
    if len(pair) == 2 and pair[0].black == pair[1].black and max(pair).white < 5 * min(pair).white:
        windows["integers"] = windows["floats"] = max(pair)
    return windows


def _fitted(kind: str, low: float, high: float) -> Window:
    """Returns the usual window, or round values around `low … high` if these fill little of it."""
    usual = _usual(kind, low, high)
    if usual.white <= (WHITES[0] if kind == "integers" else 1):
        return usual
    if not 0 < high - low < _NARROW_SHARE * (usual.white - usual.black) or low <= usual.black:
        return usual
    step = 10.0 ** math.floor(math.log10((high - low) / 2))
    ends = step * math.floor(low / step), step * math.ceil(high / step)
    return Window(*(float(f"{end:.10g}") for end in ends))


def _strays(count: int) -> int:
    """Returns how many of `count` images or files are too few to decide about the others."""
    return max(1, int(_STRAY_SHARE * count)) if count >= 4 else 0


def _has_ct(files: Sequence[Sequence[Levels]]) -> bool:
    """Returns whether enough files are CT for the doubtful ones to be read as CT too."""
    certain = doubtful = 0
    for file in files:
        if any(one.kind == "ct" for one in file):
            certain += 1
        elif any(one.may_be_ct for one in file):
            doubtful += 1
    return certain > _strays(doubtful)


def _by_kind(files: Sequence[Sequence[Levels]]) -> dict[str, list[list[Levels]]]:
    """Groups the files whose window follows from their values, by the kind of their images."""
    has_ct = _has_ct(files)
    groups: dict[str, list[list[Levels]]] = {"integers": [], "floats": [], "fractions": []}
    for file in files:
        for kind in ("integers", "floats"):
            if own := [one for one in file if one.kind == kind and not (has_ct and one.may_be_ct)]:
                is_fraction = kind == "floats" and _highest(own) <= 1 + OVERSHOOT
                groups["fractions" if is_fraction else kind].append(own)
    # A few files of small floats are dark images; many are on a scale of their own.
    if not groups["floats"] or 3 * len(groups["fractions"]) < len(groups["floats"]):
        groups["floats"] += groups.pop("fractions")
    return {kind: group for kind, group in groups.items() if group}


def _highest(file: Sequence[Levels]) -> float:
    return max(one.high for one in file)


def check_one_scale(files: Sequence[Sequence[Levels]], at: str) -> None:
    """Raises `DataError` if the files form two large groups on scales such as 12 and 16 bits."""
    for group in _by_kind(files).values():
        # An empty field of view, which holds only the sensor's offset, is on no scale.
        highs = sorted(
            high
            for file in group
            if (high := _highest(file)) > max(WHITES[0] / 2, 2 * min(one.low for one in file))
        )
        least = max(1, math.ceil(len(highs) / 5))
        for count in range(least, len(highs) - least + 1):
            if highs[count] >= _GAP * highs[count - 1] and len(highs) >= 4:
                wide = _usual(group[0][0].kind, 0, highs[-1])
                raise DataError(
                    message=f"the gray levels have two scales: {count:,} files reach at most "
                    f"{highs[count - 1]:g}, and {len(highs) - count:,} at least {highs[count]:g}",
                    at=at,
                    hint="set `site.window=each` if they differ in bit depth, or "
                    f"`site.window={wide}` if the darker ones should stay dark",
                )


# Turns values of more than 8 bits into a frame that can be shown.
#
# Of color with 16 bits, Pillow keeps only the upper byte, so that a camera of 12 bits would be
# nearly black. Such a file is decoded a second time, as if its bytes had the opposite order, which
# yields the lower byte.

_NO_DATA_TAG: Final = 42113
"""GDAL's tag for the value of pixels without data, as text."""

_GEO_TAGS: Final = (33550, 33922, 34264, 34735)
"""GeoTIFF's tags for the scale of pixels, tie points, a transformation and the key directory."""


@dataclass(frozen=True, eq=False)
class DeepFrame:
    """One 2D image (a frame or slice) of a scan, or a page of more than 8 bits."""

    values: Values
    """`[H, W]` or `[H, W, 3]`, in 8 bits."""
    aspect: float = 1
    """The height of a pixel over its width."""
    notes: tuple[str, ...] = ()
    """The keys of the notes that the user gets about this image."""
    patient: str = ""
    """A digest of the patient's id, or `study` plus a digest of the study's."""
    levels: Levels | None = None
    """The measure of its gray levels, if `values` were reduced to 8 bits by a window."""
    plane: str = ""
    """The plane in which its volume has thick slices, `any` if it has none, or else empty."""
    region: tuple[slice, ...] = ()
    sides: tuple[int, ...] = ()
    """The part of the stored frame that `values` are, and that frame's height and width."""


def leveled_frame(
    rules: Rules,
    values: Values,
    levels: Levels,
    *,
    is_negative: bool = False,
    notes: tuple[str, ...] = (),
) -> DeepFrame:
    """Returns an image of more than 8 bits as a display-ready frame."""
    gray, more = shown(rules, values, levels)
    levels = levels._replace(is_negative=is_negative)
    return DeepFrame(255 - gray if is_negative else gray, notes=notes + more, levels=levels)


def no_data_of(tags: Mapping[int, Any]) -> float | None:
    """Returns the value of a GeoTIFF's empty pixels, NaN if it names none, or else `None`."""
    with suppress(KeyError, ValueError, TypeError):
        return float(tags[_NO_DATA_TAG])
    return math.nan if any(tag in tags for tag in _GEO_TAGS) else None


def measured_frame(
    rules: Rules,
    values: Values,
    no_data: float | None = None,
    *,
    is_negative: bool = False,
    notes: tuple[str, ...] = (),
) -> DeepFrame:
    """Returns `leveled_frame` by an image's own measure. Pixels of `no_data` become black."""
    if no_data is None:
        return leveled_frame(rules, values, measured(values), is_negative=is_negative, notes=notes)
    with np.errstate(over="ignore"):  # the tag gives the lowest float in rounded digits
        is_empty = np.isnan(values) | np.isclose(values, no_data, rtol=1e-6, atol=0)
    if is_empty.all():
        return DeepFrame(np.zeros(values.shape, np.uint8), notes=(*notes, "blank"))
    levels = measured(values[~is_empty])
    kind = "floats" if values.dtype.kind == "f" else "integers"  # a map is no CT scan
    levels, filled = Levels(kind, levels.low, levels.high), np.where(is_empty, 0, values)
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
) -> Iterator[DeepFrame]:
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
