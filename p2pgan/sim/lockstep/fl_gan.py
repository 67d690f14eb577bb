"""FL-GAN's coordinator in lockstep: selection of workers, and the mean of their networks.

The rules are those of the daemons (`mixing.coordinator`), with these differences. No worker is
slow, so no spare ones are asked. Every node holds the current networks after a round, where real
workers get them when next selected; that is not counted as traffic. `fl.send` is ignored, since it
changes only rounding.

With `fl.secure`, networks are rounded as workers round them, but no masks are made, since they
cancel. Messages about masks, a few KB per round and worker, are not counted.

Two further coordinators take weight changes from their workers (`p2pgan.node.updates`).
"""

from collections.abc import Mapping
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.size_table import counts_guarded
from p2pgan.mixing.coordinator import Server, combined, fair, mean_rows, select, shares, stretch
from p2pgan.mixing.robust import rule_for
from p2pgan.mixing.secure_keys import rounded
from p2pgan.node.updates import (
    Update,
    UpdateWriter,
    Vectors,
    applied,
    parameter_servers,
    push,
    read_update,
)
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel.ranks import RankNodes
from p2pgan.types import COORDINATOR, NETS, Net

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

    def __init__(self, plan: LoadedPlan, nodes: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        """Takes the initial model from `exchanged`: a matrix per network, with a row per node.

        Later rounds change these matrices in place. `nodes` says which nodes are in this process.
        """
        settings, has_changes = plan.config.fl, plan.sends_changes
        self._rank, self._exchanged = nodes, exchanged
        self._workers = {net: plan.sender(net) for net in NETS}
        self._coordinator = {net: plan.sender(net) for net in NETS}
        self._samples = [len(plan.shards[node]) for node in plan.nodes]
        self._number, self._weighting = plan.round_nodes, settings.weighting
        self._limit = settings.secure_limit if settings.secure else None
        self._rng = stream(plan.config.seed, EVERYONE, "selection")
        self._networks = plan.model.networks
        self._rules = {net: rule_for(plan.config.robust, net) for net in NETS}
        self._table, self._nodes = plan.size_table, plan.nodes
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


class ChangeFederation(Federation):
    """A simulated FL-GAN coordinator whose workers send weight changes, not whole networks.

    It is used with sparse compression (`codec.sparse`) or loss-based weighting (`fl.fairness`).
    """

    STATE: ClassVar = {**Federation.STATE, "writers": "_writers"}

    def __init__(self, plan: LoadedPlan, nodes: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        super().__init__(plan, nodes, exchanged)
        self._plan = plan
        self._writers = [UpdateWriter(plan) for _ in plan.nodes]
        self._base: Vectors = {}

    def begin(self, weights: Weights) -> None:
        self._base = {net: matrix_NP[0].clone() for net, matrix_NP in self._exchanged.items()}
        super().begin(weights)

    def aggregate(self, weights: Weights) -> Weights:
        self._remember(weights)
        updates = [self._update(worker, self._base) for worker in weights]
        losses = [update.loss for update in updates]
        weights_K = fair([*weights.values()], losses, self._plan.config.fl.fairness)
        for net, server in self._servers.items():
            model_P, size = server.model_P, self._networks[net].size
            vectors = applied(self._plan.model, updates, net, model_P)
            mean_P = combined(self._rules[net], vectors, weights_K, model_P, size)
            self._step(net, mean_P, dict(zip(weights, vectors, strict=True)))
            self._exchanged[net][:] = self._sent(net)
        return dict(zip(weights, weights_K.tolist(), strict=True))

    def _update(self, worker: int, base: Vectors) -> Update:
        """Returns a worker's weight change since `base`, after encoding and decoding it."""
        plan, node = self._plan, self._plan.nodes[worker]
        own = {net: matrix_NP[worker] for net, matrix_NP in self._exchanged.items()}
        loss = plan.judge(base["G"], node) if plan.config.fl.fairness else 0.0
        data = self._writers[worker](own, base, loss)
        self.sizes[node, COORDINATOR] = len(data)
        return read_update(plan, data)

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

    def __init__(self, plan: LoadedPlan, nodes: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        super().__init__(plan, nodes, exchanged)
        models = {net: server.model_P for net, server in self._servers.items()}
        self._parameters = parameter_servers(plan, models)
        self._pulled = {net: matrix_NP.clone() for net, matrix_NP in exchanged.items()}
        self._versions = [0] * len(plan.nodes)

    def begin(self, weights: Weights) -> None:
        del weights
        for net, matrix_NP in self._exchanged.items():
            matrix_NP.copy_(self._pulled[net])

    @torch.no_grad()
    def aggregate(self, weights: Weights) -> Weights:
        used_weights, nodes = {}, self._plan.nodes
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
