"""FL-GAN in lockstep: who makes a round, and what the coordinator makes of it.

The rules are those of the daemons (`p2pgan.mixing.fl_gan`). Two things differ from daemons:
nobody is slow, so that no more are asked than make the round; and every node holds the current
networks at the end of a round, where real workers get them when they are selected next, which costs
nothing here and is not counted. `fl.send` is not looked at in lockstep: it changes the networks by
rounding, and traffic not at all.

With `fl.secure` networks count as they do under masks, which cancel: they are rounded as workers
round them, and no mask is made. What daemons say about masks, some KB a round and worker, is not
played and not counted.
"""

from collections.abc import Mapping

import numpy as np
import torch
from torch import Tensor

from p2pgan.mixing.fl_gan import Server, mean_rows, robust_mean, select, shares
from p2pgan.mixing.robust import rule_for
from p2pgan.mixing.secure_keys import rounded
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel.shares import Shares
from p2pgan.types import NETS, Net

Weights = Mapping[int, float]
"""Of those who make a round, by the node's index, rising: their weights in the mean."""


class Federation:
    """The coordinator, of which every rank has a copy."""

    STATE = ("_workers", "_coordinator", "_rng", "_servers")

    def __init__(
        self, experiment: Experiment, nodes: Shares, exchanged: Mapping[Net, Tensor]
    ) -> None:
        """A coordinator before the first round.

        Args:
            experiment: what is run.
            nodes: which of them are this rank's.
            exchanged: what they exchange, as in `Cohort`; their initial networks are its own.
        """
        settings = experiment.config.fl
        self._nodes, self._exchanged = nodes, exchanged
        self._workers = {net: experiment.sender(net) for net in NETS}
        self._coordinator = {net: experiment.sender(net) for net in NETS}
        self._samples = [len(experiment.shards[node]) for node in experiment.nodes]
        self._number, self._weighting = experiment.round_nodes, settings.weighting
        self._limit = settings.secure_limit if settings.secure else None
        self._rng = stream(experiment.config.seed, EVERYONE, "selection")
        self._networks = experiment.model.networks
        self._rules = {net: rule_for(experiment.config.robust, net) for net in NETS}
        self._servers = {
            net: Server(
                matrix_OP[0].clone(),
                settings.momentum,
                self._networks[net].parameters,
                step_size=settings.step_size,
            )
            for net, matrix_OP in exchanged.items()
            if settings.momentum or settings.step_size != 1 or self._rules[net]
        }

    def select(self) -> Weights:
        """Who makes the next round; one call a round, the same at every rank."""
        chosen = select(range(len(self._samples)), self._number, self._rng)
        weights_K = shares([self._samples[index] for index in chosen], self._weighting)
        return dict(zip(chosen, weights_K.tolist(), strict=True))

    def average(self, net: Net, weights: Weights) -> None:
        """Makes the next network of those who have trained, and gives it to every node."""
        matrix_OP, rule = self._exchanged[net], self._rules[net]
        chosen, weights_K = list(weights), np.array(list(weights.values()))
        server = self._servers.get(net)
        if self._limit is not None:
            self._round(weights, matrix_OP, self._limit)
        own = self._nodes.own
        sending = [index - own.start for index in chosen if index in own]
        self._workers[net].round_(matrix_OP, sending)
        if rule is None or server is None:
            self._nodes.mix(mean_rows(chosen, weights_K, len(self._samples)), matrix_OP)
            mean_P = matrix_OP[0]
        else:
            updates, size = self._nodes.rows(chosen, matrix_OP), self._networks[net].size
            mean_P = robust_mean(rule, updates, weights_K, server.model_P, size)
        if server is not None:
            server.step(mean_P)
            matrix_OP.copy_(server.model_P.expand_as(matrix_OP))
        coordinator = self._coordinator[net]
        if not coordinator.codec.is_exact:
            coordinator.round_(matrix_OP[:1])
            matrix_OP[1:] = matrix_OP[0]

    def _round(self, weights: Weights, matrix_OP: Tensor, limit: float) -> None:
        """Rounds the networks of this rank as workers do before they mask them."""
        own = self._nodes.own
        for index in weights.keys() & {*own}:
            row_P = matrix_OP[index - own.start]
            rounded_P = rounded(row_P.cpu().numpy(), weights[index], limit)
            row_P.copy_(torch.from_numpy(rounded_P))
