"""Parses the settings for the form of images: proportions, units, gray windows and plans."""

import itertools
import math
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

SQUARE: Final = "1:1"

RATIO_MAX: Final = 16
"""How many times longer than the other one side of a sample may be."""

_PRECISION: Final = 0.001
"""The relative error of a worded ratio, which keeps sides of up to 500 pixels exact."""

_FLOATS: Final = " floats"

_VALUE_MAX: Final = 1e38
"""The largest black or white, so that float32 holds their difference too."""


def is_aspect(text: str) -> bool:
    """Returns whether `text` is `WIDTH:HEIGHT` in whole numbers, within `RATIO_MAX`."""
    is_pair = re.fullmatch(r"[1-9][0-9]{0,5}:[1-9][0-9]{0,5}", text) is not None
    return is_pair and 1 / RATIO_MAX <= ratio_of(text) <= RATIO_MAX


def ratio_of(aspect: str | None) -> float:
    """Returns the width over the height for a value of `site.aspect`."""
    width, height = (aspect or SQUARE).split(":")
    return int(width) / int(height)


def aspect_text(ratio: float) -> str:
    """Returns the simplest value of `site.aspect` for a width over a height."""
    longer = min(max(ratio, 1 / ratio), RATIO_MAX)
    short = next(
        n for n in itertools.count(1) if abs(round(n * longer) / (n * longer) - 1) < _PRECISION
    )
    long = round(short * longer)
    return f"{long}:{short}" if ratio > 1 else f"{short}:{long}"


def sample_size(shape: tuple[int, ...], aspect: str | None) -> tuple[int, int]:
    """Returns the height and width of samples, if the networks make images of this `shape`."""
    (height, width), ratio = shape[-2:], ratio_of(aspect)
    return round(height * max(1, 1 / ratio)), round(width * max(1, ratio))


class Units(NamedTuple):
    """The values that black and white have in the real images. In negatives, black is higher."""

    black: float
    white: float
    are_floats: bool = False
    """Whether whole numbers would be too coarse for them."""

    def __str__(self) -> str:
        return f"{self.black:.10g}..{self.white:.10g}{_FLOATS if self.are_floats else ''}"


def units_of(text: str | None) -> Units | None:
    """Parses a value of `site.units`. Returns `None` if it is unset or malformed."""
    if text is None or "..." in text:
        return None
    black, _, white = text.removesuffix(_FLOATS).partition("..")
    window = window_of(f"{black}..{white}") or window_of(f"{white}..{black}")
    is_plain = re.fullmatch(r"[-+.0-9eE]+", black + white)
    if not (window and is_plain) or max(map(abs, window)) > _VALUE_MAX:
        return None
    return Units(float(black), float(white), text.endswith(_FLOATS))


COMMON_READING: Final = (
    *("site.plan", "site.window", "site.axis", "site.fit"),
    *("site.channels", "site.keep_blank", "site.aspect", "site.units"),
)
"""The settings that must be equal for sites to read their images alike."""


class Window(NamedTuple):
    """The pixel values that become black and white."""

    black: float
    white: float

    def __str__(self) -> str:
        return f"{self.black:.10g}..{self.white:.10g}"


CT_WINDOWS: Final = {
    "ct": Window(-1024, 1023),
    "soft-tissue": Window(-160, 240),
    "lung": Window(-1350, 150),
    "bone": Window(-500, 1300),
    "brain": Window(0, 80),
    "liver": Window(-45, 105),
    "mediastinum": Window(-125, 225),
}
"""Named windows in Hounsfield units."""

KINDS: Final = ("ct", "integers", "floats", "fractions")
"""The kinds of images that share a window. Fractions are floats up to 1 beside larger floats."""

PLANES: Final = ("sagittal", "coronal", "axial")
"""The planes across the axes that point right, forward and up."""


class ReadingPlan(NamedTuple):
    """The choices that all images of a data set share, and that no other setting holds."""

    windows: Mapping[str, Window]
    """The window of each kind of image that the data set has."""
    plane: str = ""
    """The plane in which volumes are cut; empty without volumes."""

    def __str__(self) -> str:
        words = [f"{kind}={self.windows[kind]}" for kind in KINDS if kind in self.windows]
        if self.plane:
            words.append(f"slices={self.plane}")
        return " ".join(words)


def window_of(text: str) -> Window | None:
    """Parses `BLACK..WHITE` or the name of a CT window. Returns `None` for any other text."""
    if text in CT_WINDOWS:
        return CT_WINDOWS[text]
    try:
        black, white = map(float, text.split(".."))
    except ValueError:
        return None
    return Window(black, white) if "..." not in text and 0 < white - black < math.inf else None


def plan_of(text: str) -> ReadingPlan | None:
    """Parses a plan such as `ct=-160..240 slices=axial`. Returns `None` if it is malformed."""
    windows, plane = {}, ""
    for word in text.split():
        key, _, value = word.partition("=")
        if key == "slices" and value in PLANES:
            plane = value
        elif key in KINDS and (window := window_of(value)):
            windows[key] = window
        else:
            return None
    return ReadingPlan(windows, plane)
