"""Derives the one plan by which all images of a data set are read, and words it for the user.

Settings decide first, then what the files declare, and then the measures of all images. A private
run derives no window or plane, because they would let one image change the others.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.config.image_form import (
    CT_WINDOWS,
    PLANES,
    RATIO_MAX,
    SQUARE,
    Levels,
    ReadingPlan,
    Window,
    ratio_of,
    sample_size,
    window_of,
)
from p2pgan.data.arrays import ArrayPart
from p2pgan.errors import DataError
from p2pgan.images.reading import levels as _levels
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sources import Arrays, findings_of, images_at
from p2pgan.images.reading.survey import FEW_SHARE, ImageFacts
from p2pgan.images.reading.units import units_misfits
from p2pgan.text.wording import count_text

Place = Path | Sequence[ArrayPart]


_CT_SHIFT: Final = 1024
"""What is often added to Hounsfield units, so that air is 0."""

_NAMES: Final = {
    "ct": "CT",
    "integers": "whole numbers",
    "floats": "floats",
    "fractions": "floats up to 1",
    "volume": "volumes that are not CT",
    "windowed": "DICOM with a window",
}

_OWN_WINDOWS: Final = {
    "volume": "each up to its 99.5th percentile, as their units are arbitrary",
    "windowed": "as each file declares",
}


@dataclass(frozen=True)
class Reading:
    """A data set's plan, with the facts that it rests on."""

    found: ImageFacts
    rules: Rules
    """The run's rules, with `plan` in them."""
    plan: ReadingPlan
    """What the images are read by."""
    given: ReadingPlan | None
    """The plan that the settings hold, from an earlier start or from another site."""
    derived: ReadingPlan
    """The plan that these images alone would get."""


def planned(
    rules: Rules, places: Sequence[Place], store: Path | None, shape: tuple[int, int, int]
) -> Reading:
    """Returns the one plan for the images at all `places`, with the rules that read them by it.

    Raises:
        DataError: if the images need different plans, and no setting chooses one.
    """
    found = ImageFacts()
    for place in places:
        with suppress(DataError):  # reading the images reports it
            source = images_at(rules, place) if isinstance(place, Path) else Arrays(place)
            found += findings_of(rules, source, store, counts_color=shape[0] == 1)
    at = ", ".join(str(place) for place in places[:3] if isinstance(place, Path)) or "data"
    derived, given = _derived(rules, found, at), rules.plan or ReadingPlan({})
    plan = ReadingPlan({**derived.windows, **given.windows}, given.plane or derived.plane)
    return Reading(found, rules._replace(plan=plan), plan, rules.plan, derived)


def _derived(rules: Rules, found: ImageFacts, at: str) -> ReadingPlan:
    if rules.is_private:
        return ReadingPlan({})
    windows, plane, given = {}, "", rules.plan or ReadingPlan({})
    if rules.window == "auto":
        windows = _levels.agreed(found.levels)
        if windows.keys() - given.windows.keys():
            _levels.check_one_scale(found.levels, at)
    if rules.axis == "auto" and found.planes:
        votes = found.planes + Counter(axial=found.planes["any"])
        plane = max(reversed(PLANES), key=votes.__getitem__)
        others = found.planes.total() - found.planes["any"] - found.planes[plane]
        if others > max(1, found.planes.total() / 5) and not given.plane:
            counts = ", ".join(f"{votes[name]:,} {name}" for name in PLANES if votes[name])
            raise DataError(
                message=f"the volumes were scanned in different planes: {counts}",
                at=at,
                hint=f"set `site.axis={plane}` to cut all of them in one plane, or "
                "`site.axis=each` to mix the planes",
            )
    elif rules.axis == "auto" and found.slice_planes:
        plane = max(reversed(PLANES), key=found.slice_planes.__getitem__)
    return ReadingPlan(windows, plane)


def pixel_lines(reading: Reading, shape: tuple[int, int, int]) -> list[str]:
    """Returns the plan's lines on size, color, gray levels and slices, each with its setting."""
    found = reading.found
    lines = [
        f"size: {_size_text(reading.rules, found, shape)} (`size`, `site.aspect`)",
        f"color: {_color_text(reading.rules, found, shape[0])} (`site.color`)",
        f"gray levels: {_levels_text(reading)}{_negatives_text(found)} (`site.window`)",
    ]
    if found.planes or found.slice_planes:
        lines.append(f"slices: {_plane_text(reading)} (`site.axis`)")
    return lines


def _size_text(rules: Rules, found: ImageFacts, shape: tuple[int, int, int]) -> str:
    height, width = sample_size(shape, rules.aspect)
    text = f"{width} x {height}"
    if (height, width) != shape[1:]:
        text += f", which the networks see squeezed to {shape[2]} x {shape[1]}"
    text += f"; the median sides are {found.shape(rules)[2]} x {found.shape(rules)[1]}"
    if not 1 / RATIO_MAX < ratio_of(found.aspect) < RATIO_MAX:
        return f"{text}, and no aspect can go beyond {found.aspect}"
    return text if found.aspect == SQUARE else f"{text}, and the median aspect is {found.aspect}"


def _color_text(rules: Rules, found: ImageFacts, channels: int) -> str:
    if not found.colored:
        some = "no image has color" + (" beyond small marks" if found.marked else "")
    elif channels == 1 or found.colored <= max(20, FEW_SHARE * found.sizes.total()):
        some = f"{found.colored:,} of {found.sizes.total():,} files have color"
        if found.colored_example and found.colored < found.sizes.total():
            some += f", such as `{found.colored_example}`"
    else:
        some = "many images have color"
    name = "gray" if channels == 1 else "color"
    if rules.color != "auto":
        return f"{name}, as set; {some}"
    is_own = found.shape(rules)[0] == channels
    return f"{name}, as {some}" if is_own else f"{name}, as the model; {some}"


def window_text(window: Window) -> str:
    return f"{window.black:,.10g} is black and {window.white:,.10g} is white"


def _kinds(reading: Reading) -> list[str]:
    """Returns the kinds of images of more than 8 bits that the data set has."""
    has_ct = "ct" in reading.plan.windows
    images = (one for file in reading.found.levels for one in file)
    kinds = {"ct" if has_ct and one.may_be_ct else one.kind for one in images}
    return [kind for kind in _NAMES if kind in kinds or kind in reading.derived.windows]


def _levels_text(reading: Reading) -> str:
    rules, parts = reading.rules, []
    if not (kinds := _kinds(reading)):
        return "as stored, in 8 bits"
    if given := window_of(rules.window):
        return f"{window_text(given)}, as set"
    for kind in kinds:
        text = "each image on its own"
        if rules.window == "auto" and (window := reading.plan.windows.get(kind)):
            text = f"{window_text(window)}, {_reason(reading, kind, window)}"
        elif kind == "ct":
            text = f"as each file declares, or else {window_text(CT_WINDOWS['ct'])}"
        parts.append(f"{_NAMES[kind]}: {_OWN_WINDOWS.get(kind, text)}")
    return "; ".join(parts)


def _negatives_text(found: ImageFacts) -> str:
    count = sum(file[0].is_negative for file in found.levels)
    return f"; black and white are swapped in {count_text(count, 'negative')}" if count else ""


def _reason(reading: Reading, kind: str, window: Window) -> str:
    if reading.given and kind in reading.given.windows:
        return "as the run's plan says"
    if kind != "ct" and window.black > 0:
        return "as nearly all values lie in this narrow range"
    if kind != "ct":
        return "the narrowest usual range that covers nearly all images"
    if window == CT_WINDOWS["ct"]:
        return "from air to bone, as most files name no common window"
    return "as most files declare"


def _plane_text(reading: Reading) -> str:
    axis, planes, plane = reading.rules.axis, reading.found.planes, reading.plan.plane
    if axis in PLANES:
        return f"{axis}, as set"
    if not planes and (axis == "each" or not plane):
        return "each in the plane that its file declares"
    if axis == "each" or not plane:
        return "each volume in the plane of its thick slices, or else axial"
    if reading.given and reading.given.plane:
        return f"{plane}, as the run's plan says"
    if not planes:
        slices = reading.found.slice_planes
        return f"{plane}, as {slices[plane]:,} of {slices.total():,} DICOM files declare"
    fitting = f"{planes[plane] + planes['any']:,} of {planes.total():,} volumes"
    return f"{plane}, as {fitting} were scanned that way or have no thick slices"


def misfits(reading: Reading, shape: tuple[int, int, int]) -> list[str]:
    """Returns warnings about how the images differ from the plan, and about idle settings."""
    found, rules, lines = reading.found, reading.rules, []
    total, (channels, height, width) = found.sizes.total(), found.shape(rules)
    if shape[0] == 1 and (tinted := found.colored + found.marked) and rules.color != "gray":
        remedy = "; with `site.color=color`, a new run keeps it" if channels == 1 else ""
        lines.append(
            f"{tinted:,} of {total:,} files lose their color, as the model is gray{remedy}"
        )
    lines += units_misfits(rules, found.levels, total)
    if shape[0] == 3 and 0 < found.colored <= FEW_SHARE * total and rules.color == "auto":
        lines.append(
            f"only {found.colored:,} of {total:,} files have color; with `site.color=gray`, a new "
            "run makes gray images"
        )
    if reading.given is not None:
        lines += _differences(reading, reading.given)
        if shape[0] == 3 and not found.colored and rules.color == "auto":
            lines.append("these images are gray, but the run makes color images")
    if 2 * max(height, width) <= min(shape[1:]):
        lines.append(f"the images are enlarged from {width} x {height} to {shape[2]} x {shape[1]}")
    alone = {*_kinds(reading)} - {*reading.plan.windows, "windowed", "ct"}
    declared = {one.declared if one.kind == "ct" else None for file in found.levels for one in file}
    if rules.is_private and len(declared) > 1:
        alone.add("ct")
    if rules.is_private and rules.window == "auto" and alone:
        lines.append(
            "a private run scales each image on its own, so equal values may get different grays; "
            "`site.window=BLACK..WHITE` gives all images one window"
        )
    if rules.window != "auto" and not found.levels:
        lines.append("`site.window` has no effect, as no image has more than 8 bits")
    lines += _window_misfits(rules, found) + _float_misfits(reading)
    if rules.axis != "auto" and not (found.planes or found.slice_planes):
        lines.append("`site.axis` has no effect, as no file is a volume or declares its plane")
    if rules.channels and not found.with_channels:
        lines.append("`site.channels` has no effect, as no file is a TIFF file with channels")
    return [f"warning: {line}" for line in lines]


def _window_misfits(rules: Rules, found: ImageFacts) -> list[str]:
    """Returns a line if the window that the user set is in other units than some images."""
    name, total = rules.window, found.sizes.total()
    if (window := window_of(name)) is None:
        return []
    others = [file for file in found.levels if not any(o.kind == "ct" or o.may_be_ct for o in file)]
    if name not in CT_WINDOWS:
        others = [file for file in others if all(_is_outside(one, window) for one in file)]
    if not others:
        return []
    low = min(one.low for file in others for one in file)
    high = max(one.high for file in others for one in file)
    some = f"{len(others):,} of {total:,} files, with values from {low:,.6g} to {high:,.6g},"
    if name not in CT_WINDOWS:
        return [f"{some} lie outside `site.window={window}`, and become all black or all white"]
    shifted = Window(window.black + _CT_SHIFT, window.white + _CT_SHIFT)
    remedy = f"if they are CT with {_CT_SHIFT} added, set `site.window={shifted}`"
    return [f"the window `{name}` is in Hounsfield units, but {some} are not; {remedy}"]


def _float_misfits(reading: Reading) -> list[str]:
    """Returns a line if floats up to 1 get a window of their own, but may share the others' units.

    Next to floats on the scale of 8 bits or more, they have evidently been normalized.
    """
    small, large = (reading.derived.windows.get(kind) for kind in ("fractions", "floats"))
    if small is None or large is None or large.white >= _levels.WHITES[0]:
        return []
    common = Window(min(small.black, large.black), large.white)
    line = (
        f"some files' floats are white at {small.white:g} and others' at {large.white:g}, so equal "
        f"values get different grays; if they share their units, use `--set site.window={common}`"
    )
    return [line]


def _is_outside(levels: Levels, window: Window) -> bool:
    return levels.low >= window.white or levels.high <= window.black


def _differences(reading: Reading, given: ReadingPlan) -> list[str]:
    """Returns the ways in which these images alone would get another plan than the run has."""
    lines = []
    for kind, window in reading.derived.windows.items():
        if kind not in given.windows:
            lines.append(
                f"the run's plan has no window for {_NAMES[kind]}, so these images may be of "
                f"another kind than the others; here {window_text(window)}"
            )
        elif given.windows[kind] != window:
            lines.append(
                f"on their own, these images ({_NAMES[kind]}) would get the window {window}, but "
                f"the run's plan has {given.windows[kind]}"
            )
    if given.windows and not reading.found.levels:
        lines.append(f"these images have 8 bits, so the run's plan (`{given}`) does not apply")
    kinds = _kinds(reading)
    if given.windows and kinds and {*kinds} <= _OWN_WINDOWS.keys():
        lines.append(
            f"these images are {' and '.join(_NAMES[kind] for kind in kinds)}, but the run's plan "
            f"is for {' and '.join(_NAMES[kind] for kind in given.windows)}"
        )
    if given.plane and reading.found.planes and reading.derived.plane not in ("", given.plane):
        lines.append(f"these volumes are {reading.derived.plane}, but are cut {given.plane}")
    return lines
