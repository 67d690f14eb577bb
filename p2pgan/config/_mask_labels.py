"""Parses `mask_labels`, which says what the values in the sites' masks stand for.

Within p2pgan a mask holds label numbers: 0 for the background, 1 for the first entry, and so on.
"""

import re
from collections.abc import Sequence
from typing import Final

from p2pgan.config.values import check

LABELS_MAX: Final = 16

ANY: Final = "any"
"""The label of every value but the background's, as for masks that number their objects."""

_VALUE: Final = re.compile("[1-9][0-9]{0,8}|#(?!000000)[0-9a-f]{6}")


def values_of(label: str) -> list[str]:
    """Returns the values that an entry stands for. Generated masks have the first."""
    return label.split("|")


def check_mask_labels(labels: Sequence[str]) -> None:
    """Raises `ConfigError` unless `labels` is a valid value of `mask_labels`."""
    values = [value for label in labels for value in values_of(label)]
    are_values = all(map(_VALUE.fullmatch, values)) and len({*values}) == len(values)
    expected = (
        f"`{ANY}`, or up to {LABELS_MAX} distinct values other than the background's 0, such as "
        "`2`, `#ff0000` or `255|1`"
    )
    is_valid = values == [ANY] or (are_values and len(labels) <= LABELS_MAX)
    check(is_valid, "mask_labels", expected, ", ".join(labels))


def written_values(labels: Sequence[str]) -> list[int] | list[tuple[int, ...]]:
    """Returns what a generated mask holds for each label number, beginning with the background.

    These are numbers, unless a label is a color. Then all are red, green and blue.
    """
    firsts = ["0", *("255" if label == ANY else values_of(label)[0] for label in labels)]
    if not any(value.startswith("#") for value in firsts):
        return [*map(int, firsts)]
    return [
        tuple(bytes.fromhex(value[1:])) if value.startswith("#") else (min(int(value), 255),) * 3
        for value in firsts
    ]
