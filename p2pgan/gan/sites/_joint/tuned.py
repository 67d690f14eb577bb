"""The generator's arithmetic as training runs it, on batches of a few images.

`JointGenerator` is exported, so it keeps no constants and uses only portable operations. With so
few images, building the constants would take a third of the decoder's time.
"""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Any, TypeVar, cast

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.sites._joint.networks import JointGenerator

_T = TypeVar("_T")


class TunedGenerator(JointGenerator):
    """Computes what a `generator` does, on one device, and builds each constant only once."""

    def __init__(self, generator: JointGenerator) -> None:
        vars(self).update(vars(generator))
        self._constants: dict[Hashable, Any] = {}

    def _kept(self, key: Hashable, build: Callable[[], _T]) -> _T:
        if key not in self._constants:
            with torch.inference_mode(False):
                self._constants[key] = build()
        return cast(_T, self._constants[key])

    def constant(self, values: tuple[object, ...], like: Tensor) -> Tensor:
        return self._kept((values, like.dtype), partial(super().constant, values, like))

    def basis(self, like: Tensor) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        return self._kept("basis", partial(super().basis, like))

    def grain_waves(self, side: int, like: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        return self._kept(("grain", side), partial(super().grain_waves, side, like))

    def code(self, numbers: Tensor) -> Tensor:
        code, count = super().code, max(self.classes, self.SLOTS + 1)
        codes = self._kept("codes", lambda: code(torch.arange(count, device=numbers.device)))
        return codes.index_select(0, numbers)

    def enlarged(self, maps: Tensor, side: int) -> Tensor:
        """On a CPU, two matrix products are several times as fast for maps with few channels."""
        if maps.device.type != "cpu":
            return super().enlarged(maps, side)
        small = maps.shape[3]
        matrix = self._kept(("enlarging", small, side), partial(_enlarging, small, side))
        with torch.autocast("cpu", enabled=False):
            return matrix.T.expand(*maps.shape[:2], -1, -1) @ (maps.contiguous() @ matrix)


def _enlarging(small: int, side: int) -> Tensor:
    return functional.interpolate(torch.eye(small)[None], side, mode="linear")[0]
