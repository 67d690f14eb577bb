"""Reads and writes the roll of a `joint-` generator: who has trained it, and on how many images.

The roll is the generator's buffers, so every exchange averages it like the weights. Each site
writes its own row with a presence of 1. Averaging with a copy that lacks the row shrinks the row
and its presence alike, so the next site can restore it, and the row spreads without a message of
its own.

Shape letters: V values of the generator, K classes, S slots.
"""

import math
from typing import Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.sites._parts import AGE_UNIT, iterations_of
from p2pgan.gan.sites.groups import SIZE_UNIT

_PRESENCE_MIN: Final = 1e-6
_SIZE_MAX: Final = 1e3


class Roll(NamedTuple):
    """Views of a generator's buffers. `JointGenerator` describes them."""

    age: Tensor
    clocks_S: Tensor
    presence_S: Tensor
    sizes_KS1: Tensor

    @classmethod
    def of(cls, vector_V: Tensor, shape: tuple[int, ...]) -> "Roll":
        """Finds the roll in the flat weights of a generator whose table of sizes has this shape."""
        counts = [1, shape[1], shape[1], math.prod(shape)]
        age, clocks_S, presence_S, sizes = torch.split(vector_V[-sum(counts) :], counts)
        return cls(age, clocks_S, presence_S, sizes.view(shape))

    def iterations(self) -> int:
        """Returns for how many iterations the generator has trained."""
        return iterations_of(self.age.nan_to_num(0))[0]

    def clocks(self) -> dict[int, float]:
        """Returns the iterations of each site that has images in the roll, by its slot."""
        slots = self.sizes_KS1.sum((0, 2)).gt(0).nonzero().flatten()
        clocks = (self.clocks_S / self.presence_S.clamp(min=_PRESENCE_MIN))[slots] * AGE_UNIT
        return dict(zip(slots.tolist(), clocks.nan_to_num(0, 0, 0).tolist(), strict=True))

    def restore(self) -> None:
        """Gives their full values back to the rows that averaging has shrunk.

        A class that a site has dropped fades with each mean, and ends at half an image.
        """
        is_present_S = self.presence_S > _PRESENCE_MIN
        factors_S = is_present_S / self.presence_S.clamp(min=_PRESENCE_MIN)
        self.sizes_KS1.mul_(factors_S[:, None]).clamp_(0, _SIZE_MAX)
        self.sizes_KS1.mul_(self.sizes_KS1 > 0.5 / SIZE_UNIT)
        self.presence_S.copy_(self.sizes_KS1.sum((0, 2)) > 0)
        self.clocks_S.mul_(factors_S * self.presence_S).clamp_(0, _SIZE_MAX)

    def sign(self, slot: int, own: int) -> None:
        """Notes that the site in `slot` has just finished its iteration number `own`."""
        self.age.fill_(max(own, self.iterations() + 1) / AGE_UNIT)
        self.clocks_S[slot], self.presence_S[slot] = own / AGE_UNIT, 1
