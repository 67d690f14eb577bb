"""Finds the units of a data set's pixel values, and writes samples in them."""

import io
from collections import Counter
from collections.abc import Sequence
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.config.image_form import Levels, ReadingPlan, Units, units_of, window_of
from p2pgan.images.reading import levels as _levels
from p2pgan.images.reading import tiff
from p2pgan.images.reading.levels import Values
from p2pgan.images.reading.rules import Rules
from p2pgan.text.escaping import shell_word

_AGREEING_SHARE: Final = 0.95
"""The share of all files that must have the same units, so that a few strays decide nothing."""

_SIGNED: Final = {339: 2}
"""TIFF's tag for the sample format, with its value for signed integers."""


def common_units(rules: Rules, files: Sequence[Sequence[Levels]], total: int) -> str | None:
    """Returns the value of `site.units`, or `None` if a gray level stands for no single value.

    `files` has the measures of those of the `total` files that have more than 8 bits.
    """
    units = (
        _private_units(rules, files, total) if rules.is_private else _measured(rules, files, total)
    )
    return str(units) if units and units_of(str(units)) else None


def units_misfits(rules: Rules, files: Sequence[Sequence[Levels]], total: int) -> list[str]:
    """Returns a line for the images' owner if they are not stored in the run's `site.units`."""
    if not files or (wanted := units_of(rules.units)) is None:
        return []
    found = _measured(rules, files, total)
    # Floats hold whole numbers too.
    if found and str(wanted) in (str(found), str(found._replace(are_floats=True))):
        return []
    line = (
        f"the run's samples have the units {wanted} (`site.units`), but these images have "
        f"{found or 'no common ones'}"
    )
    if found and rules.is_private:
        setting = shell_word(f"site.units={found}")
        line += f"; a private run takes no units from the pixels, so give a new run `{setting}`"
    return [line]


def _measured(rules: Rules, files: Sequence[Sequence[Levels]], total: int) -> Units | None:
    """Returns the stored values that nearly all files have for black and white."""
    windows = {} if rules.is_private else _levels.agreed(files)
    windows |= rules.plan.windows if rules.plan else {}
    rules = rules._replace(plan=ReadingPlan(windows))
    of_files = [{_units_of_image(rules, one) for one in file} for file in files]
    votes = Counter(own.pop() for own in of_files if len(own) == 1)
    for units, count in votes.most_common(1):
        if units and count >= _AGREEING_SHARE * total:
            return units
    return None


def _private_units(rules: Rules, files: Sequence[Sequence[Levels]], total: int) -> Units | None:
    """Returns the units that `site.window` and most files' headers give, whatever the pixels."""
    window = window_of(rules.window)
    if window is None or 2 * len(files) <= total:
        return None
    are_negatives = 2 * sum(file[0].is_negative for file in files) > total
    black, white = reversed(window) if are_negatives else window
    return Units(black, white, are_floats=abs(white - black) < _levels.WHITES[0])


def _units_of_image(rules: Rules, levels: Levels) -> Units | None:
    window = levels.declared if levels.kind == "windowed" else _levels.window_for(rules, levels)[0]
    if window is None:
        return None
    black, white = reversed(window) if levels.is_negative else window
    is_whole = levels.kind in ("ct", "integers") or levels.may_be_ct
    return Units(black, white, not is_whole and abs(white - black) < _levels.WHITES[0])


def in_units(images: Values, units: Units) -> Values:
    """Converts images in [-1, 1] to 16-bit integers, or to float32 if those cannot hold `units`."""
    values: Values = units.black + (images.clip(-1, 1) + 1) / 2 * (units.white - units.black)
    low, high = sorted((units.black, units.white))
    for kind in () if units.are_floats else (np.uint16, np.int16):
        if np.iinfo(kind).min <= round(low) and high <= np.iinfo(kind).max + 1:
            return values.round().clip(np.iinfo(kind).min, np.iinfo(kind).max).astype(kind)
    return values.astype(np.float32)


def encoded(values_CHW: Values) -> tuple[str, bytes]:
    """Returns the suffix and content of a file for an image from `in_units`: PNG, or else TIFF."""
    if len(values_CHW) > 1:
        return ".tif", tiff.encoded_color(values_CHW)
    file, values = io.BytesIO(), np.ascontiguousarray(values_CHW[0])
    if values.dtype == np.uint16:
        Image.fromarray(values).save(file, "PNG")
        return ".png", file.getvalue()
    if values.dtype == np.int16:  # Pillow would widen them to 32 bits
        Image.fromarray(values.view(np.uint16)).save(file, "TIFF", tiffinfo=_SIGNED)
    else:
        Image.fromarray(values).save(file, "TIFF")
    return ".tif", file.getvalue()
