"""The layer with which a classifier sees pixels in [0, 1]."""

from collections.abc import Sequence
from dataclasses import dataclass

from torch import Tensor

from p2pgan.gan.layers import Layer, Pullback, signature


@dataclass(frozen=True)
class UnitRange(Layer):
    """Maps pixels from [-1, 1], the range of all images in p2pgan, to [0, 1]."""

    @property
    def signature(self) -> str:
        return signature("_UnitRange")

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return (x + 1) / 2

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            return gradient / 2, ()

        return self.apply(tensors, x, training=True), pullback
