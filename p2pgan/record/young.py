"""Tells whether a GAN has trained long enough for its images and scores to mean anything."""

import math
from collections.abc import Mapping
from typing import Any, Final

from p2pgan.config.model_kind import model_kind
from p2pgan.config.scorers import OF_SINGLE, scorer_of

ITERATIONS_MIN: Final = 300
"""The iterations that a GAN needs until its images are recognizable."""


def is_young(settings: Mapping[str, Any], iterations: int) -> bool:
    """Returns whether a run trains a GAN, and so briefly that a rise of its FID is noise."""
    is_fitted = model_kind(str(settings.get("model"))).is_fitted
    return iterations < ITERATIONS_MIN and not is_fitted and scorer_of(settings) not in OF_SINGLE


def too_short(
    minutes: float,
    iterations: float,
    done: int = 0,
    *,
    other_s: float = 0.0,
    is_virtual: bool = False,
) -> list[str]:
    """Returns a warning if the `iterations` that fit into `minutes` are too few for images.

    Args:
        other_s: what the run's start and end take of its time limit, beside these `minutes`.
        is_virtual: whether the time is virtual, so that images of any size take equally long.
    """
    if done + iterations >= ITERATIONS_MIN:
        return []
    enough = math.ceil(minutes * (ITERATIONS_MIN - done) / iterations + other_s / 60)
    warning = (
        f"warning: the time is too short for the {ITERATIONS_MIN} iterations that images need to "
        f"become recognizable; give at least `--minutes {enough}`"
    )
    return [warning if done or is_virtual else f"{warning}, or a smaller `--size`"]
