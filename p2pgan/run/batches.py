"""Batches of real images for a cohort: plain ones, or Poisson samples for DP-SGD with their cost.

A private batch carries its clipping and noise terms, so no training step can bypass them.
"""

from collections.abc import Iterator, Sequence

import numpy as np
import torch
from torch import Tensor

from p2pgan.data.batches import BatchSampler
from p2pgan.data.datasets import Dataset, scaled
from p2pgan.gan.blocks import Batch
from p2pgan.gan.latents import GPU_AT_ONCE, to_device
from p2pgan.run.private_data import PrivateBatches

BATCHES_AT_ONCE = 200
"""Bounds the memory of a long round's indices; what is drawn does not depend on it."""


PIXELS_AT_ONCE = 200_000
"""Pixels converted to floats at a time: enough to amortise calls, and within the cache."""


class ShardBatches:
    """Real batches of a cohort: each node's own sampler over the images, which are kept once."""

    STATE = ("samplers",)

    def __init__(
        self, dataset: Dataset, samplers: Sequence[BatchSampler], device: torch.device
    ) -> None:
        self._images = torch.from_numpy(dataset.images).to(device)
        self._labels = torch.from_numpy(dataset.labels).to(device)
        self.samplers = samplers
        self._pixels_at_once = PIXELS_AT_ONCE * (GPU_AT_ONCE if self._images.is_cuda else 1)

    def __call__(self, nodes: Sequence[int], count: int) -> Iterator[Batch]:
        """`count` batches of each of these nodes (by index)."""
        for start in range(0, count, BATCHES_AT_ONCE):
            taken = min(BATCHES_AT_ONCE, count - start)
            index_KNB = np.stack([self.samplers[node].take(taken) for node in nodes], 1)
            pixels = index_KNB[0].size * self._images[0].numel()
            index = to_device(index_KNB, self._images.device)
            for part in torch.split(index, max(1, self._pixels_at_once // pixels)):
                yield from self._gather(part)

    def _gather(self, index_KNB: Tensor) -> Iterator[Batch]:
        chosen = index_KNB.flatten()
        images: Tensor = scaled(self._images.index_select(0, chosen).float())
        labels_KNB = self._labels.index_select(0, chosen).view_as(index_KNB)
        images = images.view(*index_KNB.shape, *images.shape[1:])
        yield from map(Batch, images.unbind(), labels_KNB.unbind())


RealBatches = ShardBatches | PrivateBatches
