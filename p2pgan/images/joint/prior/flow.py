"""Trains the prior's network by flow matching (Lipman et al. 2023).

Shape letters: B batch, D description.
"""

from typing import ClassVar, Final, NamedTuple, Self

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.shampoo import Optimizer

_TONE_WEIGHT: Final = 30.0
"""The weight of the color and the contrast in the prior's loss. They are few values, but every
error in them shows, as a forest that is purple."""

_SOUND_MAX: Final = 16.0
"""No real description, and no velocity on the way to one, has so large a value."""


class Flow(NamedTuple):
    """Points on their way from noise to descriptions, and the prior's right velocity at each."""

    points_BD: Tensor
    times_B1: Tensor
    codes: Tensor
    """The class and the site of each point, from `JointGenerator.codes`."""
    velocities_BD: Tensor


def prior_loss(generator: JointGenerator, weights: Weights, flow: Flow) -> Tensor:
    """Returns the squared error of the prior's velocities, plus that of its centers."""
    *inputs, wanted_BD = flow
    ends_BD = flow.points_BD + (1 - flow.times_B1) * wanted_BD
    misses_B = (generator.centers(weights, flow.codes) - ends_BD).square().sum(1)
    errors_BD = (generator.velocity(weights, *inputs) - wanted_BD).square()
    of_tone_B = generator.part(errors_BD, "color", "contrast").sum(1) / generator.described
    error = errors_BD.mean() + (_TONE_WEIGHT - 1) * of_tone_B.mean()
    return error + misses_B.mean() / (2 * flow.codes.shape[1])


def are_sound(values_BD: Tensor) -> Tensor:
    """Returns which of the prior's own draws, or of its velocities, it may be trained on.

    Between a site's kinds of image, a few draws run away. Their errors would outweigh all others,
    so that more draws run away in the next round, until the generator diverges.
    """
    return values_BD.abs().amax(1) < _SOUND_MAX


class Regression(Optimizer):
    """Updates the prior's centers by plain gradient descent.

    Whitening would slow down just the direction in which a site's code differs from the others',
    because it is the same in all of that site's batches. A plain step changes the site's own
    centers and hardly any other, so a few exchanges tell all sites apart.
    """

    STATE: ClassVar[dict[str, str]] = {}
    _SHARE: Final = 0.1
    """The share of its error that a center loses in a step."""

    def __init__(self, weight: Tensor) -> None:
        self._weight = weight

    @classmethod
    def step_together(
        cls, group: list[Self], gradients: list[Tensor], rates: list[float], number: int
    ) -> None:
        """The length of a step depends on neither the learning rate nor its number."""
        torch._foreach_add_([one._weight for one in group], gradients, alpha=-cls._SHARE)


def normal(rng: np.random.Generator, *shape: int, like: Tensor) -> Tensor:
    """Returns standard normal numbers on the device of `like`."""
    return to_device(rng.standard_normal(shape, np.float32), like.device)


def times_of(rng: np.random.Generator, count: int, like: Tensor) -> Tensor:
    """Returns times `(B, 1)` of the flow, mostly near its middle, where it is hardest to learn."""
    return normal(rng, count, 1, like=like).sigmoid()
