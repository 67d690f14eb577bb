"""Picks a few of many images to show to the user."""

from collections.abc import Sequence
from typing import Final, TypeVar

_Item = TypeVar("_Item")

SHOWN_MAX: Final = 10
"""The number of skipped images of one kind that are kept to be shown."""


def evenly_spaced(items: Sequence[_Item], most: int) -> list[_Item]:
    """Returns up to `most` evenly spaced items."""
    count = min(len(items), most)
    return [items[number * len(items) // count] for number in range(count)]
