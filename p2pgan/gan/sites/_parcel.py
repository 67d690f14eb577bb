"""What travels with the discriminator of a `parts-` model in the rotation (`_rotation.py`).

Shape letters: S slots, G groups of one site, E values of a sketch, P values of a part.
"""

from collections.abc import Sequence
from typing import NamedTuple

import torch
from torch import Tensor, nn

from p2pgan.gan.sites._generator import PartsGenerator
from p2pgan.gan.sites._sketches import SKETCH


class Parcel(nn.Module):
    """The tensors that travel with a discriminator's heads. No gradient reaches them."""

    def __init__(self, generator: PartsGenerator) -> None:
        super().__init__()
        classes, slots, clusters = generator.sizes.shape
        self.weights = nn.Parameter(torch.zeros(2 * len(generator.weights) // slots))
        """The part's weights and their running mean. As a parameter, they are compressed."""
        self.age = nn.Buffer(torch.zeros(1))
        self.marks = nn.Buffer(torch.zeros(3 * slots))
        """Three masks of slots: the sender's, the part's, and those of the sender's pool."""
        self.sketches = nn.Buffer(torch.zeros(slots * classes * clusters * SKETCH))


class Carried(NamedTuple):
    """Views of one node's discriminator."""

    heads: Sequence[Tensor]
    weights_2P: Tensor
    age: Tensor
    sender_S: Tensor
    part_S: Tensor
    pool_S: Tensor
    sketches_SGE: Tensor

    @classmethod
    def of(cls, tensors: Sequence[Tensor]) -> "Carried":
        *heads, weights, age, marks, sketches = tensors
        sender_S, part_S, pool_S = marks.view(3, -1)
        sketches_SGE = sketches.view(len(pool_S), -1, SKETCH)
        return cls(heads, weights.view(2, -1), age, sender_S, part_S, pool_S, sketches_SGE)
