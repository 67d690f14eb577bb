"""Implements FL-GAN's workers, which train a whole GAN, and its coordinator, which averages.

Source: thesis, section 4.1.2; McMahan et al. 2017, algorithm 1. The rules are those of
`p2pgan.mixing.coordinator`, which the simulator uses as well.
"""

from collections.abc import Mapping, Sequence
from hashlib import blake2b
from pathlib import Path

import numpy as np
import torch
from msgspec.structs import replace

from p2pgan.compression.formats import words
from p2pgan.data.datasets import OWN, SITES
from p2pgan.errors import RemoteProtocolError
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.cohort import RowViews
from p2pgan.gan.players import follow_round
from p2pgan.gan.size_table import counts_guarded
from p2pgan.mixing.averaging import rounded_up
from p2pgan.mixing.coordinator import Server, combined, fair, shares, stretch
from p2pgan.mixing.guard import step_of
from p2pgan.mixing.robust import rule_for
from p2pgan.mixing.secure_keys import WORD, clipped, decode, encode
from p2pgan.mixing.secure_sum import Masker, SumTerms, Unmasker, WorkerKeys, least_of
from p2pgan.node.jobs import NodeScores
from p2pgan.node.saving import NodePlace, WorkState
from p2pgan.node.updates import Update, UpdateWriter, applied, parameter_servers, push, read_update
from p2pgan.node.vectors import VectorEncoder, of_updates, part
from p2pgan.node.wire import NodeKeys
from p2pgan.node.work.gossip import CohortRow, CohortWork, own_cohort
from p2pgan.node.work.scoring import CoordinatorWork
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import trained_values, without_negative_moments
from p2pgan.protocol.frames import Arrival
from p2pgan.types import COORDINATOR, NETS, Net


def _told_images(plan: LoadedPlan, node: str) -> int:
    """Returns the number of images that a worker reports, which is 1 if the mean needs none.

    It is exact only for a shard of a data set that all nodes have.
    """
    config, images = plan.config, len(plan.shards[node])
    if plan.dataset.name not in (OWN, SITES):
        return images
    return 1 if config.fl.secure or config.fl.weighting == "uniform" else rounded_up(images)


class UpdateWork(CohortWork):
    """An FL-GAN worker's computations: training the global model and encoding the update."""

    def __init__(self, plan: LoadedPlan, place: NodePlace, row: CohortRow | None = None) -> None:
        super().__init__(plan, place, row or own_cohort(plan, place.node))
        self._shard = _told_images(plan, place.node)
        self._sends_deltas = plan.config.fl.send == "deltas"
        self._adopted: dict[Net, torch.Tensor] = {}
        self._liar = plan.liar(place.node)
        self._write = VectorEncoder(plan)
        self._write_changes = UpdateWriter(plan) if plan.sends_changes else None

    def snapshot(self) -> Mapping[Net, bytes]:
        """Returns an empty mapping, since a worker builds its payload with `pack` instead."""
        return {}

    def adopt(self, arrival: Arrival) -> None:
        """Starts a round by loading the coordinator's model from `arrival`.

        With `fl.elastic`, the worker keeps that fraction of its own weights.
        """
        kept = self._plan.config.fl.elastic if self._iterations else 0.0
        own = {net: self._own(net).clone() for net in NETS} if kept else {}
        super().adopt(arrival)
        self._round_from = self._iterations
        self._cohort.align(self._index, 0)
        if self._sends_deltas or self._write_changes:
            self._adopted = {net: self._own(net).clone() for net in NETS}
        for net, own_E in own.items():
            stretch(self._own(net), own_E, kept)

    def _replace(self, arrival: Arrival) -> None:
        """Under a robust rule, takes all sites' image counts, which the coordinator has guarded."""
        if self._plan.config.robust.is_trusting:
            super()._replace(arrival)
            return
        for net in arrival.nets:
            self._own(net).copy_(self._vector(arrival, net))
            self._mixers[net].begin(self._own(net))

    def pack(self) -> tuple[bytes, int]:
        """Returns the encoded update for the coordinator, and the reported number of images.

        The update holds either the trained weights or their changes in this round.
        """
        own = {net: self._own(net) for net in NETS}
        if self._liar is not None:
            own = {net: self._liar.sent(net, vector) for net, vector in own.items()}
        if self._write_changes is not None:
            plan, base = self._plan, self._adopted
            loss = plan.judge(base["G"], self._node) if plan.config.fl.fairness else 0.0
            return self._write_changes(own, base, loss), self._shard
        if self._sends_deltas:
            own = {net: vector - self._adopted[net] for net, vector in own.items()}
        return b"".join(self._write(net, words(own[net])) for net in NETS), self._shard


class ModelWork(CoordinatorWork):
    """The FL-GAN coordinator, which holds the model and averages the updates into it."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        super().__init__(plan, place)
        rows = plan.initial_rows(1)
        views = RowViews.of(plan.model, plan.config.train, rows)
        exchanged, self._mean_P = views.exchanged, views.judged[0]
        self._networks = plan.model.networks
        self._rounds = 0
        velocity: Mapping[str, torch.Tensor] = {}
        resumption = place.resumption
        if resumption is not None:
            saved = resumption.checkpoint
            velocity, self._rounds = saved.kept, resumption.kept.rounds
            for net in NETS:
                behind = saved.kept[f"{net}.moments"]
                exchanged[net][0].copy_(torch.cat([saved.vectors[net], behind]))
            self._mean_P.copy_(saved.generator)
        self._servers = {
            net: Server(
                exchanged[net][0],
                plan.config.fl.momentum,
                self._networks[net].parameters,
                velocity.get(f"{net}.velocity"),
                plan.config.fl.step_size,
            )
            for net in NETS
        }
        self._rules = {net: rule_for(plan.config.robust, net) for net in NETS}
        self._sent: dict[int, dict[Net, torch.Tensor]] = {}
        """The models of the rounds of which updates come late."""
        self._steps: dict[str, float] = {}

    def keep_models(self, rounds: Sequence[int]) -> None:
        if self._rounds + 1 in rounds:
            models = {net: server.model_P.cpu().clone() for net, server in self._servers.items()}
            self._sent[self._rounds + 1] = models
        self._sent = {round_: self._sent[round_] for round_ in rounds}

    def _current(self, update: Arrival, net: Net) -> torch.Tensor:
        """Returns a network of an update, as if the worker had begun with the current model.

        A late update brings only its change of the weights, so that it sets nothing back, and of
        the other values those that the worker has changed.
        """
        vector_E = part(self._plan, update, net)
        if update.round > self._rounds or update.round not in self._sent:
            return vector_E
        sent_E, model_E = self._sent[update.round][net], self._servers[net].model_P.cpu()
        is_delta = self._plan.config.fl.send == "deltas"
        trained = self._networks[net].parameters
        own_E = sent_E + vector_E if is_delta else vector_E
        current_E = torch.where(own_E == sent_E, model_E, own_E)
        current_E[:trained] = (model_E + (own_E - sent_E))[:trained]
        return current_E - model_E if is_delta else current_E

    def in_this_thread(self) -> ModelWork:
        """Sets PyTorch's thread count for the calling thread, and returns `self`."""
        torch.set_num_threads(self._plan.config.daemon.threads)
        return self

    def snapshot(self) -> Mapping[Net, bytes]:
        return {net: words(server.model_P) for net, server in self._servers.items()}

    def average(self, updates: Sequence[Arrival]) -> Mapping[str, float]:
        """Moves the global model to the weighted mean of the workers' updates, or a step toward it.

        Returns each update's coefficient in the mean, by the id of its message. Weighting by data
        size uses the image counts in the run's plan if it has them, or else those that the workers
        report.
        """
        config, size_of = self._plan.config.fl, self._plan.size_of
        sizes = [size_of(update.peer) or max(1, update.number) for update in updates]
        weights_K = shares(sizes, config.weighting)
        changes = []
        if self._plan.sends_changes:
            changes = [read_update(self._plan, update.data) for update in updates]
            weights_K = fair(weights_K, [one.loss for one in changes], config.fairness)
        self._measure(updates, changes)
        for net, server in self._servers.items():
            model_P, is_delta = server.model_P.cpu(), config.send == "deltas"
            vectors = applied(self._plan.model, changes, net, model_P)
            vectors = vectors or [self._current(update, net) for update in updates]
            begun_E, size = None if is_delta else model_P, self._networks[net].size
            mean_E = combined(self._rules[net], vectors, weights_K, begun_E, size)
            pairs = zip(updates, vectors, strict=True)
            sent = {update.peer: model_P + one if is_delta else one for update, one in pairs}
            with counts_guarded(self._plan.size_table, net, server.model_P, sent):
                server.step(mean_E.to(server.model_P), deltas=is_delta)
            without_negative_moments(server.model_P, self._networks[net])
        before = self._iterations
        self._rounds += 1
        self._follow(self._iterations - before)
        exchanges = [update.exchange for update in updates]
        return dict(zip(exchanges, weights_K.tolist(), strict=True))

    def _measure(self, updates: Sequence[Arrival], changes: Sequence[Update]) -> None:
        """Notes how far each update is from the model. `changes` are their decoded ones, if any."""
        plan, self._steps = self._plan, {}
        if not plan.is_watchful:
            return
        models = {net: server.model_P.cpu() for net, server in self._servers.items()}
        for place, update in enumerate(updates):
            if changes:
                own = {
                    net: applied(plan.model, [changes[place]], net, models[net])[0] for net in NETS
                }
            else:
                own = {net: self._current(update, net) for net in NETS}
                if plan.config.fl.send == "deltas":
                    own = {net: models[net] + own[net] for net in NETS}
            ends = (trained_values(plan.model, one, NETS) for one in (own, models))
            self._steps[update.exchange] = step_of(*ends)

    def steps(self) -> Mapping[str, float]:
        return self._steps

    def _follow(self, iterations: float) -> None:
        """Updates the generator's moving average, if one is kept, after some `iterations`."""
        if ema := self._plan.config.train.ema:
            trained, generator_P = self._networks["G"].parameters, self._vector("G")
            total = self._plan._averaged + self._iterations
            follow_round(self._mean_P, generator_P, trained, ema, iterations, total)

    def score(self) -> NodeScores:
        return self._score_model({"G": self._mean_P, "D": self._vector("D")}, self._iterations)

    def save(self, state: bytes) -> Path:
        """Writes a checkpoint with the model, Adam's moments and the server's momentum buffer."""
        checkpoint = Checkpoint(
            vectors={net: self._vector(net) for net in NETS},
            ema=self._mean_P if self._plan.config.train.ema else None,
            run=self._place.run,
            node=COORDINATOR,
            iterations=self._iterations,
            kept=self._kept(),
            state=WorkState(sealed=state, rounds=self._rounds).encode(),
        )
        return self._place.save(checkpoint, self._plan.model)

    def _kept(self) -> dict[str, torch.Tensor]:
        kept = {}
        for net, server in self._servers.items():
            kept[f"{net}.moments"] = server.model_P[self._networks[net].size :]
            kept[f"{net}.velocity"] = server.velocity_T
        return kept

    @property
    def _iterations(self) -> int:
        """The number of iterations of a worker that took part in every round."""
        every = self._plan.exchange_every
        return min(self._plan.config.iterations, self._rounds * every)

    def _vector(self, net: Net) -> torch.Tensor:
        """Returns a view of the flat weights of the network `net`, without Adam's moments."""
        return self._servers[net].model_P[: self._networks[net].size]


class AsyncModelWork(ModelWork):
    """The coordinator for the asynchronous algorithms `asgd` and `adacomp`."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        super().__init__(plan, place)
        self._parameters = parameter_servers(plan, {net: self._vector(net) for net in NETS})
        if place.resumption is not None:
            kept = place.resumption.checkpoint.kept
            for net, server in self._parameters.items():
                server.sum_T.copy_(kept[f"{net}.sum"])
                server.pushes = int(kept[f"{net}.pushes"].view(torch.int64))

    def average(self, updates: Sequence[Arrival]) -> Mapping[str, float]:
        """Applies the workers' updates to the model one by one, as a parameter server does.

        Returns the factor by which each update was scaled, by the id of its message.
        """
        weights, decoded = {}, [read_update(self._plan, update.data) for update in updates]
        self._measure(updates, decoded)
        for update, changes in zip(updates, decoded, strict=True):
            weights[update.exchange] = push(self._parameters, update.peer, changes, update.slot)
        for server in self._parameters.values():
            self._rounds = server.pushes // len(self._plan.nodes)
            for update in updates:
                server.pull(update.peer)
        self._follow(self._plan.exchange_every * len(updates) / len(self._plan.nodes))
        return weights

    def _kept(self) -> dict[str, torch.Tensor]:
        kept = super()._kept()
        for net, server in self._parameters.items():
            kept[f"{net}.sum"] = server.sum_T
            kept[f"{net}.pushes"] = torch.tensor([server.pushes]).view(torch.uint8)
        return kept


# -- secure aggregation (`fl.secure`) --------------------------------------------------------------
#
# `p2pgan.mixing.secure_sum` builds the messages. A request's `slot` holds its step number.


class MaskingGroup:
    """The workers that take part in secure aggregation, numbered from 1.

    Workers and coordinator use these numbers, called places, in their messages.
    """

    def __init__(self, plan: LoadedPlan, run: str) -> None:
        self._plan, self._run = plan, run
        self.places = {node: place for place, node in enumerate(plan.nodes, 1)}
        self.limit = plan.config.fl.secure_limit

    def terms(self, round_: int, model: bytes) -> SumTerms:
        """Returns the parameters of one round's secure aggregation: its id and group size limits.

        Args:
            model: the model that the round starts from, which is hashed into the id. The masks of
                workers that were sent different models then do not cancel. Otherwise a coordinator
                could isolate one worker's update (Pasquini et al. 2022, "Eluding secure
                aggregation").
        """
        most = self._plan.round_nodes
        occasion = f"{self._run} {round_} ".encode() + blake2b(model).digest()
        return SumTerms(occasion=occasion, least=least_of(most), most=most)

    def identity(self, keys: NodeKeys | None) -> WorkerKeys | None:
        """Returns the keys that authenticate a worker to the others, if nodes have keys."""
        if keys is None:
            return None

        def public_of(place: int) -> bytes:
            node = self._node(place)
            if (key := keys.public_of(node)) is None:
                raise RemoteProtocolError(
                    message=f"the public key of worker `{node}` is missing",
                    at="our keys",
                    hint=f"save it as `authorized_keys/{node}.key` in this node's key folder",
                )
            return key

        return WorkerKeys(secret=keys.secret, public_of=public_of)

    def weights(self, places: Sequence[int]) -> dict[int, float]:
        """Returns each worker's coefficient in the mean of the updates, by the worker's number.

        The coefficients follow `fl.weighting` if all nodes know the workers' image counts, and are
        equal otherwise.
        """
        samples = [self._plan.size_of(self._node(place)) or 1 for place in places]
        weights_K = shares(samples, self._plan.config.fl.weighting)
        return dict(zip(places, weights_K.tolist(), strict=True))

    def _node(self, place: int) -> str:
        """Returns the id of worker number `place`, counted from 1; raises if it is too large."""
        nodes = self._plan.nodes
        if place > len(nodes):
            raise RemoteProtocolError(
                message=f"the coordinator named worker {place}, but the run has only {len(nodes)}",
                at="secure aggregation",
            )
        return nodes[place - 1]


class MaskedUpdateWork(UpdateWork):
    """An FL-GAN worker under secure aggregation, which masks its update so that it stays hidden."""

    def __init__(self, plan: LoadedPlan, place: NodePlace, row: CohortRow | None = None) -> None:
        super().__init__(plan, place, row)
        self._circle = MaskingGroup(plan, place.run)
        self._terms = self._circle.terms(0, b"")
        self._masked_round = 0
        self._update_P = np.empty(0, np.float32)
        self._masker: Masker | None = None
        self._identity = self._circle.identity(place.keys)

    def adopt(self, arrival: Arrival) -> None:
        """Starts a round with the coordinator's model, and discards earlier masks."""
        super().adopt(arrival)
        self._terms = self._circle.terms(arrival.round, arrival.data)
        self._masked_round, self._masker = arrival.round, None

    def pack(self) -> tuple[bytes, int]:
        """Stores the update for masking, and returns the first message of secure aggregation.

        The second result is the reported number of images, or 0 if its update is not finite.
        """
        data, images = super().pack()
        self._update_P = np.frombuffer(data, dtype="<f4")
        place = self._circle.places[self._place.node]
        masker = Masker(place, self._terms, self._place.random, self._identity)
        introduction = masker.introduce()
        is_finite = bool(np.isfinite(self._update_P).all())
        self._masker = masker if is_finite else None
        return introduction, images if is_finite else 0

    def mask(self, relayed: Arrival) -> tuple[bytes, int]:
        """Returns the worker's reply to the coordinator's request in secure aggregation.

        In step 1 the reply holds shares of the worker's secrets, in step 2 its masked update, and
        in step 3 the shares that unmask the sum. The second result is the number of update values
        that were clipped, which is 0 except in step 2.
        """
        masker = self._masker
        if masker is None or relayed.round != self._masked_round:
            raise RemoteProtocolError(
                message="the coordinator asked for an update that this worker has not prepared",
                at="secure aggregation",
            )
        match relayed.slot:
            case 1:
                return masker.share(relayed.data), 0
            case 2:
                weights = self._circle.weights(masker.meet(relayed.data))
                weight, limit = weights[self._circle.places[self._place.node]], self._circle.limit
                words_P = encode(self._update_P, weight, limit)
                masker.mask(words_P)
                return words_P.tobytes(), clipped(self._update_P, limit)
            case _:
                return masker.reveal(relayed.data), 0


class MaskedModelWork(ModelWork):
    """A coordinator that learns only the mean of the updates, never a single one."""

    def __init__(self, plan: LoadedPlan, place: NodePlace) -> None:
        super().__init__(plan, place)
        self._circle = MaskingGroup(plan, place.run)
        self._unmasker = Unmasker(self._circle.terms(0, b""))
        self._inspect = of_updates(plan, place)

    def relay(self, answers: Sequence[Arrival]) -> Mapping[str, bytes]:
        """Returns the coordinator's next message of secure aggregation for each worker, by its id.

        Depending on the step, the message lists the participants' public keys, the secret shares
        addressed to that worker, or the workers whose masked updates arrived.
        """
        by_place, slot = self._said(answers), answers[0].slot
        if slot == 0:
            snapshot = self.snapshot()
            model = b"".join(snapshot[net] for net in NETS)
            self._unmasker = Unmasker(self._circle.terms(answers[0].round, model))
            replies = self._unmasker.introduce(by_place)
        elif slot == 1:
            replies = self._unmasker.relay(by_place)
        else:
            replies = self._unmasker.survive(by_place)
        return {
            node: replies[place] for node, place in self._circle.places.items() if place in replies
        }

    def unmask(self, updates: Sequence[Arrival], shares: Sequence[Arrival]) -> Mapping[str, float]:
        """Recovers the mean of the masked updates with the secret `shares`, and updates the model.

        Returns each update's coefficient in the mean, by the id of its message. Single updates stay
        hidden, so only their mean is checked for too large a norm.
        """
        sum_P = np.zeros(len(updates[0].data) // WORD.itemsize, WORD)
        for update in updates:
            sum_P += np.frombuffer(update.data, dtype=WORD)
        self._unmasker.unmask(sum_P, self._said(shares))
        weights = self._circle.weights(self._unmasker.shared)
        own = [weights[self._circle.places[update.peer]] for update in updates]
        mean_P = decode(sum_P, sum(own), self._circle.limit)
        mean = replace(updates[0], purpose="update", data=mean_P.tobytes())
        if reason := self._inspect(mean, self._rounds):
            raise RemoteProtocolError(
                message=f"the mean of the workers' updates is too large or invalid (`{reason}`)",
                at="masked updates of a round",
                hint="look for a diverged or malicious worker, or raise the limit `gate.norm`",
            )
        self.average([mean])
        return {u.exchange: weight / sum(own) for u, weight in zip(updates, own, strict=True)}

    def _said(self, answers: Sequence[Arrival]) -> dict[int, bytes]:
        return {self._circle.places[answer.peer]: answer.data for answer in answers}
