"""Counts the iterations that a site model has trained, which it stores among its weights."""

from typing import Final

from torch import Tensor

AGE_UNIT: Final = 2**16
"""The number of iterations that counts as an age of 1. Ages are then as small as weights, and
still exact."""

_AGE_MAX: Final = 1e4

WARM_UP: Final = 64
"""The number of warm-up iterations."""


def iterations_of(ages: Tensor) -> list[int]:
    """Returns the iterations that some ages stand for."""
    return [round(age * AGE_UNIT) for age in ages.nan_to_num(0).clamp(0, _AGE_MAX).tolist()]
