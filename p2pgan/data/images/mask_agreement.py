"""Derives `mask_labels` from what all sites have found in their masks.

A site's findings are a set of short texts, its marks, so that those of all sites are their union:

    2, #ff0000    a value that occurs
    ~200          a value that occurs in masks with soft edges, and is not exact
    2:#ff0000     the index of a palette, with its color
    2=liver       the name that nnU-Net's `dataset.json` gives a value
    !2            a value that a setting names and no mask has; it is not told to other daemons
    any           the values number objects
    labeled       the values do not number objects
    both          some mask has 255, and also 1 or 65535
    colors        a site's palettes were made for each file, so that only their colors count
    binary        a site's masks have only 255

Marks may come from other daemons, so any other text is ignored.
"""

import hashlib
import re
from collections.abc import Collection, Iterable
from itertools import pairwise
from typing import Final

import numpy as np

from p2pgan.config.mask_labels import ANY, INDEX_MAX, LABELS_MAX, Meaning
from p2pgan.data.images.mask_pixels import (
    COLOR,
    DEEP_WHITE,
    FOREGROUNDS,
    WHITE,
    text_of,
    unpacked,
    value_of,
)
from p2pgan.errors import DataError
from p2pgan.text.wording import names_text

SOFT: Final = "~"
ABSENT: Final = "!"
LABELED: Final = "labeled"
BOTH: Final = "both"
BINARY: Final = "binary"
BY_COLOR: Final = "colors"

NEAR: Final = 24
"""A value of a soft mask stands for a label whose channels differ from it by less than this."""

_VALUE: Final = "([0-9]{1,9}|#[0-9a-f]{6})"
_NAME_CHARS: Final = 10


def indexed(index: int, color: int) -> str:
    return f"{index}:{text_of(color)}"


def named(value: int, name: str) -> str:
    return f"{value}={' '.join(re.split(r'[-_ ]+', name.casefold()))}"


def shortened(marks: Iterable[str]) -> list[str]:
    """Returns marks with short names in ASCII, which fit into a message."""

    def short(mark: str) -> str:
        value, sign, name = mark.partition("=")
        if not re.fullmatch(f"[ -~]{{0,{_NAME_CHARS}}}", name):
            digest = hashlib.sha256(name.encode(errors="replace")).hexdigest()
            name = f"{re.sub('[^ -~]', '', name)[:5]}.{digest}"[:_NAME_CHARS]
        return value + sign + name

    return sorted(short(mark) for mark in marks if not mark.startswith(ABSENT))


def _matches(pattern: str, marks: Collection[str]) -> list[re.Match[str]]:
    return [match for mark in sorted(marks) if (match := re.fullmatch(pattern, mark))]


def names_of(marks: Collection[str]) -> dict[int, str]:
    """Returns the names of the values.

    Raises:
        DataError: if a value has two names, or a name has two values.
    """
    names, values = dict[int, str](), dict[str, int]()
    for match in _matches("([0-9]{1,9})=(.*)", marks):
        value, name = int(match[1]), match[2]
        if names.setdefault(value, name) != name:
            problem = f"the value {value} is {names_text([names[value], name])}"
        elif values.setdefault(name, value) != value:
            problem = f"{names_text([name])} has the values {values[name]} and {value}"
        else:
            continue
        raise DataError(
            message=f"the sites name their masks' labels differently: {problem}",
            at="dataset.json",
            hint="give all sites the same values for the same labels, and the same names",
        )
    return names


def has_one_palette(marks: Collection[str]) -> bool:
    """Returns whether each index has one color in all masks, and each color one index."""
    pairs = [match.groups() for match in _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)]
    return all(len({*side}) == len(pairs) for side in zip(*pairs, strict=True))


def unlabeled_values(meaning: Meaning) -> set[int]:
    """Returns the values of the background and of void pixels."""
    return {*map(value_of, (*meaning.background_values, *meaning.void))}


def _has_colors(marks: Collection[str]) -> bool:
    """Returns whether some masks have colors that stand for no index."""
    return BY_COLOR in marks or bool(_matches(f"{SOFT}?#[0-9a-f]{{6}}", marks))


def _check_palettes(marks: Collection[str], others: Collection[int]) -> None:
    """Raises `DataError` if the indices and the colors of palettes would give different labels."""
    entries = [(int(m[1]), value_of(m[2])) for m in _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)]
    labeled = [(index, color) for index, color in entries if not {index, color} & {*others}]
    if _has_colors(marks) or has_one_palette([indexed(*entry) for entry in labeled]):
        return
    indices, colors = (
        ",".join(map(text_of, sorted({*side}))) for side in zip(*labeled, strict=True)
    )
    raise DataError(
        message="the masks' palettes pair numbers and colors in different ways, so either may be "
        "the labels",
        at="mask_labels",
        hint=f"use `--set mask_labels={indices}` if the numbers are, or `--set "
        f"'mask_labels={colors}'` if the colors are",
    )


def values_in(marks: Collection[str], others: Collection[int]) -> list[int]:
    """Returns the values but the `others`, where palettes give their indices if they can."""
    values = {value_of(match[1]) for match in _matches(_VALUE, marks)}
    soft = [value_of(match[1]) for match in _matches(SOFT + _VALUE, marks)]
    by_color = _has_colors(marks) or not has_one_palette(marks)
    palettes = _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)
    entries = [(int(match[1]), value_of(match[2])) for match in palettes]
    # A number that names an index does not also name the entry of that gray.
    colors = {*others} - {index for index, _ in entries if index and not by_color}
    for index, color in entries:
        if color not in colors and (index not in others or (by_color and not index)):
            values.add(color if by_color else index)
    for value in soft:
        if np.abs(unpacked([*others, *values]) - unpacked(value)).max(axis=1).min() >= NEAR:
            values.add(value)
    return sorted(values.difference(others))


def agreed_labels(marks: Collection[str], meaning: Meaning | None = None) -> list[str]:
    """Returns the `mask_labels` for masks with these marks; none if all masks are empty.

    `meaning` has the values that are no labels, by default only 0.

    Raises:
        DataError: if the sites' values do not fit together, or are too many.
    """
    others = unlabeled_values(meaning or Meaning())
    names, values = names_of(marks), values_in(marks, others)
    listed = names_text(map(text_of, values), 8)
    if ANY in marks and (LABELED in marks or names):
        raise _open(f"some masks number their objects, but others have the labels {listed}")
    if ANY in marks:
        return [ANY]
    _check_palettes(marks, others)
    if len(values) > LABELS_MAX:
        raise _open(f"the masks have over {LABELS_MAX} values beside the background: {listed}")
    is_binary = {*values} <= FOREGROUNDS and not {LABELED, BOTH} & {*marks}
    if is_binary and DEEP_WHITE in values and not others & {1, WHITE}:
        return [f"{DEEP_WHITE}|{WHITE}|1"]
    if values and {*values} <= {1, WHITE} and BOTH not in marks and not others & {1, WHITE}:
        return [f"{WHITE}|1" if WHITE in values else f"1|{WHITE}"]
    if {1, WHITE} <= {*values} and (BOTH not in marks or BINARY in marks):
        raise _open(f"cannot tell whether 1 and {WHITE} are one label, among the values {listed}")
    if any(0 < value <= INDEX_MAX for value in values) and values[-1] >= COLOR:
        raise _open(f"cannot tell which numbers and colors are one label, among {listed}")
    if values[1:] and values[-1] == WHITE and 0 < values[-2] <= INDEX_MAX and WHITE not in names:
        raise DataError(
            message=f"cannot tell whether {WHITE} is a label or marks pixels to ignore, among the "
            f"values {listed}",
            at="mask_labels",
            hint=f"use `--set mask_void={WHITE}` to ignore those pixels, or `--set mask_labels="
            f"{','.join(map(text_of, values))}` if it is a label",
        )
    near = [(low, high) for low, high in pairwise(values) if high - low == 1 and high < COLOR]
    if len(near) == 1 and values[0] > INDEX_MAX and not names:
        ((low, high),) = near
        raise _open(f"cannot tell whether {low} and {high} are one gray, rounded in two ways")
    if _has_two_scales(values) and not names:
        raise _open(f"cannot tell whether some masks have the same labels as grays, among {listed}")
    return [*map(text_of, values)]


def _has_two_scales(values: list[int]) -> bool:
    """Returns whether sorted values are 1, 2, … and then as many multiples, such as 127 and 254."""
    count = len(values) // 2
    numbers, grays = values[:count], values[count:]
    if count < 2 or numbers != [*range(1, len(grays) + 1)] or grays[0] <= INDEX_MAX:
        return False
    return bool(np.allclose(grays, np.multiply(numbers, grays[-1] / count), atol=1))


def _open(message: str) -> DataError:
    return DataError(
        message=message,
        at="mask_labels",
        hint="list the labels, with a bar between values that mean the same, as in `--set "
        "'mask_labels=1|255,2'`, and set `mask_background` to `rest` to leave out all others; "
        "`mask_void` names values to ignore, and `--set mask_labels=any` makes all one label",
    )
