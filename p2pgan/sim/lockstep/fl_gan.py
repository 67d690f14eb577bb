"""FL-GAN's coordinator in lockstep: selection of workers, and the mean of their networks.

The rules are those of the daemons (`p2pgan.mixing.fl_gan`), with these differences. No worker is
slow, so no spare ones are asked. Every node holds the current networks after a round, where real
workers get them when next selected; that is not counted as traffic. `fl.send` is ignored, since it
changes only rounding.

With `fl.secure`, networks are rounded as workers round them, but no masks are made, since they
cancel. Messages about masks, a few KB per round and worker, are not counted.
"""

from collections.abc import Mapping
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.sites._shared.merging import counts_guarded
from p2pgan.mixing.fl_gan import Server, combined, mean_rows, select, shares, stretch
from p2pgan.mixing.robust import rule_for
from p2pgan.mixing.secure_keys import rounded
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel.collectives import RankNodes
from p2pgan.types import NETS, Net

Weights = Mapping[int, float]
"""The selected workers' weights in the mean, by ascending node index."""


class Federation:
    """The coordinator of federated averaging (FL-GAN) in the synchronous simulator.

    If the simulation has several processes, each has its own copy.
    """

    STATE: ClassVar = {
        "workers": "_workers",
        "coordinator": "_coordinator",
        "rng": "_rng",
        "servers": "_servers",
        "elastic": "_elastic",
    }

    def __init__(
        self, experiment: Experiment, nodes: RankNodes, exchanged: Mapping[Net, Tensor]
    ) -> None:
        """Takes the initial model from `exchanged`: a matrix per network, with a row per node.

        Later rounds change these matrices in place. `nodes` says which nodes are in this process.
        """
        settings, has_changes = experiment.config.fl, experiment.sends_changes
        self._rank, self._exchanged = nodes, exchanged
        self._workers = {net: experiment.sender(net) for net in NETS}
        self._coordinator = {net: experiment.sender(net) for net in NETS}
        self._samples = [len(experiment.shards[node]) for node in experiment.nodes]
        self._number, self._weighting = experiment.round_nodes, settings.weighting
        self._limit = settings.secure_limit if settings.secure else None
        self._rng = stream(experiment.config.seed, EVERYONE, "selection")
        self._networks = experiment.model.networks
        self._rules = {net: rule_for(experiment.config.robust, net) for net in NETS}
        self._table, self._nodes = experiment.size_table, experiment.nodes
        self._is_guarded = self._table is not None and not self._table.is_trusting
        has_step = settings.momentum or settings.step_size != 1 or has_changes or self._is_guarded
        self._servers = {
            net: Server(
                matrix_OP[0].clone(),
                settings.momentum,
                self._networks[net].parameters,
                step_size=settings.step_size,
            )
            for net, matrix_OP in exchanged.items()
            if has_step or self._rules[net]
        }
        self._kept = settings.elastic
        self._elastic: dict[tuple[Net, int], Tensor] | None = {} if self._kept else None
        """The networks of each worker of this rank after its last training, by row."""
        self.sizes: dict[tuple[str, str], int] = {}
        """The sizes of the last partial updates, by sender and receiver."""

    def select(self) -> Weights:
        """Selects the next round's workers; returns their shares in the mean, by node index.

        All processes make the same selection if each calls this once per round.
        """
        chosen = select(range(len(self._samples)), self._number, self._rng)
        weights_K = shares([self._samples[index] for index in chosen], self._weighting)
        return dict(zip(chosen, weights_K.tolist(), strict=True))

    def begin(self, weights: Weights) -> None:
        """Prepares the networks that the selected workers (the keys of `weights`) train from.

        With `fl.elastic`, a worker's previous networks are blended into the coordinator's.
        Otherwise there is nothing to do, since every node already holds the coordinator's networks.
        """
        for (net, place), own_E in (self._elastic or {}).items():
            if place + self._rank.own.start in weights:
                stretch(self._exchanged[net][place], own_E, self._kept)

    def aggregate(self, weights: Weights) -> Weights:
        """Combines the selected workers' networks, and gives the result to every node.

        `weights` holds each selected worker's share in the mean. Returns the shares actually used.
        """
        self._remember(weights)
        for net in NETS:
            self.average(net, weights)
        return weights

    def _remember(self, weights: Weights) -> None:
        if self._elastic is not None:
            places = [place for place, index in enumerate(self._rank.own) if index in weights]
            for net, matrix_OE in self._exchanged.items():
                self._elastic |= {(net, place): matrix_OE[place].clone() for place in places}

    def average(self, net: Net, weights: Weights) -> None:
        """Aggregates the selected workers' networks and gives the result to every node."""
        matrix_OP, rule = self._exchanged[net], self._rules[net]
        chosen, weights_K = list(weights), np.array(list(weights.values()))
        server = self._servers.get(net)
        if self._limit is not None:
            self._round(weights, matrix_OP, self._limit)
        own = self._rank.own
        sending = [index - own.start for index in chosen if index in own]
        self._workers[net].round_(matrix_OP, sending)
        sent = {}
        if server is None or (rule is None and not self._is_guarded):
            self._rank.mix(mean_rows(chosen, weights_K, len(self._samples)), matrix_OP)
            mean_P = matrix_OP[0]
        else:
            updates, size = self._rank.rows(chosen, matrix_OP), self._networks[net].size
            mean_P = combined(rule, updates, weights_K, server.model_P, size)
            sent = dict(zip(chosen, updates, strict=True))
        if server is not None:
            self._step(net, mean_P, sent)
            matrix_OP.copy_(server.model_P.expand_as(matrix_OP))
        coordinator = self._coordinator[net]
        if not coordinator.codec.is_exact:
            coordinator.round_(matrix_OP[:1])
            matrix_OP[1:] = matrix_OP[0]

    def _step(self, net: Net, mean_P: Tensor, sent: Mapping[int, Tensor]) -> None:
        """Takes the coordinator's step. `sent` has the workers' networks, by node index."""
        server, by_node = self._servers[net], {self._nodes[i]: one for i, one in sent.items()}
        with counts_guarded(self._table, net, server.model_P, by_node):
            server.step(mean_P)

    def _round(self, weights: Weights, matrix_OP: Tensor, limit: float) -> None:
        """Rounds this process's selected workers' networks to fixed point, as secure sums do.

        `weights` holds the workers' shares in the mean, and values beyond `±limit` are clipped.
        """
        own = self._rank.own
        for index in weights.keys() & {*own}:
            row_P = matrix_OP[index - own.start]
            rounded_P = rounded(row_P.cpu().numpy(), weights[index], limit)
            row_P.copy_(torch.from_numpy(rounded_P))
