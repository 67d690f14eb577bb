"""Implements the mixture models' only step: a node writes its statistics into its generator."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from torch import Tensor

from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed


@dataclass(frozen=True)
class MixtureTask:
    """Stands in for training: copies each node's privately fitted Gaussians into its generator.

    `releases` holds each node's Gaussians, and `slots` the section of the generator's table of
    components that each node owns.
    """

    slots: Sequence[int]
    releases: list[Tensor]

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        del feed, iterations
        (index,) = nodes
        own = block.generator.tensors[-1][0, 0, self.slots[index]]
        if not own[0] > 0:  # a resumed simulation must not mix in a second release
            own.copy_(self.releases[index])
        return Losses(*np.zeros((2, 1), np.float32))
