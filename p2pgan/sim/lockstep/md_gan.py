"""The lockstep engine of MD-GAN: one generator, and all discriminators in batched computations.

A global iteration is that of the daemons: batches go out, workers step and give feedback, the
generator steps. Answers, moves and the loss of a worker take no time. In asynchronous mode every
discriminator answers once per iteration, in random order.

A discriminator keeps its row and its number (slot); a move only changes whose images it sees.

Shape letters: N discriminators of one architecture, P parameters, E with moments, K batches, B
batch.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan import image_product
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.cohort import calls_on
from p2pgan.gan.hardware import even, products_in, threads_of_calls
from p2pgan.gan.judges import Opinion, Reminder
from p2pgan.gan.latents import LatentSource
from p2pgan.gan.md_gan import Batches, Fakes, criticise, dense, sparse
from p2pgan.gan.model import Network
from p2pgan.gan.players import Player
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.staleness import UpdateCounts
from p2pgan.gan.tasks import Losses, mean_losses
from p2pgan.gan.training_step import Batch, Critics, DiscriminatorStep, Logits
from p2pgan.mixing.averaging import distances_from_mean
from p2pgan.mixing.coordinator import first_places, moved, replacement
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads, discriminator_bytes
from p2pgan.plan.batches import RealBatches
from p2pgan.record import schema
from p2pgan.record.traffic import count_sent
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep.exchange import ExchangeLog
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.stored.state import current
from p2pgan.types import COORDINATOR, Net


@dataclass
class PanelBlock:
    """Some of MD-GAN's discriminators, which are trained in one batched computation.

    It also collects their training results until `StackedDiscriminators.losses` reads them.
    """

    rows: slice
    critics: Critics
    steps: list[DiscriminatorStep] = field(default_factory=list)
    judged: list[Logits] = field(default_factory=list)

    def of(self, fakes: Fakes) -> Fakes:
        """Returns the part of `fakes` (generated batches, one per discriminator) for this block."""
        return Fakes(fakes.images[self.rows], fakes.labels_NB[self.rows])


class StackedDiscriminators:
    """All MD-GAN discriminators of one architecture, stacked so that they train together.

    They are computed all at once, or in blocks of `engine.block_nodes`. With blocks of one, the
    results are bit-identical to those of daemons.
    """

    def __init__(self, parties: Parties, network: Network, slots: Sequence[int]) -> None:
        """Creates untrained discriminators with the numbers in `slots`, which must be ascending."""
        self._parties, self._network = parties, network
        self.slots = list(slots)
        self._set(torch.cat([parties.discriminator_row(slot) for slot in slots]), 0)

    def criticise(
        self, real: Batch, learnt: Fakes, judged: Fakes, proportions: Iterator[Tensor]
    ) -> list[Opinion]:
        """Trains every discriminator for one iteration, and returns its feedback for the generator.

        They train on the `real` images and the generated `learnt` ones, and give feedback on the
        generated `judged` ones. `proportions` yields the gradient penalty's interpolation factors.
        The feedback is in the order of `slots`.
        """
        game, opinions = self._parties.game, list[Opinion]()
        count = game.discriminator_steps if game.loss.penalty is not None else 0
        points = [next(proportions) for _ in range(count)]
        for block in self._blocks:
            result = criticise(
                block.critics,
                real.part(block.rows),
                block.of(learnt),
                block.of(judged),
                (points_NB[block.rows] for points_NB in points),
                logits=self._parties.judge_together,
            )
            block.steps += result.steps
            block.judged.append(result.judged)
            opinions += result.opinions
        return opinions

    @property
    def players(self) -> list[Player]:
        """The loaded discriminators of each block. A `joint-` model has blocks of one."""
        return [block.critics.player for block in self._blocks]

    def losses(self) -> Losses:
        """Returns the mean losses since the last call. At least one iteration must have run."""
        game = self._parties.game
        losses = [mean_losses(game, block.steps, block.judged) for block in self._blocks]
        for block in self._blocks:
            block.steps, block.judged = [], []
        return Losses.joined(losses)

    @torch.inference_mode()
    def vectors(self) -> Tensor:
        """Returns the discriminators' flattened weights, one row each."""
        for block in self._blocks:
            block.critics.player.store()
            block.critics.player.load()
        return self._rows_NE[:, : self._network.size]

    @torch.inference_mode()
    def change(self, sent: Mapping[int, Callable[[Net, Tensor], Tensor]]) -> None:
        """Replaces the weights of some discriminators with forged ones, to simulate attackers.

        `sent` maps a discriminator's number to the function that forges its weights.
        """
        if not sent:
            return
        for block in self._blocks:
            block.critics.player.store()
        for slot, send in sent.items():
            vector_P = self._rows_NE[self.slots.index(slot), : self._network.size]
            vector_P.copy_(send("D", vector_P))
        for block in self._blocks:
            block.critics.player.load()

    @torch.inference_mode()
    def forget(self) -> None:
        """Resets the Adam optimizer state of all these discriminators."""
        for block in self._blocks:
            player = block.critics.player
            player.store()
            player.forget()
            player.load()

    @torch.inference_mode()
    def arrange(self, sources: Mapping[int, int | None]) -> None:
        """Removes, copies or resets discriminators, after a worker has crashed.

        Args:
            sources: maps the number of each discriminator to keep to the number of the one whose
                weights and Adam moments it gets, or to `None` for untrained weights.
        """
        for block in self._blocks:
            assert not block.steps, "uncollected losses"
            block.critics.player.store()
        place = {slot: row for row, slot in enumerate(self.slots)}
        rows = [
            self._parties.discriminator_row(slot)
            if source is None
            else self._rows_NE[place[source]][None].clone()
            for slot, source in sorted(sources.items())
        ]
        self.slots = sorted(sources)
        if rows:
            # A panel has one step count. A slot is reset only if it is the panel's last.
            is_new = None in sources.values()
            self._set(torch.cat(rows), 0 if is_new else self._blocks[0].critics.player.steps)

    def state(self) -> bytes:
        """Returns the encoded networks, Adam moments and Adam step count."""
        self.vectors()
        return packed([self._rows_NE, self._blocks[0].critics.player.steps])

    def restore(self, state: bytes) -> None:
        """Loads weights and Adam state that `state` saved for the same discriminator numbers."""
        self._set(*unpacked(state, self._rows_NE.device))

    def _set(self, rows_NE: Tensor, steps: int) -> None:
        self._rows_NE = rows_NE
        plan = self._parties.plan
        are_apart = plan.model.kind.traits.has_batch_per_worker
        most = 1 if are_apart else plan.config.engine.block_nodes or len(rows_NE)
        self._blocks = []
        for rows in even(len(rows_NE), -(-len(rows_NE) // most)):
            own = slice(rows.start, rows.stop)
            critics = self._parties.critics(self._network, rows_NE[own])
            critics.player.steps = steps
            self._blocks.append(PanelBlock(own, critics))


@dataclass(frozen=True)
class WorkerData:
    """The workers' real images and random streams."""

    workers: Mapping[str, int]
    """Each worker's index."""
    real: RealBatches
    proportions: LatentSource
    batch: int

    def of(self, workers: Sequence[str], count: int) -> tuple[Iterator[Batch], Iterator[Tensor]]:
        """Returns `count` batches of real images for `workers`, and random interpolation factors.

        The factors blend real and generated images for the gradient penalty.
        """
        nodes = [self.workers[worker] for worker in workers]
        points = iter(lambda: self.proportions.proportions(nodes, self.batch), None)
        return self.real(nodes, count), points


def panels_of(parties: Parties) -> list[StackedDiscriminators]:
    """Builds MD-GAN's discriminators, grouped into one `StackedDiscriminators` per architecture."""
    slots = range(parties.discriminators)
    kinds = len(parties.kinds)
    return [
        StackedDiscriminators(parties, pair.discriminator, slots[kind::kinds])
        for kind, pair in enumerate(parties.kinds)
        if slots[kind::kinds]
    ]


Count = Counter[str]
"""Messages or bytes by kind."""


class MdGanLockstep(Simulation):
    """Simulates MD-GAN: a coordinator trains one generator against its workers' discriminators.

    Its arguments are those of `Simulation`.
    """

    STATE: ClassVar = {
        "workers": "workers",
        "places": "places",
        "draws": "_draws",
        "faults": "_faults",
        "arrivals": "_arrivals",
        "row": "_row_1E",
        "source": "_source",
        "streams": "_streams",
        "attackers": "_attackers",
        "reminder": "_reminder",
    }

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        plan, seed = self.plan, self.plan.config.seed
        self.parties = parties = Parties(plan)
        self._payloads = Payloads.of(parties)
        self._sizes = self._payloads.batches_bytes, self._payloads.feedback_bytes
        self.workers = list(plan.nodes)
        """The living workers, in the run's order."""
        self._draws = parties.draws()
        self._faults, self._arrivals = (
            stream(seed, EVERYONE, purpose) for purpose in ("faults", "arrivals")
        )
        self.places = first_places(self.workers, parties.discriminators, self._draws)
        self._row_1E = parties.generator_row()
        self._source = parties.source(self._row_1E)
        self._panels = panels_of(parties)
        self._data = WorkerData(
            {worker: index for index, worker in enumerate(self.workers)},
            parties.real(self.workers),
            parties.proportions(self.workers),
            parties.batch_shape[0],
        )
        self._attackers = {
            node: attacker for node in plan.nodes if (attacker := plan.liar(node)) is not None
        }
        self._reminder: Reminder | None = None
        """The penalty that pulls the generator toward its weights at the last loss of a worker."""
        self._waiting: dict[int, Batches] = {}
        """The batches last sent to each discriminator, in asynchronous mode."""
        self._losses: dict[int, np.ndarray] = {}
        """Each slot's iterations and summed D and G losses in this round."""
        self._counted: dict[tuple[str, str], tuple[Count, Count]] = defaultdict(
            lambda: (Counter(), Counter())
        )
        """Messages and bytes of this round, by node and `sent` or `received`."""

    @property
    def _streams(self) -> list[object]:
        return [self._source.latents.generators, self._data.proportions.generators, self._data.real]

    def state(self) -> Iterator[bytes]:
        yield from super().state()
        waiting = {  # no autograd tapes: the generator recomputes these batches
            slot: [one.images, one.labels_KB, one.z_KBZ, one.reading.updates, one.reading.touched]
            for slot, one in self._waiting.items()
        }
        yield packed([self, waiting, [panel.slots for panel in self._panels]])
        yield from (panel.state() for panel in self._panels)

    def restore(self, pieces: Iterator[bytes]) -> None:
        super().restore(pieces)
        own, waiting, panels = unpacked(next(pieces), self.plan.device)
        if current(own, self).get("reminder") is not None:
            self._remind()
        restored(self, own)
        self._waiting = {
            slot: Batches(images, labels_KB, z_KBZ, (), UpdateCounts(updates, tuple(touched)))
            for slot, (images, labels_KB, z_KBZ, updates, touched) in waiting.items()
        }
        parties = self.parties
        self._panels = [
            StackedDiscriminators(parties, parties.network(slots[0]), slots) for slots in panels
        ]
        for panel in self._panels:
            panel.restore(next(pieces))

    @property
    def generator(self) -> Tensor:
        return self._generator

    def _nodes(self) -> Iterable[str]:
        return (COORDINATOR, *self.workers)

    def _take_last_step(self) -> None:
        raise AssertionError("MD-GAN refuses `final`")

    def score(self) -> None:
        with self._timed("score_s"):
            scores = self._score_generator(self._generator, COORDINATOR)
            self.distances = {}
            if len(self._panels) == 1:  # other architectures have no distance
                self.distances["D"] = distances_from_mean(self._panels[0].vectors())
            if self.plan.config.score.discriminators:
                self.recognition = self._recognition()
        self._finish_scoring({COORDINATOR: scores}, {COORDINATOR: self._generator})

    def _recognition(self) -> dict[str, list[float]]:
        """Returns, by worker and class, how well its discriminator tells real images from fakes."""
        return {
            self.places[slot]: self.plan.scoring.recognition(
                self._generator, vector_P, self.places[slot], self.parties.model(slot)
            )
            for panel in self._panels
            for slot, vector_P in zip(panel.slots, panel.vectors(), strict=True)
        }

    def measure(self) -> None:
        with self._timed("score_s"):
            self.quality = {COORDINATOR: self.plan.scoring.quality(self._generator, COORDINATOR)}
        self._record_quality()

    def save(self, reason: str) -> None:
        with self._timed("log_s"):
            self._save()
            body = schema.NodeStopped(reason=reason, iterations=self.iterations, rounds=self.round)
            for node in self._nodes():
                self._record(body, node)

    def close(self) -> None:
        """Does nothing, because this engine has no worker processes."""

    def _epsilon(self, node: str) -> float | None:
        """Returns the largest differential-privacy epsilon that any worker may have spent.

        It assumes that every worker has trained a discriminator in every iteration.
        """
        assert node == COORDINATOR
        return self.plan.epsilon(self.iterations + self.repeated)

    @property
    def _generator(self) -> Tensor:
        """The flattened weights of the generator to score and sample: its EMA, if one is kept."""
        return self._row_1E[0, -self.plan.model.generator.size :]

    # -- a round -----------------------------------------------------------------------------------

    def _play_round(self) -> None:
        config, before = self.plan.config, self.costs
        left = min(self.plan.exchange_every, self.length.iterations - self.iterations)
        threads = threads_of_calls(
            self.plan.model,
            self._data.batch * self.parties.discriminators,
            self.plan.machine,
        )
        with (
            products_in(config.engine.precision),
            calls_on(threads),
            torch.inference_mode(),
        ):
            while left:
                count = min(left, self._until_fault())
                with self._timed("train_s"):
                    self._iterate(count)
                self.iterations, left = self.iterations + count, left - count
                if self._is_fault_due():
                    self._lose_worker()
            self.round += 1
            with self._timed("log_s"):
                self._record_round(self.costs.train_s - before.train_s)
            if config.md.moves and self.iterations < self.length.iterations:
                with self._timed("exchange_s"):
                    self._move()
        with self._timed("log_s"):
            self._record_traffic()

    def _iterate(self, count: int) -> None:
        """Runs `count` MD-GAN iterations, during which every discriminator stays at its worker."""
        feeds = [
            (panel, *self._data.of([self.places[slot] for slot in panel.slots], count))
            for panel in self._panels
        ]
        for _ in range(count):
            batches = self._sent_batches()
            feedback: dict[int, Opinion] = {}
            for panel, real, points in feeds:
                learnt, judged = (self._fakes(panel, batches, part) for part in ("d", "g"))
                opinions = panel.criticise(next(real), learnt, judged, points)
                feedback |= {
                    slot: self._as_received(slot, truth)
                    for slot, truth in zip(panel.slots, opinions, strict=True)
                }
            self._learn(batches, feedback)
        for panel in self._panels:
            losses = panel.losses()
            for slot, d, g in zip(panel.slots, losses.d, losses.g, strict=True):
                sums = self._losses.setdefault(slot, np.zeros(3))
                sums += count * np.array([1.0, d, g])
        self._count_iterations(count)

    def _sent_batches(self) -> dict[int, Batches]:
        """Returns the generated image batches for each discriminator, by its number.

        All get the same batches, except in asynchronous mode, where each has its own.
        """
        if not self.plan.config.md.asynchronous:
            return dict.fromkeys(sorted(self.places), self._source.generate(self.parties.batches))
        for slot in sorted(self.places):
            if slot not in self._waiting:
                self._waiting[slot] = self._source.generate(self.parties.own_batches)
        return self._waiting

    def _fakes(self, panel: StackedDiscriminators, batches: dict[int, Batches], part: str) -> Fakes:
        """Stacks one batch of generated images for each discriminator in `panel`.

        With `part="d"` these are the batches that they train on, and with `"g"` the batches on
        which they give the generator feedback.
        """
        chosen = [(batches[slot], self._index(slot, part)) for slot in panel.slots]
        images = torch.stack([one.images[index] for one, index in chosen])
        labels_NB = torch.stack([one.labels_KB[index] for one, index in chosen])
        return Fakes(self._payloads.as_received(images), labels_NB)

    def _index(self, slot: int, part: str) -> int:
        """Returns the index of a generated batch for discriminator number `slot`.

        With `part="d"` it is the batch to train on, and with `"g"` the batch on which to give the
        generator feedback. In asynchronous mode, these are its last and its first batch.
        """
        if self.plan.config.md.asynchronous:
            return 0 if part == "g" else self.parties.own_batches - 1
        judged, learnt = self.parties.batches_of(slot)
        return judged if part == "g" else learnt

    def _as_received(self, slot: int, feedback: Opinion) -> Opinion:
        """Returns the `feedback` of discriminator number `slot` as the coordinator receives it.

        Its gradient is forged if the worker is an attacker, and sparsified if `md.share` is below
        1.
        """
        gradient, share = feedback.gradient, self.plan.config.md.share
        if (attacker := self._attackers.get(self.places[slot])) is not None:
            gradient = attacker.sent("G", gradient)
        if share < 1:
            gradient = dense(*sparse(gradient, share), gradient.shape)
        return feedback._replace(gradient=gradient)

    def _learn(self, batches: dict[int, Batches], feedback: dict[int, Opinion]) -> None:
        slots = sorted(feedback)
        if not self.plan.config.md.asynchronous:
            in_order = {slot: feedback[slot] for slot in slots}
            self.parties.step(self._source, batches, in_order, self._reminder)
            return
        for slot in self._arrivals.permutation(slots).tolist():
            self.parties.step(self._source, batches, {slot: feedback[slot]}, self._reminder)
            self._waiting[slot] = self._source.generate(self.parties.own_batches)

    # -- moves and crashes -------------------------------------------------------------------------

    def _move(self) -> None:
        """Moves every discriminator to another worker."""
        before, self.places = self.places, moved(self.places, self.workers, self._draws)
        if self.places == before:  # no other worker is available
            return
        for panel in self._panels:
            attackers = {slot: self._attackers.get(before[slot]) for slot in panel.slots}
            panel.change(
                {
                    slot: attacker.sent
                    for slot, attacker in attackers.items()
                    if attacker is not None
                }
            )
        for slot, worker in self.places.items():
            self._record_move(slot, before[slot], worker)
        if self.plan.config.md.moments == "reset":
            for panel in self._panels:
                panel.forget()

    def _until_fault(self) -> int:
        every = self.plan.config.coordinator.lose_every
        return every - self.iterations % every if every else self.length.iterations

    def _is_fault_due(self) -> bool:
        config = self.plan.config
        every = config.coordinator.lose_every
        return (
            every > 0 and self.iterations % every == 0 and self.iterations < self.length.iterations
        )

    def _remind(self) -> None:
        if weight := self.plan.config.judges.reminding:
            network = self.plan.model.generator
            self._reminder = Reminder(network, self._row_1E[:, : network.size], weight)

    def _lose_worker(self) -> None:
        """Crashes a random worker, and gives an idle worker, if any, a replacement discriminator.

        The replacement copies a surviving discriminator, including its Adam moments. Discriminators
        that train together share one Adam step count, so empty moments would make the first steps
        far too large.
        """
        worker = self.workers.pop(int(self._faults.integers(len(self.workers))))
        self._record(schema.FaultInjected(fault="crash"), worker)
        self._remind()
        lost = next((slot for slot, place in self.places.items() if place == worker), None)
        if lost is None:
            return
        del self.places[lost]
        self._waiting.pop(lost, None)
        self._losses.pop(lost, None)
        kinds = len(self.parties.kinds)
        choice = replacement(lost, self.places, self.workers, kinds, self._draws)
        sources: dict[int, int | None] = {slot: slot for slot in self.places}
        if choice is not None:
            sources[lost], idle = choice
            if (copied := sources[lost]) is not None:
                self._record_move(lost, self.places[copied], idle)
            self.places[lost] = idle
        for panel in self._panels:
            kind = panel.slots[0] % kinds
            panel.arrange({s: source for s, source in sources.items() if s % kinds == kind})
        self._panels = [panel for panel in self._panels if panel.slots]

    # -- the log -----------------------------------------------------------------------------------

    def _record_round(self, train_s: float) -> None:
        """Logs each active worker's losses, and their mean for the coordinator."""
        usual = schema.RoundFinished(round=self.round, iterations=self.iterations, train_s=train_s)
        for slot, (iterations, d, g) in sorted(self._losses.items()):
            body = msgspec.structs.replace(usual, loss_d=d / iterations, loss_g=g / iterations)
            self._record(body, self.places[slot])
        if self._losses:  # otherwise the only one with a discriminator was lost at the end
            iterations, _, g = sum(self._losses.values(), np.zeros(3))
            usual = msgspec.structs.replace(usual, loss_g=g / iterations)
        self._record(usual, COORDINATOR)
        self._losses.clear()

    def _count_iterations(self, count: int) -> None:
        """Adds to the traffic counters what real nodes would have sent in `count` iterations."""
        batches_bytes, feedback_bytes = self._sizes
        for worker in self.places.values():
            self._sent("batches", COORDINATOR, worker, count, batches_bytes)
            self._sent("feedback", worker, COORDINATOR, count, feedback_bytes)

    def _record_move(self, slot: int, sender: str, receiver: str) -> None:
        """Logs that discriminator number `slot` moved between two workers, and counts its bytes."""
        size = discriminator_bytes(self.parties, slot)
        log = ExchangeLog(self.plan.nodes, self.round, ("D",), size, "move")
        for node, body in log.moved(sender, receiver):
            self._record(body, node)
        self._sent("move", sender, receiver, 1, size)

    def _sent(self, kind: str, sender: str, receiver: str, messages: int, size: int) -> None:
        """Counts messages of `size` bytes each."""
        for node, way in ((sender, "sent"), (receiver, "received")):
            counted, sizes = self._counted[node, way]
            counted[kind] += messages
            sizes[kind] += messages * size

    def _record_traffic(self) -> None:
        for node in (COORDINATOR, *self.plan.nodes):
            sent, received = (self._tallies(node, way) for way in ("sent", "received"))
            if sent or received:
                body = schema.Traffic(round=self.round, sent=sent, received=received)
                self._record(body, node)
                count_sent(self.kinds, body)
        self._counted.clear()

    def _tallies(self, node: str, way: str) -> dict[str, schema.Tally]:
        messages, sizes = self._counted[node, way]
        return {
            kind: schema.Tally(messages=count, payload_bytes=sizes[kind])
            for kind, count in messages.items()
        }

    def _checkpoints(self) -> Iterator[Checkpoint]:
        size = self.plan.model.generator.size
        ema = self._generator if self.plan.config.train.ema else None
        yield self._checkpoint(COORDINATOR, {"G": self._row_1E[0, :size]}, ema)

    def _save(self) -> None:
        self._write_checkpoint(next(self._checkpoints()), self.plan.model)
        for panel in self._panels:
            for slot, vector_P in zip(panel.slots, panel.vectors(), strict=True):
                checkpoint = self._checkpoint(self.places[slot], {"D": vector_P})
                self._write_checkpoint(checkpoint, self.parties.model(slot))
        for worker in set(self.plan.nodes) - set(self.places.values()):
            # Its discriminator has moved on, or was lost.
            self.directory.checkpoint(worker).unlink(missing_ok=True)
        self.saved_iterations = self.iterations


# The lockstep engine of MD-GAN for a `joint-` model, whose workers train one after another.
#
# It passes the daemons' own payloads between the two sides. Moves, lost workers, scores and the log
# are those of `md_gan`.


class JointLockstep(MdGanLockstep):
    """Simulates MD-GAN with a `joint-` model. Its arguments are those of `Simulation`."""

    STATE: ClassVar = {
        **MdGanLockstep.STATE,
        "coordinator": "_coordinator",
        "workers": "_workers",
        "batches": "_batches",
    }

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        payloads = image_product.JointPayloads.of(self.parties)
        self._sizes = payloads.batches_bytes, payloads.feedback_bytes
        self._coordinator = image_product.JointCoordinator(self.parties, self._source.player)
        self._workers = image_product.joint_workers(self.parties, self.workers)
        self._batches: dict[str, bytes] = {}
        """The batch that each worker has not answered yet."""

    def _iterate(self, count: int) -> None:
        judges = {
            slot: image_product.judge_of(player)
            for panel in self._panels
            for slot, player in zip(panel.slots, panel.players, strict=True)
        }
        places = sorted(self.places.items())
        self._batches = {w: self._batches[w] for _, w in places if w in self._batches}
        for _ in range(count):
            feedback = {}
            for slot, worker in places:
                batch = self._batches.pop(worker, None) or self._coordinator.generate(worker)
                feedback[worker], *losses = self._workers[worker].criticise(
                    judges[slot], batch, self._attackers.get(worker)
                )
                self._losses[slot] = self._losses.get(slot, 0) + np.array([1.0, *losses])
            self._answered(feedback)
        self._count_iterations(count)

    def _answered(self, feedback: dict[str, bytes]) -> None:
        if not self.plan.config.md.asynchronous:
            self._coordinator.learn(feedback)
            return
        for worker in self._arrivals.permutation([*feedback]).tolist():
            self._coordinator.learn({worker: feedback[worker]})
            self._batches[worker] = self._coordinator.generate(worker)
