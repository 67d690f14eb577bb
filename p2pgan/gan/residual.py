"""A residual block without normalisation."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from torch import Tensor

from p2pgan.gan.layers import Layer, Pullback, Slot


@dataclass(frozen=True)
class Residual(Layer):
    """`x + branch(x)`; the branch has no buffers, and begins and ends with a trained layer.

    Its last layer starts at 0, so that a new block is the identity and depth needs no batch norm
    (Zhang et al. 2019, Fixup).
    """

    branch: tuple[Layer, ...]

    def slots(self) -> tuple[Slot, ...]:
        *first, last = self.branch
        zeros = (replace(slot, starts_at_zero=True) for slot in last.slots())
        return (*(slot for layer in first for slot in layer.slots()), *zeros)

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        y = x
        for layer, own in dealt(self.branch, tensors):
            y = layer.apply(own, y, training=training)
        return y + x

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        y, tape = x, []
        for layer, own in dealt(self.branch, tensors):
            y, pullback = layer.vjp(own, y)
            tape.append(pullback)
        return y.add_(x), around(tape)


def dealt(
    layers: Sequence[Layer], tensors: Sequence[Tensor]
) -> Iterator[tuple[Layer, list[Tensor]]]:
    """Layers without buffers, each with its own tensors."""
    rest = iter(tensors)
    for layer in layers:
        yield layer, [next(rest) for _ in layer.slots()]


def around(tape: Sequence[Pullback]) -> Pullback:
    """The pullback of a block, from those of its branch."""

    def pullback(
        gradient: Tensor, *, inputs: bool, parameters: bool
    ) -> tuple[Tensor | None, Sequence[Tensor]]:
        inner, gradients = gradient, list[Tensor]()
        for step in reversed(tape):
            pulled, own = step(inner, inputs=True, parameters=parameters)
            assert pulled is not None
            inner, gradients = pulled, [*own, *gradients]
        return inner.add_(gradient) if inputs else None, gradients

    return pullback
