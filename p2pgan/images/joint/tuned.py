"""The generator's arithmetic as a run uses it, on batches of a few images.

`JointGenerator` is exported, so it keeps no constants and uses only portable operations. With so
few images, building the constants would take a third of the decoder's time.
"""

from collections.abc import Callable, Hashable, Iterator
from functools import lru_cache, partial
from typing import Any, cast

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.images.joint.networks import JointGenerator


class TunedGenerator(JointGenerator):
    """Computes what a `generator` does, and builds each constant only once."""

    def __init__(self, generator: JointGenerator) -> None:
        vars(self).update(vars(generator))
        self._constants = _constants_of(self.channels, self.side, self.classes)

    def _kept[T](self, name: Hashable, like: Tensor, build: Callable[[], T]) -> T:
        key = name, like.device, like.dtype
        if key not in self._constants:
            with torch.inference_mode(False):
                self._constants[key] = build()
        return cast(T, self._constants[key])

    def in_pieces(
        self, latents: Tensor, at_once: int, *, with_masks: bool = False
    ) -> Iterator[Tensor]:
        """Yields the samples, a few at a time. The prior takes all latents at once."""
        weights = dict(self.weights.items())
        pieces = (torch.split(one, at_once) for one in self.planned(weights, latents))
        for noise, descriptions, labels in zip(*pieces, strict=True):
            yield self.finished(weights, noise, descriptions, labels, with_masks)

    def constant(self, values: tuple[object, ...], like: Tensor) -> Tensor:
        return self._kept(values, like, partial(super().constant, values, like))

    def basis(self, like: Tensor) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        return self._kept("basis", like, partial(super().basis, like))

    def grain_waves(self, side: int, like: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        return self._kept(("grain", side), like, partial(super().grain_waves, side, like))

    def code(self, numbers: Tensor) -> Tensor:
        code, count = super().code, max(self.classes, self.SLOTS + 1)
        codes = self._kept(
            "codes", numbers, lambda: code(torch.arange(count, device=numbers.device))
        )
        return codes.index_select(0, numbers)

    def ellipses(self, noise: Tensor, descriptions: Tensor) -> Tensor:
        """A CPU skips a batch without a scattered label. A GPU would have to stop to tell."""
        if noise.device.type != "cpu" or (self.fineness(descriptions) > 1).any():
            return super().ellipses(noise, descriptions)
        side = self.start * 2 ** len(self.widths)
        return noise.new_zeros(len(noise), self.mask_labels, side, side)

    def enlarged(self, maps: Tensor, side: int) -> Tensor:
        """On a CPU, two matrix products are several times as fast for maps with few channels."""
        if maps.device.type != "cpu":
            return super().enlarged(maps, side)
        small = maps.shape[3]
        matrix = self._kept(("enlarging", small, side), maps, partial(_enlarging, small, side))
        with torch.autocast("cpu", enabled=False):
            return matrix.T.expand(*maps.shape[:2], -1, -1) @ (maps.contiguous() @ matrix)


@lru_cache(maxsize=4)
def _constants_of(*sizes: int) -> dict[Hashable, Any]:
    """Returns the constants that all generators with these sizes share."""
    return {}


def _enlarging(small: int, side: int) -> Tensor:
    return functional.interpolate(torch.eye(small)[None], side, mode="linear")[0]
