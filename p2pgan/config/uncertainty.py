"""The uncertainty of an FID, and the one rule that says whether two scores differ."""

import math
from collections.abc import Sequence
from typing import Final

import msgspec

TESTS_MIN: Final = 20
"""The fewest test images with which an FID gets a margin. Fewer cannot judge a generator."""

PATIENTS_MIN: Final = 3
"""The fewest patients that those images must come from, where patients are known."""

FEW_TESTS: Final = (
    f"too few test images to judge a generator, which takes {TESTS_MIN} "
    f"(of {PATIENTS_MIN} or more patients, where those are known)"
)


class Uncertainty(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How far chance may have moved an FID. A margin is half the width of a 95 % interval."""

    draws: int
    """The number of sets of samples whose scores were averaged."""
    margin: float | None = None
    """The margin from both sources; `None` if there are too few test images."""
    of_samples: float | None = None
    """The margin for other samples, with the same test images."""
    of_tests: float | None = None
    """The margin for other test images of the same kind, with the same samples."""
    margin_all: float | None = None
    """The margin of the FID against the pooled statistics of all nodes."""


NUMBERS: Final = len(Uncertainty.__struct_fields__)
"""The length of the result of `as_numbers`."""


def as_numbers(uncertainty: Uncertainty | None) -> list[float]:
    """Flattens an uncertainty to send it between processes. NaN stands for `None`."""
    values = msgspec.structs.astuple(uncertainty) if uncertainty else [None] * NUMBERS
    return [math.nan if value is None else value for value in values]


def of_numbers(numbers: Sequence[float]) -> Uncertainty | None:
    """Rebuilds an uncertainty from the result of `as_numbers`."""
    draws, *margins = (None if math.isnan(number) else number for number in numbers)
    if draws is None:
        return None
    names = Uncertainty.__struct_fields__[1:]
    return Uncertainty(draws=int(draws), **dict(zip(names, margins, strict=True)))


def is_lower(fid: float, margin: float, other: float, other_margin: float) -> bool:
    """Returns whether an FID is lower than another beyond chance: their intervals do not meet."""
    return fid + margin < other - other_margin


def has_risen(earlier: float, last: float, margin: float) -> bool:
    """Applies `is_lower` where only the `last` FID's margin is known. Margins grow with the FID."""
    return is_lower(earlier, margin * earlier / last if last > 0 else margin, last, margin)
