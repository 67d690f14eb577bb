"""Parses the settings for reading images: proportions, units, gray windows and mask labels.

Within p2pgan a mask holds label numbers: 0 for the background, 1 for the first entry of
`mask_labels`, and so on.
"""

import itertools
import math
import re
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from p2pgan.config.values import check
from p2pgan.errors import ConfigError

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


LABELS_MAX: Final = 16

INDEX_MAX: Final = 31
"""Values up to this are indices, which look black, and cannot be meant beside colors."""

VOID: Final = 255
"""The label number of a pixel whose label is not known. It counts in no loss and in no score."""

ANY: Final = "any"
"""The label of every value but the background's, as for masks that number their objects."""

REST: Final = "rest"
"""The entry of `mask_background` for all values that no setting names."""

MEANING_KEYS: Final = ("mask_labels", "mask_background", "mask_void")

MASK_KEYS: Final = (*MEANING_KEYS, "mask_shapes")
"""The settings of masks that a late node, and a run that starts from a checkpoint, take over."""

_VALUE: Final = re.compile("0|[1-9][0-9]{0,8}|#[0-9a-fA-F]{6}")


def values_of(label: str) -> list[str]:
    """Returns the values that an entry stands for. Generated masks have the first."""
    return label.split("|")


def _plain(value: str) -> str:
    """Returns a gray color as its number, since a mask that is read does not tell them apart."""
    value = value.lower()
    return str(int(value[1:3], 16)) if re.fullmatch(r"#(..)\1\1", value) else value


class Meaning(NamedTuple):
    """The settings `MEANING_KEYS` of a run."""

    labels: tuple[str, ...] = ()
    background: tuple[str, ...] = ()
    void: tuple[str, ...] = ()

    @property
    def _labeled(self) -> list[str]:
        return [value for label in self.labels for value in values_of(label)]

    @property
    def _named_background(self) -> list[str]:
        return [value for value in self.background if value != REST]

    @property
    def has_indices(self) -> bool:
        """Whether the labels are numbers, of which some are too small to be shades."""
        are_numbers = all(map(str.isdecimal, self._labeled))
        return are_numbers and any(0 < int(value) <= INDEX_MAX for value in self._labeled)

    @property
    def background_values(self) -> list[str]:
        """The values that are read as background, apart from any `rest`.

        Unless some are named, that is black, or white if black is a label.
        """
        labeled = {*map(_plain, self._labeled)}
        usual = {"255" if "0" in labeled else "0"} - labeled - {*map(_plain, self.void)}
        return self._named_background or [*usual]

    def check(self) -> None:
        """Raises `ConfigError` unless the settings are valid, and give each value one meaning."""
        expected = (
            f"`{ANY}`, or up to {LABELS_MAX} distinct values, such as `2`, `#ff0000` or `255|1`"
        )
        are_values = all(map(_VALUE.fullmatch, self._labeled)) and len(self.labels) <= LABELS_MAX
        is_distinct = len({*map(str.lower, self._labeled)}) == len(self._labeled)
        is_valid = self._labeled == [ANY] or (are_values and is_distinct)
        check(is_valid, "mask_labels", expected, ", ".join(self.labels))
        expected = "values such as `255` or `#ffffff`"
        is_valid = all(map(_VALUE.fullmatch, self._named_background))
        check(is_valid, "mask_background", f"{expected}, or `{REST}`", ", ".join(self.background))
        check(all(map(_VALUE.fullmatch, self.void)), "mask_void", expected, ", ".join(self.void))
        lists = self._labeled, self._named_background, self.void
        named = {key: {*map(_plain, one)} for key, one in zip(MEANING_KEYS, lists, strict=True)}
        for value, count in Counter(one for some in named.values() for one in sorted(some)).items():
            if count > 1:
                keys = ", ".join(key for key in named if value in named[key])
                message = f"the masks' value `{value}` is given two meanings"
                raise ConfigError(message=message, at=keys, hint="list it in only one of them")
        if REST in self.background and self._labeled in ([], [ANY]):
            raise ConfigError(
                message=f"`mask_background={REST}` needs the values that are labels",
                at="mask_labels",
                hint="list them, as in `--set mask_labels=7,15`",
            )

    def written_values(self) -> list[int] | list[tuple[int, ...]]:
        """Returns what a generated mask holds for each label number, beginning with the background.

        These are numbers, unless one is a color. Then all are red, green and blue.
        """
        taken = {*map(_plain, self._labeled)}
        taken.update(map(_plain, self.void if REST in self.background else ()))
        free = (value for value in map(str, (0, *range(255, 0, -1))) if value not in taken)
        # The color that names a palette's background cannot stand beside its indices.
        named = [one for one in self.background_values if one.isdecimal() or not self.has_indices]
        background = named[0] if named else next(free, "256")
        of_any = "0" if _plain(background) == "255" else "255"
        firsts = [background, *(of_any if one == ANY else values_of(one)[0] for one in self.labels)]
        if not any(value.startswith("#") for value in firsts):
            return [*map(int, firsts)]
        return [
            tuple(bytes.fromhex(value[1:])) if value[0] == "#" else (min(int(value), 255),) * 3
            for value in firsts
        ]


class Levels(NamedTuple):
    """What an image's header and pixels say about its gray levels."""

    kind: str
    """`ct`, `integers` or `floats`; or `volume` or `windowed`, which have windows of their own."""
    low: float
    high: float
    """Its lowest and highest values, apart from stray pixels."""
    may_be_ct: bool = False
    """Whether it could be a part of a CT scan that shows no air."""
    offset: int = 0
    """What to subtract to get Hounsfield units."""
    declared: Window | None = None
    """The window that a CT file names, or the linear one by which a file is `windowed`."""
    is_negative: bool = False
    """Whether its lowest values are white."""
