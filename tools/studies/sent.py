"""What others see of a node, for the attacks of `tools/`: its networks, whenever it sends them."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.pixels import to_float
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.gossip import Exchanged, Lockstep
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks
from p2pgan.types import Net


class Sent(NamedTuple):
    """The networks of all nodes at the end of a round, before anything is mixed."""

    rows: dict[Net, Tensor]
    """As they are exchanged: `(N, P)`, or `(N, 3P)` with Adam's moments."""


class Overheard(Lockstep):
    """A simulation that keeps a copy of the networks that it exchanged last."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sent = Sent({net: rows.clone() for net, rows in self.cohort.exchanged.items()})

    def _exchange(self, nets: tuple[Net, ...], weights: Any = None) -> Exchanged:
        self.sent = Sent(self.sent.rows | {net: self.cohort.exchanged[net].clone() for net in nets})
        return super()._exchange(nets, weights)


@contextmanager
def unrecorded[S: Simulation](kind: type[S], experiment: LoadedPlan) -> Iterator[S]:
    """Opens a simulation that leaves no files."""
    with tempfile.TemporaryDirectory() as folder:
        nodes = RankNodes(Ranks(Alone()), len(experiment.nodes))
        directory = RunDirectory(Path(folder))
        run = kind(experiment, nodes, directory, None, time.monotonic, lambda _: None)
        with closing(run):
            yield run


def rounds_of(experiment: LoadedPlan) -> Iterator[Sent]:
    """Plays a run and shows what every node sends, the networks at the start first."""
    with unrecorded(Overheard, experiment) as run:
        yield run.sent
        for _ in range(experiment.length.rounds):
            run._play_round()
            yield run.sent


def images_of(experiment: LoadedPlan, indices: np.ndarray) -> Tensor:
    """Training images as networks take them, `(K, C, H, W)`."""
    return torch.from_numpy(to_float(experiment.dataset.images[indices]))


def logits(experiment: LoadedPlan, vectors_NP: Tensor, images: Tensor, labels_K: Tensor) -> Tensor:
    """Returns what each of these discriminators says of each labeled image, `(N, K)`."""
    network = experiment.model.discriminator
    everywhere = images.expand(len(vectors_NP), *images.shape)
    outputs_NKO = network.apply(network.views(vectors_NP), everywhere, training=True)
    if not experiment.config.train.projection:
        return outputs_NKO[..., 0]
    return outputs_NKO[..., 0] + outputs_NKO[:, torch.arange(len(images)), 1 + labels_K.long()]
