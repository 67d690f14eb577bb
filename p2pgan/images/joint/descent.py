"""The optimizer of a `joint-` generator.

Shape letter: P trained values of the generator.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import ClassVar, Final, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.graphs import Graphs
from p2pgan.gan.modules.state import Entry
from p2pgan.images.joint.lanes import Lanes
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.prior.flow import Regression
from p2pgan.images.joint.shampoo import (
    SETTLED,
    RmsProp,
    Shampoo,
    is_observed,
    is_refreshed,
    step_all,
)

_PRIOR_HASTE, _HASTY_STEPS = 4.0, 128
"""The factor on the prior's learning rate at a site's start, and the steps within which it falls to
1. The prior's gradients are nearly exact, so it can learn a new site quickly."""

_BLURRED_DECAY: Final = 0.1
"""The decay by which the blurred image fades in some hundred iterations. No loss trains it."""

_PLACES_DECAY, _NOISE_DECAY = 5.0, 0.1
"""The shares that these weights lose in a step. The first is multiplied by the learning rate."""


class Decay(NamedTuple):
    """Shrinks the weights that ignore an image's description.

    The biases of places paint the same details into every image, which suits only rigid shapes.

    The weights from the noise to the style would wander and drown the description, so they are not
    trained. They fade only in the warm-up, so a generator that has learned to use them keeps them.
    Noise still reaches each stage as its grain.

    Tensors are given as they are stored, with a row for each input.
    """

    softness: float
    is_warming_up: bool

    def gradient(self, name: str, gradient: Tensor) -> Tensor:
        """Returns a tensor's gradient without the part for the weights that are not trained."""
        noise = JointGenerator.NOISE
        return functional.pad(gradient[noise:], (0, 0, noise, 0)) if name == "style" else gradient

    def add_to(self, change: Tensor, name: str, tensor: Tensor, rate: float) -> None:
        if name.startswith("place"):
            change.sub_(tensor, alpha=_PLACES_DECAY * rate * self.softness)
        elif name == "style":
            noise = slice(JointGenerator.NOISE)
            change[noise] = -_NOISE_DECAY * self.is_warming_up * tensor[noise]


def _optimizer(name: str) -> type[Regression | RmsProp | Shampoo]:
    if name in ("prior_center", "sketch"):
        return Regression
    return RmsProp if name.endswith("_bias") else Shampoo


class Descent:
    """Shampoo and RMSprop for a `joint-` generator, whose weights others may change at any time."""

    STATE: ClassVar = {"steps": "steps", "optimizers": "_optimizers"}

    def __init__(self, entries: Sequence[Entry], device: torch.device) -> None:
        """Takes the entries of the generator's trained tensors."""
        self._entries, self.steps = entries, 0
        self._slots = [entry.slot for entry in entries]
        self.change_P = torch.zeros(sum(slot.size for slot in self._slots), device=device)
        """The last step."""
        self._names = [entry.names[0].rpartition(".")[2] for entry in entries]
        self._graphs = Graphs()
        self._changes = self.views(self.change_P)
        self._optimizers = [
            _optimizer(name)(change)
            for name, change in zip(self._names, self._changes, strict=True)
        ]

    def views(self, values_P: Tensor) -> list[Tensor]:
        """Splits flat values into the tensors as they are stored."""
        pieces = torch.split(values_P, [slot.size for slot in self._slots])
        return [piece.view(slot.shape) for piece, slot in zip(pieces, self._slots, strict=True)]

    def named(self, tensors: Sequence[Tensor]) -> Weights:
        """Returns stored tensors in the form that the generator's methods take."""
        triples = zip(self._names, self._entries, tensors, strict=True)
        return {name: entry.for_module(one) for name, entry, one in triples}

    def step(
        self,
        tensors: Sequence[Tensor],
        gradients: Sequence[Tensor],
        rate: float,
        lanes: Lanes,
        factor: Callable[[str], float] | None = None,
        decay: Decay | None = None,
    ) -> None:
        """Moves the `tensors` against their gradients, each step times the `factor` of its name."""
        self.steps += 1
        haste = max(1.0, _PRIOR_HASTE * (1 - self.steps / _HASTY_STEPS))
        rates = [rate * haste if name.startswith("prior") else rate for name in self._names]
        factors = tuple(factor(name) if factor else 1 for name in self._names)

        @torch.inference_mode()
        def of_lane(own: slice, gradients: Sequence[Tensor]) -> None:
            names, changes = self._names[own], self._changes[own]
            wanted = [
                _BLURRED_DECAY * tensor if name == "sketch" else gradient
                for name, tensor, gradient in zip(names, tensors[own], gradients[own], strict=True)
            ]
            wanted = [*map(decay.gradient, names, wanted, strict=True)] if decay else wanted
            torch._foreach_zero_(changes)
            step_all(self._optimizers[own], wanted, rates[own], self.steps)
            if decay:
                for change, name, tensor in zip(changes, names, tensors[own], strict=True):
                    decay.add_to(change, name, tensor, rate)
            scaled = [pair for pair in zip(changes, factors[own], strict=True) if pair[1] != 1]
            if scaled:
                torch._foreach_mul_([one for one, _ in scaled], [times for _, times in scaled])
            torch._foreach_add_([*tensors[own]], changes)

        def of_all(gradients: Sequence[Tensor]) -> None:
            parts = (slice(lane, None, lanes.width) for lane in range(lanes.width))
            lanes.run([partial(of_lane, own, gradients) for own in parts])

        if self.steps < SETTLED or is_refreshed(self.steps):
            of_all(gradients)
        else:
            settings = is_observed(self.steps), rate, factors, decay
            self._graphs.run(of_all, [*gradients], tensors, settings)

    @torch.no_grad()
    def add(self, tensors: Sequence[Tensor], change_P: Tensor) -> None:
        torch._foreach_add_([*tensors], self.views(change_P))
