"""Parses gray windows and reading plans, the values of `site.window` and `site.plan`."""

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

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


class Plan(NamedTuple):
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


def plan_of(text: str) -> Plan | None:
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
    return Plan(windows, plane)
