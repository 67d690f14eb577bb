"""Fits the learning rates of a `joint-` generator to a site's images and to its machine.

Every step of the optimizer has the same length, so a warp that the images do not need still wanders
by whole pixels. That varies soft shapes, but bends rigid ones. Its rate therefore follows how much
the shapes of the site's images vary.

A slow site makes one step while the others make a round, and its classes would hardly be learned.
Its steps therefore go as far as those that it lacks.

Shape letter: D description.
"""

import math
from typing import Final

from torch import Tensor

from p2pgan.gan.sites._joint.networks import JointGenerator

_RIGID_SPREAD, _SOFT_SPREAD = 0.17, 0.35
"""The spreads of shapes between which the warp's rate rises from zero. Rigid parts have about 0.1,
medical scans 0.4 to 0.7, and landscapes 0.8."""

_ROUND_MIN: Final = 4
"""A slow site makes up for the steps that its round lacks to this number."""


def softness_of(generator: JointGenerator, variances_D: Tensor) -> float:
    """Returns how soft images are, from 0 to 1, whose descriptions vary so much within a kind."""
    of_shape = variances_D[generator.channels + 1 :][: generator.WAVES]
    excess = float(of_shape.mean().sqrt()) - _RIGID_SPREAD
    return min(1.0, max(0.0, excess / (_SOFT_SPREAD - _RIGID_SPREAD)))


def shortfall(length: int, usual: int) -> float:
    """Returns how many steps each step stands for, in a round of `length` instead of `usual`."""
    return max(1.0, min(usual, _ROUND_MIN) / length)


def factor(name: str, *, softness: float, stands_for: float = 1.0) -> float:
    """Returns the factor on the step of the generator's tensor `name`."""
    if name in ("prior_center", "sketch"):
        return stands_for
    stride = math.sqrt(stands_for)  # noisy steps add up by the square root of their number
    if name.startswith("pose"):
        return stride * softness
    if name.startswith("bend"):
        return stride * softness**2
    return stride
