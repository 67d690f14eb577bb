"""Lockstep coordinators whose workers send weight changes (`p2pgan.run.updates`).

Between rounds every node holds the coordinator's model, as in `fl_gan`, so that it is scored.
"""

from collections.abc import Mapping
from typing import ClassVar

import torch
from torch import Tensor

from p2pgan.mixing.fl_gan import combined, fair
from p2pgan.run.experiment import Experiment
from p2pgan.run.updates import (
    Update,
    UpdateWriter,
    Vectors,
    applied,
    parameter_servers,
    push,
    read_update,
)
from p2pgan.sim.lockstep.fl_gan import Federation, Weights
from p2pgan.sim.parallel.collectives import RankNodes
from p2pgan.types import COORDINATOR, NETS, Net


class ChangeFederation(Federation):
    """A simulated FL-GAN coordinator whose workers send weight changes, not whole networks.

    It is used with sparse compression (`codec.sparse`) or loss-based weighting (`fl.fairness`).
    """

    STATE: ClassVar = {**Federation.STATE, "writers": "_writers"}

    def __init__(
        self, experiment: Experiment, nodes: RankNodes, exchanged: Mapping[Net, Tensor]
    ) -> None:
        super().__init__(experiment, nodes, exchanged)
        self._experiment = experiment
        self._writers = [UpdateWriter(experiment) for _ in experiment.nodes]
        self._base: Vectors = {}

    def begin(self, weights: Weights) -> None:
        self._base = {net: matrix_NP[0].clone() for net, matrix_NP in self._exchanged.items()}
        super().begin(weights)

    def aggregate(self, weights: Weights) -> Weights:
        self._remember(weights)
        updates = [self._update(worker, self._base) for worker in weights]
        losses = [update.loss for update in updates]
        weights_K = fair([*weights.values()], losses, self._experiment.config.fl.fairness)
        for net, server in self._servers.items():
            model_P, size = server.model_P, self._networks[net].size
            vectors = applied(self._experiment, updates, net, model_P)
            mean_P = combined(self._rules[net], vectors, weights_K, model_P, size)
            self._step(net, mean_P, dict(zip(weights, vectors, strict=True)))
            self._exchanged[net][:] = self._sent(net)
        return dict(zip(weights, weights_K.tolist(), strict=True))

    def _update(self, worker: int, base: Vectors) -> Update:
        """Returns a worker's weight change since `base`, after encoding and decoding it."""
        experiment, node = self._experiment, self._experiment.nodes[worker]
        own = {net: matrix_NP[worker] for net, matrix_NP in self._exchanged.items()}
        loss = experiment.judge(base["G"], node) if experiment.config.fl.fairness else 0.0
        data = self._writers[worker](own, base, loss)
        self.sizes[node, COORDINATOR] = len(data)
        return read_update(experiment, data)

    def _sent(self, net: Net) -> Tensor:
        """Returns the coordinator's network as a worker gets it, after any lossy compression."""
        if self._coordinator[net].codec.is_exact:
            return self._servers[net].model_P
        model_1P = self._servers[net].model_P[None].clone()
        self._coordinator[net].round_(model_1P)
        return model_1P[0]


class AsyncFederation(ChangeFederation):
    """Simulates the asynchronous parameter server of the algorithms `asgd` and `adacomp`.

    In a round, each of the `n` workers pushes its change once, in random order, and pulls the new
    networks immediately afterward. So a change is `n - 1` pushes stale on average, and at most `2n
    - 2`.
    """

    STATE: ClassVar = {
        **ChangeFederation.STATE,
        "parameters": "_parameters",
        "pulled": "_pulled",
        "versions": "_versions",
    }

    def __init__(
        self, experiment: Experiment, nodes: RankNodes, exchanged: Mapping[Net, Tensor]
    ) -> None:
        super().__init__(experiment, nodes, exchanged)
        models = {net: server.model_P for net, server in self._servers.items()}
        self._parameters = parameter_servers(experiment, models)
        self._pulled = {net: matrix_NP.clone() for net, matrix_NP in exchanged.items()}
        self._versions = [0] * len(experiment.nodes)

    def begin(self, weights: Weights) -> None:
        del weights
        for net, matrix_NP in self._exchanged.items():
            matrix_NP.copy_(self._pulled[net])

    @torch.no_grad()
    def aggregate(self, weights: Weights) -> Weights:
        used_weights, nodes = {}, self._experiment.nodes
        pulled = {net: matrix_NP.unbind() for net, matrix_NP in self._pulled.items()}
        for worker in self._rng.permutation(len(weights)).tolist():
            base = {net: pulled[net][worker] for net in NETS}
            update, node = self._update(worker, base), nodes[worker]
            used_weights[worker] = push(self._parameters, node, update, self._versions[worker])
            for net, server in self._parameters.items():
                server.pull(node)
                base[net].copy_(self._sent(net))
                self._versions[worker] = server.pushes
        for net, server in self._parameters.items():
            self._exchanged[net][:] = server.model_P
        return used_weights
