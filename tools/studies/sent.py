"""What others see of a node, for the attacks of `tools/`: its networks, whenever it sends them."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.data.datasets import to_float
from p2pgan.gan.networks import Network
from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import Net


class Sent(NamedTuple):
    """The networks of all nodes at the end of a round, before anything is mixed."""

    rows: dict[Net, Tensor]
    """As they are exchanged: `(N, P)`, or `(N, 3P)` with Adam's moments."""


def rounds_of(experiment: Experiment) -> Iterator[Sent]:
    """Plays a run and shows what every node sends, the networks at the start first."""
    config = experiment.config
    cohort = experiment.cohort(experiment.nodes, threads=1)
    draw = experiment.algorithm.draw(config.exchange, lockstep=True)
    rng = stream(config.seed, EVERYONE, "draws")
    yield Sent({net: rows.clone() for net, rows in cohort.exchanged.items()})
    for _ in range(experiment.rounds):
        cohort.train(experiment.exchange_every)
        yield Sent({net: rows.clone() for net, rows in cohort.exchanged.items()})
        for nets in experiment.algorithm.groups:
            rows = mixing_rows(draw(experiment.overlay.neighbor_indices(), rng))
            for net in nets:
                mix(rows, cohort.exchanged[net])


def images_of(experiment: Experiment, indices: np.ndarray) -> Tensor:
    """Training images as networks take them, `(K, C, H, W)`."""
    return torch.from_numpy(to_float(experiment.dataset.images[indices]))


def logits(network: Network, vectors_NP: Tensor, images: Tensor) -> Tensor:
    """What each of these discriminators says of each image, `(N, K)`."""
    everywhere = images.expand(len(vectors_NP), *images.shape)
    with torch.no_grad():
        return network.apply(network.views(vectors_NP), everywhere, training=True)[..., 0]
