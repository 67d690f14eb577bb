"""Trains and mixes a gossip peer, which is one row of a cohort of networks trained together."""

import math
import sys
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan import image_product
from p2pgan.compression.formats import numbers, words
from p2pgan.devices import to_device
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import Checkpoint, Memory, to_bytes, to_tensor
from p2pgan.gan.cohort import Trainees
from p2pgan.gan.size_table import counts_guarded
from p2pgan.gan.tasks import Losses
from p2pgan.mixing.averaging import Incoming, merge
from p2pgan.mixing.drift import movement
from p2pgan.mixing.guard import Networks, admitted
from p2pgan.node.jobs import NodeScores
from p2pgan.node.ledger import ledger_of
from p2pgan.node.saving import NodePlace, WorkState
from p2pgan.node.vectors import part
from p2pgan.node.work.arrivals import MixedArrival, parts_of
from p2pgan.node.work.scoring import ScoredWork, recognition_of
from p2pgan.plan import own_step
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import (
    Details,
    MergeNotes,
    OwnHooks,
    Round,
    RowKeeper,
    guards_of,
    mixer_of,
    push_guard,
    push_verdict,
    trained_values,
    without_negative_moments,
)
from p2pgan.plan.plan import Plan
from p2pgan.plan.promise import shared_sums
from p2pgan.protocol import instructions as do
from p2pgan.protocol.events import Drawn
from p2pgan.protocol.frames import Arrival
from p2pgan.record.schema import SiteChecked
from p2pgan.text.notes import note
from p2pgan.types import NETS, Net

_REPLACED: Final = 0.95
"""A partner with a greater share replaces an old generator, whose moving average then restarts."""

STORE: Final = "store"
"""The checkpoint key of a node's store of generated images."""

_TRAINED: Final = "G.trained"
"""The checkpoint key of the generator's trained values from before the last step."""


class CohortRow(NamedTuple):
    """A node's position in a cohort, the batch of nodes whose networks train together."""

    cohort: Trainees
    place: int


class CohortWork(ScoredWork):
    """The computations of one gossip peer: training, mixing, scoring and saving its networks.

    Its weights are one row of a cohort, a batch of one or more nodes that train together. Only the
    training thread may use this object.
    """

    def __init__(self, plan: Plan, place: NodePlace, row: CohortRow) -> None:
        super().__init__(plan, place)
        self._node = place.node
        self.row = row
        self._cohort, self._index = self.row
        self._exchanged = {net: self._cohort.exchanged[net][self._index].detach() for net in NETS}
        """Views into the node's row of the cohort, which is never reallocated."""
        self._arrays = {
            net: own_E.numpy()
            for net, own_E in self._exchanged.items()
            if own_E.is_cpu and own_E.dtype == torch.float32 and sys.byteorder == "little"
        }
        """NumPy views of the same memory, if it is already in the wire format."""
        self._with_moments = {
            net: network
            for net, network in plan.model.networks.items()
            if len(self._exchanged[net]) > 2 * network.size
        }
        """The networks that are sent with their Adam moments."""
        self._iterations = 0
        self._round_from = 0
        """The iteration from which rounds are counted."""
        self._every = plan.exchange_every
        """The length of the current round."""
        self._is_out_of_time = False
        self._mixers = {
            net: mixer_of(plan.config, net, self._own(net), partial(self._merit, net))
            for net in NETS
        }
        self._guards = guards_of(plan, self._exchanged)
        self._push_guard = push_guard(plan)
        self._out_of_line: list[str] = []
        self._own_hooks = OwnHooks(plan, place.node)
        self._values: dict[Net, dict[str, Mapping[str, float]]] = {}
        """The numbers in a user's messages that are being merged, by the id of the message."""
        self._details: dict[str, Details] = {}
        config = plan.config
        self._movement = movement(plan.algorithm, config.exchange, self._networks)
        rows = range(self._index, self._index + 1)
        self._round = Round(plan, self._cohort, rows, [place.node])
        self._is_published = False
        """Whether the scored generator has replaced the trained one for the final step."""
        self._set_aside: dict[str, Tensor] = {}
        """What the last step has replaced, and an extended run goes on from."""
        self._ledger = ledger_of(plan, place.node, place.checkpoint)
        self._losses, task = (math.nan, math.nan), getattr(self._cohort, "task", None)
        if self._ledger is not None and self._ledger.is_once:
            assert isinstance(task, image_product.MixtureTask)
            task.releases[self._index] = self._ledger.once(task.releases[self._index])
        if place.resumption is not None:
            self.restore(place.resumption.checkpoint, place.resumption.kept)
        self._rows_kept = RowKeeper(plan, place.node, self._own("G"))

    def train(self, iterations: int) -> tuple[float, float]:
        if self.is_idle:
            self._iterations += iterations
            return self._losses
        self.begin(iterations)
        self._losses = self.trained(iterations, self._cohort.train(iterations, [self._index]))
        return self._losses

    @property
    def is_idle(self) -> bool:
        """Whether the node skips training in this round.

        It does so if it simulates a free rider, or if its privacy budget cannot cover the round.
        """
        plan, ledger = self._plan, self._ledger
        rest = self._every - self._played
        if 0 < (left := plan.config.iterations - self._iterations) < rest:
            rest = left
        is_spent = ledger is not None and not ledger.is_once and ledger.left < rest
        if is_spent:
            note("the privacy budget is spent, so this node only forwards networks", self._node)
        return is_spent or self._node in plan.idle

    def begin_round(self, iterations: int) -> None:
        self._round_from, self._every = self._iterations, iterations
        self._cohort.align(self._index, 0, iterations)

    def end_training(self) -> None:
        self._is_out_of_time = True

    def begin(self, iterations: int) -> None:
        """Prepares to train for `iterations`, which must not cross the end of a round."""
        every, played = self._every, self._played
        assert played + iterations <= every, "an exchange within a call"
        if not played:
            self._round.start(self._iterations // every, [self._index] if self._iterations else [])
        if self._ledger is not None and not self._ledger.is_once:
            self._ledger.spend(iterations)

    @property
    def _played(self) -> int:
        """Number of iterations done in the current round."""
        return (self._iterations - self._round_from) % self._every

    def trained(self, iterations: int, losses: Losses) -> tuple[float, float]:
        """Advances the node's iteration count after its networks were trained for `iterations`.

        `losses` covers all nodes that trained together. Returns this node's generator and
        discriminator loss; the former is infinite if the generator has diverged.
        """
        self._iterations += iterations
        self._round.end(self._played or self._every)
        loss_g, loss_d = float(losses.g[self._index]), float(losses.d[self._index])
        self._note_losses({"G": loss_g, "D": loss_d}, iterations)
        if not math.isfinite(loss_g):  # an infinite loss signals a diverged generator
            is_sound = self._cohort.vectors["G"][self._index].sum().isfinite()
            loss_g = math.nan if is_sound else math.inf
        return loss_g, loss_d

    def _note_losses(self, latest: Mapping[Net, float], iterations: int) -> None:
        """Adds the losses of some iterations to the round's means, which a user's hooks see."""
        means, share = self._own_hooks.state.losses, iterations / (self._played or self._every)
        for net, loss in latest.items():
            is_first = share >= 1 or math.isnan(means[net])
            means[net] = loss if is_first else means[net] + share * (loss - means[net])

    def step_metrics(self) -> dict[str, float | None] | None:
        if self._plan.model.step != "own":
            return None
        return own_step.step_metrics(self._cohort, self._index)

    def merge_details(self) -> Mapping[str, Details]:
        return self._details

    def is_news(self) -> bool:
        """Returns whether the networks changed enough to be sent; always true in mid-round."""
        is_amid = self._played and self._iterations < self._plan.config.iterations
        return self._movement is None or bool(is_amid) or self._movement.is_news(self._networks)

    def snapshot(self) -> Mapping[Net, bytes]:
        if self._arrays:
            return {net: own_E.tobytes() for net, own_E in self._arrays.items()}
        return {net: words(own_E) for net, own_E in self._exchanged.items()}

    def images(self) -> bytes:
        """Returns the generated images to send, or empty bytes if none are due.

        They are due at the end of each round, once the initial rounds of training alone are over.
        """
        plan, done = self._plan, self._iterations
        if not plan.images_bytes:
            return b""
        first_due = min(plan.rounds_alone * plan.exchange_every, plan.config.iterations)
        is_over = not done % plan.exchange_every or done >= plan.config.iterations
        is_due = is_over and done >= max(1, first_due)
        return self._cohort.pack(self._index, -(-done // plan.exchange_every)) if is_due else b""

    def draw(self, order: do.Draw) -> Drawn:
        return self._own_hooks.draw(order, self._exchanged)

    def mix(self, order: do.Mix) -> Mapping[str, float]:
        """Applies received messages: mixes in weights, swaps discriminators, or stores images.

        Returns the mixing coefficient of each message, by its id. If a message's generator and
        discriminator got different coefficients, the smaller one is returned.
        """
        weights: dict[str, float] = {}
        whole, notes = parts_of(order), MergeNotes()
        is_paired = self._plan.is_paired
        decoded = self._decoded(whole)
        if isinstance(order, do.GuardedMix):
            self._guard(order, decoded, notes)
        for one in whole:
            if one.arrival.purpose == "swap":
                weights[one.exchange] = self._swap(one.arrival, is_back=one.exchange in order.kept)
            elif not one.arrival.nets:
                self._cohort.take(self._index, one.arrival.data)
                weights[one.exchange] = 1.0
        for net in NETS:
            own_E = self._own(net)
            parts = {exchange: came for (exchange, of), came in decoded.items() if of == net}
            if parts:
                if not order.own:  # networks without weight may have diverged
                    own_E.nan_to_num_(0, 0, 0)
                sent = {o.arrival.peer: parts[o.exchange] for o in whole if o.exchange in parts}
                vectors = {peer: came.vector_P for peer, came in sent.items()}
                counted = [came.weight for came in sent.values()] if is_paired else ()
                with (
                    counts_guarded(self._plan.size_table, net, own_E, vectors),
                    self._rows_kept(net, own_E, vectors.values(), counted),
                ):
                    merged = self._merge(order, net, parts)
                notes.add(net, [*parts], merged)
                if net == "G" and is_paired and max(merged) > _REPLACED:
                    self._scored.copy_(self._networks["G"])
            # Adding half a difference can make a second moment negative.
            self._clamp_moments(own_E, net)
        for nets, guard in self._guards.items():
            if any(one.arrival.nets == nets for one in whole):
                guard.merged()
        self._follow()
        self._details = notes.details()
        return weights | notes.weights()

    def _decoded(self, whole: list[MixedArrival]) -> dict[tuple[str, Net], Incoming]:
        """Returns the networks to merge, by the id of their message, and keeps its numbers."""
        decoded, own = {}, self._plan.own_messages
        self._values = {net: {} for net in NETS}
        for exchange, arrival, weight, base in whole:
            for net in arrival.nets if arrival.purpose != "swap" else ():
                base_E = self._base(base, net) if base else None
                if own and arrival.purpose == "mix":
                    ours_E = self._own(net) if base_E is None else base_E
                    vector_E, self._values[net][exchange] = own.received(net, arrival.data, ours_E)
                    self._clamp_moments(vector_E, net)
                else:
                    vector_E = self._like_own(arrival, net)
                decoded[exchange, net] = Incoming(vector_E, weight, base_E)
        return decoded

    def _merge(self, order: do.Mix, net: Net, parts: Mapping[str, Incoming]) -> list[float]:
        """Merges by the user's mixer, the exact mean or the run's rule. Returns the shares."""
        own_E = self._own(net)
        if order.scene is not None:
            merit = partial(self._merit, net)
            return self._own_hooks.mix(order, net, own_E, parts, merit, self._values[net])
        is_exact = self._plan.is_paired and order.arrivals[0].purpose == "average"
        return (merge if is_exact else self._mixers[net])(own_E, [*parts.values()], order.own)

    def _guard(
        self, order: do.GuardedMix, decoded: dict[tuple[str, Net], Incoming], notes: MergeNotes
    ) -> None:
        """Lowers the weights in `decoded` as the guard demands, and removes what has none."""
        self._out_of_line = []
        for nets in {one.nets for one in order.came if one.purpose != "average"}:
            self._guards[nets].trained(self._plan.exchange_every / self._every)
        for arrival, weight, apart in zip(order.arrivals, order.weights, order.apart, strict=True):
            if not arrival.data:  # the node's own networks have come back
                continue
            came = {net: decoded[arrival.exchange, net] for net in arrival.nets}
            theirs = self._trained({net: one.vector_P for net, one in came.items()})
            if arrival.purpose != "average":
                bases = {net: one.base_P for net, one in came.items() if one.base_P is not None}
                ours = self._trained(bases or {net: self._own(net) for net in came})
                verdict = self._guards[arrival.nets].meet(
                    arrival.peer,
                    theirs,
                    ours,
                    round=arrival.round,
                    turn=order.turn,
                    apart=apart if weight else None,
                )
            else:
                verdict = admitted(self._guards.values(), arrival.peer, theirs, apart)
            if not verdict.factor:
                self._out_of_line.append(arrival.exchange)
            if self._push_guard == "names":
                continue
            if self._push_guard == "drops":
                verdict = push_verdict(verdict)
            notes.judged(arrival.exchange, verdict)
            allowed = verdict.weight(weight, order.own)
            for net, one in came.items():
                if allowed:
                    decoded[arrival.exchange, net] = one._replace(weight=allowed)
                else:
                    del decoded[arrival.exchange, net]
            if not allowed:
                notes.drop(arrival.exchange, came)

    def _trained(self, vectors: Mapping[Net, Tensor]) -> Networks:
        return trained_values(self._plan.model, vectors, vectors)

    def out_of_line(self) -> tuple[str, ...]:
        return tuple(self._out_of_line)

    def check(self, order: do.GuardedJudge) -> bool:
        mean = order.arrival
        theirs = self._trained({net: self._like_own(mean, net) for net in mean.nets})
        return admitted(self._guards.values(), mean.peer, theirs, order.apart).factor > 0

    def _base(self, sent: Arrival, net: Net) -> Tensor:
        """Returns the network from which the difference of a partner's network is taken."""
        base_E, network = self._like_own(sent, net), self._plan.model.networks[net]
        if self._plan.is_paired:
            # Buffers are averaged, as a difference could make a variance or a count negative.
            buffers = slice(network.parameters, network.size)
            base_E[buffers] = self._own(net)[buffers]
        return base_E

    def _merit(self, net: Net, vector_E: torch.Tensor) -> float:
        """Scores the flat weights `vector_E` of `net` on this node's images; higher is better.

        Mixing rules that choose among received networks by their quality use this score.
        """
        return self._plan.merit(net, vector_E, self._networks, self._node)

    def judge(self, arrival: Arrival) -> float:
        size = self._plan.model.generator.size
        vector_P = self._vector(arrival, "G")[:size].to(self._cohort.vectors["G"])
        return self._plan.judge(vector_P, self._node)

    def adopt(self, arrival: Arrival) -> None:
        """Overwrites the node's networks with those in a received message.

        Adam's moments are overwritten too if the run sends them.
        """
        if arrival.purpose == "result":
            self._own("G").copy_(numbers(arrival.data))
            self._set_aside = {}  # a longer run goes on from the group's generator
            if not (config := self._plan.config).minutes:
                self._iterations = max(self._iterations, min(arrival.number, config.iterations))
                self._cohort.align(self._index, self._played)
            self._follow()
            return
        self._replace(arrival)
        if arrival.purpose == "adopt" and self._plan.is_paired and "G" in arrival.nets:
            # The node's own row may count training that has not reached the result.
            self._own("G").copy_(self._vector(arrival, "G"))
        if arrival.purpose == "gift":
            for tracking in self._round.tracked.values():
                tracking.begin()
            for guard in self._guards.values():
                guard.since = arrival.round
            self._iterations = 0 if self._plan.config.minutes else arrival.number
            self._cohort.align(self._index, self._played)
            # Restart the moving average from the received generator.
            if self._plan.config.train.ema:
                self._scored.copy_(self._cohort.vectors["G"][self._index])
        self._follow()

    def _swap(self, arrival: Arrival, *, is_back: bool) -> float:
        """Replaces the node's discriminator with a received one, keeping the share `swap.kept`.

        Returns the share of the received weights in the result. `is_back` means that they are our
        own, returned after a refused swap; then they are restored in full.
        """
        kept = 0.0 if is_back else self._plan.config.swap.kept
        own = {net: self._own(net).clone() for net in arrival.nets} if kept else {}
        self._replace(arrival)
        for net, own_E in own.items():
            self._own(net).lerp_(own_E, kept)
        return 1 - kept

    def _replace(self, arrival: Arrival) -> None:
        for net in arrival.nets:
            vector_E = self._vector(arrival, net)
            with (
                counts_guarded(
                    self._plan.size_table, net, self._own(net), {arrival.peer: vector_E}
                ),
                self._rows_kept(net, self._own(net), [vector_E], is_adopted=True),
            ):
                self._own(net).copy_(vector_E)
            self._mixers[net].begin(self._own(net))
        for guard in self._guards.values():
            guard.merged()

    def describe(self) -> bytes:
        if not isinstance(self._plan, LoadedPlan):  # a stand-in has no images to protect
            return self._plan.sums(self._node)
        return shared_sums(self._plan, self._node, self._place.checkpoint.parent)

    def score(self) -> NodeScores:
        """Scores the generator, using the moving average of its weights if the run keeps one.

        If training is over and a final step (`--final`) follows, the moving average first replaces
        the trained weights, so that the nodes exchange the generator that was scored.
        """
        config = self._plan.config
        is_trained = self._is_out_of_time or self._iterations >= config.iterations
        if config.final != "none" and is_trained and not self._is_published:
            self._publish()
        epsilon = None if self._ledger is None else self._ledger.epsilon
        scores = self._score(self.checkpoint(), epsilon)
        known = recognition_of(self._plan, self._networks, self._node, self._iterations)
        return replace(scores, recognition=known)

    def _publish(self) -> None:
        """Replaces the trained generator by its moving average, and sets the former aside.

        The average lags behind, so going on from it would be a step back, which momentum repeats.
        A generator of slots needs no copy, since its slots hold their own averages.
        """
        plan, generator_V = self._plan, self._networks["G"]
        trained_P = generator_V[: plan.model.generator.parameters]
        has_average = plan.config.train.ema or own_step.has_averages(plan)
        if has_average and not plan.model.kind.slots and trained_P.isfinite().all():
            self._set_aside = {_TRAINED: trained_P.clone()}
        for guard in self._guards.values():  # it may have trained on since its last merge
            guard.trained()
        generator_V.copy_(self._scored)
        own_step.publish_averages(plan, self._cohort, self._index)
        self._is_published = True

    def _follow(self) -> None:
        """Copies the generator's weights into their moving average, during the final step only.

        Scores then reflect the weights that the nodes average or agree on after training.
        """
        if self._is_published:
            self._scored.copy_(self._cohort.vectors["G"][self._index])
            own_step.follow_last_step(self._plan, self._cohort, self._index)

    def save(self, state: bytes = b"") -> Path:
        path = self._place.save(self.checkpoint(state), self._plan.model)
        if self._ledger is not None:
            self._ledger.settle()
        return path

    def verdicts(self) -> tuple[SiteChecked, ...]:
        return self._place.check()

    def fingerprint(self) -> str:
        return fingerprint_of(self._scored.detach()) if self._is_published else ""

    def checkpoint(self, state: bytes = b"") -> Checkpoint:
        """Returns an unsaved checkpoint with copies of the networks and the training state.

        Args:
            state: the serialized state of the protocol's state machine. If it is empty, the
                checkpoint holds only weights and cannot be resumed.
        """
        vectors, is_task = self._cohort.vectors, self._plan.model.step == "own"
        memory = self._cohort.remember(self._index) if state else Memory()
        kept = WorkState(
            sealed=state, memory=msgspec.structs.replace(memory, moments={}, store=b"")
        )
        tensors = {f"{net}.moments": to_tensor(part) for net, part in memory.moments.items()}
        if memory.store:
            tensors[STORE] = torch.from_numpy(np.frombuffer(memory.store, np.uint8).copy())
        if state:
            tensors |= self._mixing_memory() | self._set_aside
        return Checkpoint(
            vectors={net: vectors[net][self._index].detach().clone() for net in NETS},
            ema=self.ema(),
            run=self._place.run,
            node=self._node,
            iterations=self._iterations,
            kept=tensors,
            local=memory.store if state and is_task else self._plan.local_state(self._node),
            state=kept.encode() if state else b"",
        )

    def _mixing_memory(self) -> dict[str, torch.Tensor]:
        """Returns the tensors that mixing and drift correction keep between rounds.

        The keys are the names under which a checkpoint stores them.
        """
        tensors = self._own_hooks.memory()
        for net, mixes in self._mixers.items():
            if (mixed := mixes.memory()) is not None:
                tensors[f"{net}.mixed"] = mixed
        for nets, guard in self._guards.items():
            tensors[f"{nets[0]}.guard"] = guard.memory()
        for net, tracking in self._round.tracked.items():
            tensors[f"{net}.tracked"] = tracking.memory()[0]
        for net, anchors in self._cohort.anchors.items():
            tensors[f"{net}.anchor"] = anchors[self._index].clone()
        if self._movement is not None:
            sent = self._movement.memory()
            tensors |= {f"{net}.sent": sent_P.clone() for net, sent_P in sent.items()}
        return tensors

    def ema(self) -> torch.Tensor | None:
        """Returns a copy of the moving average of the generator's weights, or `None` if off."""
        return self._scored.clone() if self._plan.config.train.ema else None

    def restore(self, saved: Checkpoint, kept: WorkState) -> None:
        """Restores a checkpoint bit for bit.

        Raises:
            CheckpointError: if its optimizer or random state does not fit this run.
        """
        stored = {net: saved.kept.get(f"{net}.moments") for net in NETS}
        moments = {net: to_bytes([part]) for net, part in stored.items() if part is not None}
        store = saved.kept[STORE].numpy().tobytes() if STORE in saved.kept else b""
        memory = msgspec.structs.replace(kept.memory, moments=moments, store=store)
        for net in NETS:
            self._cohort.vectors[net][self._index].copy_(saved.vectors[net])
            if net == "G" and (trained_P := saved.kept.get(_TRAINED)) is not None:
                self._networks[net][: len(trained_P)].copy_(trained_P)
            mixed = saved.kept.get(f"{net}.mixed")
            if mixed is None:
                self._mixers[net].begin(self._own(net))
            else:
                self._mixers[net].recall(mixed)
            self._own_hooks.recall(net, saved.kept, self._own(net).device)
        for nets, guard in self._guards.items():
            guard.merged()
            if (known := saved.kept.get(f"{nets[0]}.guard")) is not None:
                guard.recall(known, saved.iterations // self._every)
        for net, tracking in self._round.tracked.items():
            if f"{net}.tracked" in saved.kept:
                tracking.recall(saved.kept[f"{net}.tracked"][None])
        for net, anchors in self._cohort.anchors.items():
            anchors[self._index].copy_(saved.kept.get(f"{net}.anchor", saved.vectors[net]))
        if self._movement is not None:
            sent = {net: saved.kept.get(f"{net}.sent", saved.vectors[net]) for net in NETS}
            self._movement.recall(sent)
        if self._plan.config.train.ema:
            self._scored.copy_(saved.generator)
        try:
            self._cohort.recall(self._index, memory)
        except ValueError as error:
            raise CheckpointError(
                message=f"the saved optimizer or random state does not fit this run: {error}",
                at=f"checkpoint of node `{saved.node}`",
                hint="resume with the run's original settings",
            ) from None
        self._iterations = saved.iterations
        self._cohort.align(self._index, self._played)

    @property
    def _scored(self) -> torch.Tensor:
        """The flat generator weights for scores and samples: the moving average, if enabled."""
        return self._cohort.scored[self._index].detach()

    @property
    def _networks(self) -> Mapping[Net, torch.Tensor]:
        """The flat weights of the generator and of the discriminator, without Adam's moments."""
        return {net: self._cohort.vectors[net][self._index].detach() for net in NETS}

    def _own(self, net: Net) -> torch.Tensor:
        """Returns a flat view of the values of `net` that are exchanged with other nodes.

        These are the weights, followed by any optimizer state that the run sends with them.
        """
        return self._exchanged[net]

    def _vector(self, arrival: Arrival, net: Net) -> torch.Tensor:
        """Decodes the network `net` from a received message, with any Adam moments it has."""
        vector_E = part(self._plan, arrival, net)
        self._clamp_moments(vector_E, net)
        return vector_E

    def _clamp_moments(self, vector_E: torch.Tensor, net: Net) -> None:
        if net in self._with_moments:
            without_negative_moments(vector_E, self._with_moments[net])

    def _like_own(self, arrival: Arrival, net: Net) -> torch.Tensor:
        """Decodes the network `net` from a received message, in the dtype and device of our own."""
        vector_E = self._vector(arrival, net)
        if self._arrays:
            return vector_E
        own_E = self._own(net)
        return to_device(vector_E, own_E.device).to(own_E.dtype)


def own_cohort(plan: LoadedPlan, node: str) -> CohortRow:
    """Builds the networks and optimizers of a node that trains by itself, as a batch of one.

    Call it in the thread that will train them, since it sets PyTorch's thread count there.
    """
    threads = plan.config.daemon.threads
    # The thread count does not apply to threads that already exist, so set it in this one.
    torch.set_num_threads(threads)
    return CohortRow(plan.cohort([node], threads=threads), 0)
