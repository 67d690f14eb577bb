"""Tells whether a GAN has trained long enough for its images and scores to mean anything."""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.config._model_kind import model_kind
from p2pgan.config.scorers import OF_SINGLE, scorer_of

ITERATIONS_MIN: Final = 300
"""The iterations that a GAN needs until its images are recognizable."""


def is_young(settings: Mapping[str, Any], iterations: int) -> bool:
    """Returns whether a run trains a GAN, and so briefly that a rise of its FID is noise."""
    is_fitted = model_kind(str(settings.get("model"))).is_fitted
    return iterations < ITERATIONS_MIN and not is_fitted and scorer_of(settings) not in OF_SINGLE
