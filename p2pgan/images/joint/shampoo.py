"""The optimizers of a site model's generator: Shampoo for weights, and RMSprop for biases.

Shampoo (Gupta, Koren and Singer 2018) whitens a weight's gradient along each of its dimensions, so
that rare directions are learned as fast as common ones. Here each dimension's covariance is
estimated from the gradient whitened along the others, and every step has the same length.

A GPU needs about as long to start an operation on one such tensor as to compute it, so all
optimizers of a kind take their steps together.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import ClassVar, Final, Self

import torch
from torch import Tensor

from p2pgan.devices import matrix_power

_SIDE_MAX: Final = 256
"""A longer dimension is not whitened, since that would cost more than the gradient."""

_OBSERVED_SHARE, _REFRESH_EVERY, _EARLY_STEPS = 0.25, 32, 16
"""After the early steps, the share of steps that update the covariances, and the steps between
updates of their roots."""

SETTLED: Final = 512
"""From this step on, the length of a step no longer depends on its number."""

_GOLDEN_SECTION: Final = (5**0.5 - 1) / 2

_MEMORY: Final = 0.92
_DAMPING: Final = 1e-4


class Optimizer(ABC):
    """Updates one tensor."""

    @classmethod
    @abstractmethod
    def step_together(
        cls, group: list[Self], gradients: list[Tensor], rates: list[float], number: int
    ) -> None:
        """Lets some optimizers of this kind take their steps, each with its gradient and rate."""


def step_all(
    optimizers: Sequence[Optimizer],
    gradients: Sequence[Tensor],
    rates: Sequence[float],
    number: int,
) -> None:
    """Lets optimizers of any kinds take step `number`, from 1, each with a gradient and rate."""
    for kind in dict.fromkeys(type(one) for one in optimizers):
        places = [place for place, one in enumerate(optimizers) if type(one) is kind]
        group = [optimizers[place] for place in places]
        kind.step_together(
            group,
            [gradients[place] for place in places],
            [rates[place] for place in places],
            number,
        )


def is_observed(number: int) -> bool:
    """Returns whether the gradient of this step, after the early ones, enters the covariances.

    Gradients differ with their place in a round, and whitening magnifies those of a place that it
    never sees. Multiples of the golden section fall on all places alike, whatever a round's length.
    """
    return number * _GOLDEN_SECTION % 1 < _OBSERVED_SHARE


def is_refreshed(number: int) -> bool:
    """Returns whether this step computes the roots of the covariances again."""
    return number % _REFRESH_EVERY == 0 or number.bit_count() == 1


class Shampoo(Optimizer):
    """Updates one weight, seen as a tensor of outputs, places in the kernel, and inputs."""

    STATE: ClassVar = {"covariances": "_covariances", "roots": "_roots"}

    def __init__(self, weight: Tensor) -> None:
        self._weight = weight.detach().view(len(weight), -1, weight.shape[-1])
        sides = {axis: n for axis, n in enumerate(self._weight.shape) if 1 < n <= _SIDE_MAX}
        self._covariances = {axis: weight.new_zeros(n, n) for axis, n in sides.items()}
        self._roots = {axis: torch.eye(n).to(weight) for axis, n in sides.items()}
        """The inverse square root of each covariance."""

    @classmethod
    def step_together(
        cls, group: list[Self], gradients: list[Tensor], rates: list[float], number: int
    ) -> None:
        """After the early steps, each step has its rate as its root mean square."""
        pairs = [
            (one, g.reshape(one._weight.shape)) for one, g in zip(group, gradients, strict=True)
        ]
        is_early = number < _EARLY_STEPS
        if is_early or is_observed(number):
            for one, gradient in pairs:
                one._observe(gradient, max(1 / number, 1 - _MEMORY) if is_early else 1 - _MEMORY)
        if is_refreshed(number):
            covariances = [matrix for one in group for matrix in one._covariances.values()]
            roots = [one._roots[axis] for one in group for axis in one._covariances]
            _refresh(roots, covariances, max(_DAMPING, 1 / number**2))
        changes = [_whitened(gradient, one._roots) for one, gradient in pairs]
        norms = torch.stack(torch._foreach_norm(changes)) + 1e-20
        for one, change, norm, rate in zip(group, changes, norms, rates, strict=True):
            length = rate * min(1, number / _EARLY_STEPS) * change.numel() ** 0.5
            one._weight.addcdiv_(change, norm, value=-length)

    def _observe(self, gradient: Tensor, share: float) -> None:
        for axis, covariance in self._covariances.items():
            others = {other: root for other, root in self._roots.items() if other != axis}
            rows = _whitened(gradient, others).movedim(axis, 0).flatten(1)
            products = rows @ rows.T
            covariance.lerp_(products / (products.diagonal().mean() + 1e-30), share)


def _refresh(roots: list[Tensor], covariances: list[Tensor], damping: float) -> None:
    """Computes the inverse square roots, those of one size together."""
    for side in {len(root) for root in roots}:
        places = [place for place, root in enumerate(roots) if len(root) == side]
        damped = torch.stack([covariances[place] for place in places])
        damped.diagonal(0, 1, 2).add_(damping)
        found = matrix_power(damped, -0.5, floor=damping)
        torch._foreach_copy_([roots[place] for place in places], [*found])


def _whitened(tensor: Tensor, roots: Mapping[int, Tensor]) -> Tensor:
    """Multiplies a tensor of three dimensions by a symmetric matrix along some of them."""
    for axis, root in roots.items():
        if axis == 0:
            tensor = (root @ tensor.flatten(1)).view(tensor.shape)
        else:
            tensor = root @ tensor if axis == 1 else tensor @ root
    return tensor


class RmsProp(Optimizer):
    """Updates one bias, as Adam does without momentum, at half the weights' rate."""

    STATE: ClassVar = {"squares": "_squares"}
    _MEMORY: Final = 0.99

    def __init__(self, bias: Tensor) -> None:
        self._bias, self._squares = bias.detach(), torch.zeros_like(bias)

    @classmethod
    def step_together(
        cls, group: list[Self], gradients: list[Tensor], rates: list[float], number: int
    ) -> None:
        squares = [one._squares for one in group]
        torch._foreach_lerp_(squares, torch._foreach_mul(gradients, gradients), 1 - cls._MEMORY)
        roots = torch._foreach_sqrt(squares)
        torch._foreach_add_(roots, 1e-9)
        correction = (1 - cls._MEMORY**number) ** 0.5 if number < SETTLED else 1
        lengths = [-rate / 2 * correction for rate in rates]
        torch._foreach_addcdiv_([one._bias for one in group], gradients, roots, lengths)
