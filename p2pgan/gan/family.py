"""What a family of models is told about a run, and what it finds out about sites."""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.size_table import SizeTable


class ShardedImages(NamedTuple):
    """The images that some nodes train on, their labels, and each node's indices into them."""

    images: np.ndarray
    labels: np.ndarray
    shards: Mapping[str, np.ndarray]
    patients: np.ndarray | None = None
    """The patient of each image, if the data says so."""
    masks: np.ndarray | None = None
    """The label number of each pixel, `(images, H, W)`, in a run with masks."""
    targets: np.ndarray | None = None
    """What a single network learns in place of the labels."""


class Setup(NamedTuple):
    """What a family needs to know of a run, besides the images, in order to train it."""

    config: RunConfig
    table: SizeTable
    device: torch.device
    given: Tensor | None
    """The generator of the checkpoint that the run starts from."""
    is_secret: bool
    """Whether privacy noise must not follow from the run's seed."""


class OddSite(NamedTuple):
    """How one site's images contradict those of most sites that they can be compared with."""

    site: str
    others: list[str]
    looks: dict[int, int]
    """For some of its classes, the class that they look like elsewhere. It is empty if the site's
    images are negatives."""
