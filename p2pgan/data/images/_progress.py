"""Reports how far the reading of many images has come."""

import time
from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Final, TypeVar

from p2pgan.data.types import Say

PROGRESS_S: Final = 10.0
"""Interval between progress lines."""

_Item = TypeVar("_Item")

PROGRESS: Final[ContextVar[Say | None]] = ContextVar("progress", default=None)


def with_progress(items: Iterable[_Item], total: int, say: Say, verb: str) -> Iterator[_Item]:
    begun = reported = time.monotonic()
    for count, each in enumerate(items, start=1):
        yield each
        if (now := time.monotonic()) - reported >= PROGRESS_S:
            reported, left_s = now, (now - begun) / count * (total - count)
            left = f"{left_s / 60:.0f} min" if left_s > 90 else f"{left_s:.0f} s"
            say(f"{verb} {count:,} of {total:,} images, about {left} left")
