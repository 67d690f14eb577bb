"""Corrupts the training data of simulated attackers."""

from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from p2pgan.data.datasets import Dataset
from p2pgan.seeds import stream


def poisoned(data: Dataset, shards: Mapping[str, np.ndarray], kind: str, seed: int) -> Dataset:
    """Returns a copy of the data set in which the attacking nodes' training data is corrupted.

    - `wrong-labels`: every label is shifted to the next class.
    - `one-class`: the node's images are replaced by repeats of those of its largest class.
    - `inverted-images`: pixel values are inverted.
    - `noise-images`: pixels are independent uniform noise.

    Args:
        data: the data set, which is not modified.
        shards: the indices of each attacking node's training images; disjoint.
        kind: one of the attacks above.
        seed: the run's seed.
    """
    images, labels = data.images.copy(), data.labels.copy()
    for node, shard in shards.items():
        match kind:
            case "wrong-labels":
                labels[shard] = (labels[shard] + 1) % data.classes
            case "one-class":
                most = np.bincount(data.labels[shard]).argmax()
                repeated = np.resize(shard[data.labels[shard] == most], len(shard))
                images[shard], labels[shard] = data.images[repeated], most
            case "inverted-images":
                images[shard] = 255 - images[shard]
            case "noise-images":
                rng = stream(seed, node, "attack")
                images[shard] = rng.integers(0, 256, images[shard].shape, np.uint8)
            case _:
                raise AssertionError(kind)
    return replace(data, images=images, labels=labels)
