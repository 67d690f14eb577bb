"""The optimizer of a site's part of the generator: Shampoo for weights, and RMSprop for biases.

Shampoo (Gupta, Koren and Singer 2018) whitens a weight's gradient along each of its dimensions, so
that rare directions are learned as fast as common ones. Here each dimension's covariance is
estimated from the gradient whitened along the others, and every step has the same length.
"""

from collections.abc import Mapping
from typing import Final

import torch
from torch import Tensor

_SIDE_MAX: Final = 256
"""A longer dimension is not whitened, since that would cost more than the gradient."""

_OBSERVE_EVERY, _REFRESH_EVERY, _EARLY_STEPS = 4, 32, 16
"""The steps between updates of the covariances and of their roots, after the early steps."""

_MEMORY: Final = 0.92
_DAMPING: Final = 1e-4


class Shampoo:
    """Updates one weight, seen as a tensor of outputs, places in the kernel, and inputs."""

    STATE = ("_covariances", "_roots")

    def __init__(self, weight: Tensor) -> None:
        self._weight = weight.detach().view(len(weight), -1, weight.shape[-1])
        sides = {axis: n for axis, n in enumerate(self._weight.shape) if 1 < n <= _SIDE_MAX}
        self._covariances = {axis: weight.new_zeros(n, n) for axis, n in sides.items()}
        self._roots = {axis: torch.eye(n).to(weight) for axis, n in sides.items()}
        """The inverse square root of each covariance."""

    def step(self, gradient: Tensor, rate: float, number: int) -> None:
        """Takes the step `number`, from 1. Later steps have a root mean square of `rate`."""
        gradient = gradient.reshape(self._weight.shape)
        is_early = number < _EARLY_STEPS
        if is_early or number % _OBSERVE_EVERY == 0:
            self._observe(gradient, max(1 / number, 1 - _MEMORY) if is_early else 1 - _MEMORY)
        if number % _REFRESH_EVERY == 0 or number.bit_count() == 1:
            self._refresh(max(_DAMPING, 1 / number**2))
        change = _whitened(gradient, self._roots)
        length = rate * min(1, number / _EARLY_STEPS) * change.numel() ** 0.5
        self._weight.addcdiv_(change, change.norm() + 1e-20, value=-length)

    def _observe(self, gradient: Tensor, share: float) -> None:
        for axis, covariance in self._covariances.items():
            others = {other: root for other, root in self._roots.items() if other != axis}
            rows = _whitened(gradient, others).movedim(axis, 0).flatten(1)
            products = rows @ rows.T
            covariance.lerp_(products / (products.diagonal().mean() + 1e-30), share)

    def _refresh(self, damping: float) -> None:
        for axis, covariance in self._covariances.items():
            # A diverged gradient must reach the weights, where the run notices it.
            damped = covariance.cpu().nan_to_num(0, 0, 0) + damping * torch.eye(len(covariance))
            values, vectors = torch.linalg.eigh(damped)
            self._roots[axis].copy_(vectors * values.clamp(min=damping).rsqrt() @ vectors.T)


def _whitened(tensor: Tensor, roots: Mapping[int, Tensor]) -> Tensor:
    """Multiplies a tensor of three dimensions by a symmetric matrix along some of them."""
    for axis, root in roots.items():
        if axis == 0:
            tensor = (root @ tensor.flatten(1)).view(tensor.shape)
        else:
            tensor = root @ tensor if axis == 1 else tensor @ root
    return tensor


class RmsProp:
    """Updates one bias, as Adam does without momentum, at half the weights' rate."""

    STATE = ("_squares",)
    _MEMORY: Final = 0.99

    def __init__(self, bias: Tensor) -> None:
        self._bias, self._squares = bias.detach(), torch.zeros_like(bias)

    def step(self, gradient: Tensor, rate: float, number: int) -> None:
        """Takes the step `number`, from 1."""
        self._squares.lerp_(gradient.square(), 1 - self._MEMORY)
        length = rate / 2 * (1 - self._MEMORY**number) ** 0.5
        self._bias.addcdiv_(gradient, self._squares.sqrt().add_(1e-9), value=-length)
