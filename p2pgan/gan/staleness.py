"""Staleness: a late gradient's step is divided by its delay, overall or per parameter.

Thesis, chapter 3: asynchronous SGD divides by the number of updates since the gradient's
parameters were read; AdaComp counts, for every parameter, only those updates that changed it.

Deviation: we divide the step and not the gradient, because Adam is invariant to the gradient's
scale.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from torch import Tensor

StalenessRule = Literal["none", "delay", "parameter"]


@dataclass(frozen=True)
class UpdateCounts:
    """A snapshot of how often a network has been updated, to measure a gradient's staleness."""

    updates: int
    touched: tuple[Tensor, ...]
    """For each trained tensor, how often each value has changed; empty unless the rule needs it."""


class Staleness:
    """Counts the updates of one network, and scales down steps whose gradients are stale."""

    STATE: ClassVar = {"updates": "_updates", "touched": "_touched"}

    def __init__(self, rule: StalenessRule, tensors: Sequence[Tensor]) -> None:
        """Takes the rule for scaling down stale steps, and the network's trainable tensors."""
        self._rule: StalenessRule = rule
        self._updates = 0
        counted = tensors if rule == "parameter" else ()
        self._touched = [torch.zeros_like(tensor, dtype=torch.int32) for tensor in counted]
        self._since = self.reading()

    def reading(self) -> UpdateCounts:
        """Returns a snapshot of the update counts.

        Take it when generating a batch, and pass it to `begin` when that batch's gradient arrives.
        """
        return UpdateCounts(self._updates, tuple(counts.clone() for counts in self._touched))

    def begin(self, since: UpdateCounts) -> None:
        """Starts an update whose gradient was computed for the network at the snapshot `since`."""
        self._since = since
        self._updates += 1

    def step(
        self,
        positions: Sequence[int],
        tensors: Sequence[Tensor],
        gradients: Sequence[Tensor],
        take: Callable[[], None],
    ) -> None:
        """Takes an optimizer step on some tensors, and scales it down by their staleness.

        Args:
            positions: the tensors' indices among the network's trainable tensors.
            tensors: the tensors that the step changes.
            gradients: their gradients. A parameter with gradient 0 does not count as changed.
            take: a callback that takes the full step.
        """
        if self._rule == "none":
            take()
            return
        before = [tensor.clone() for tensor in tensors]
        changed = [gradient != 0 for gradient in gradients] if self._touched else []
        take()
        for number, (position, tensor) in enumerate(zip(positions, tensors, strict=True)):
            delay: Tensor | int = max(1, self._updates - 1 - self._since.updates)
            if self._touched:
                counts = self._touched[position]
                delay = (counts - self._since.touched[position]).clamp_(min=1)
                counts += changed[number]
            tensor.sub_(before[number]).div_(delay).add_(before[number])
