"""Implements MD-GAN's coordinator, with the generator, and workers, with discriminators.

Source: thesis, section 5.2. Steps, draws and rules are shared with the simulator: `gan.md_gan`,
`node.md_gan`, `mixing.coordinator`.
"""

import math
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan import image_product
from p2pgan.compression.formats import numbers, words
from p2pgan.errors import RemoteProtocolError
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.hardware import products_in
from p2pgan.gan.judges import Opinion
from p2pgan.gan.md_gan import Batches, criticise
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.tasks import mean_losses
from p2pgan.gan.training_step import Batch, Critics
from p2pgan.mixing.guard import Segment
from p2pgan.node.jobs import Criticised, NodeScores, NodeWork
from p2pgan.node.ledger import ledger_of
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads
from p2pgan.node.saving import NodePlace, WorkState, positions, previous_of, set_positions
from p2pgan.node.vectors import inspection, of_discriminators
from p2pgan.node.work.scoring import CoordinatorWork
from p2pgan.pixels import ImagesU8, to_uint8
from p2pgan.plan.findings import checks_at_the_end
from p2pgan.plan.merging import without_negative_moments
from p2pgan.plan.promise import shared_sums
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.settings import Inspection
from p2pgan.record.schema import SiteChecked
from p2pgan.types import COORDINATOR, Net

AHEAD = 50
"""Number of real batches drawn at a time; it does not affect which images are drawn."""

_CHECKED: Final = 600
"""A worker has no generator, so it checks this many of the last images that it has judged."""


class GeneratorWork(CoordinatorWork):
    """The MD-GAN coordinator, which trains the generator. Only the training thread may use it."""

    def __init__(self, parties: Parties, place: NodePlace) -> None:
        torch.set_num_threads(parties.config.daemon.threads)
        super().__init__(parties.plan, place)
        self._parties = parties
        resumption = place.resumption
        self._payloads = Payloads.of(parties)
        self._device = parties.plan.device
        self._asynchronous = parties.config.md.asynchronous
        size = parties.plan.model.generator.size
        first = parties.generator_row()
        # The moments are stored right after the network, so that they can be saved with it.
        self._row_1E = torch.cat(
            [first[:, :size], first.new_zeros(1, 2 * size), first[:, size:]], 1
        )
        if resumption is not None:
            self._row_1E[0].copy_(_saved_row(resumption.checkpoint))
        self._source = parties.source(self._row_1E)
        self._fresh: Batches | None = None
        """The shared batches that were made since the last step."""
        self._waiting: dict[int, Batches] = {}
        """The batches last sent to each discriminator."""
        if resumption is not None:
            self._source.player.resume(resumption.kept.steps)
            set_positions(self._source.latents.generators, resumption.kept.streams)

    def generate(self, slots: Sequence[int]) -> tuple[bytes, ...]:
        """Returns one payload of generated images for each discriminator index in `slots`.

        A payload holds one batch for the discriminator to train on, and one to give feedback on.
        The batches are picked from a set generated for all, or in asynchronous mode generated anew
        for each discriminator.
        """
        with _computing(self._parties):
            if not self._asynchronous:
                return self._shared(slots)
            return tuple(self._own(slot) for slot in slots)

    def _shared(self, slots: Sequence[int]) -> tuple[bytes, ...]:
        self._fresh = batches = self._source.generate(self._parties.batches)
        self._waiting |= dict.fromkeys(slots, batches)
        parts = self._parts(batches)
        chosen = [self._parties.batches_of(slot) for slot in slots]
        payloads = {pair: parts[pair[1]] + parts[pair[0]] for pair in set(chosen)}
        return tuple(payloads[pair] for pair in chosen)

    def _own(self, slot: int) -> bytes:
        self._waiting[slot] = batches = self._source.generate(self._parties.own_batches)
        parts = self._parts(batches)
        return parts[-1] + parts[0]

    def _parts(self, batches: Batches) -> list[bytes]:
        pairs = zip(batches.images, batches.labels_KB, strict=True)
        return [self._payloads.batch(images, labels_B) for images, labels_B in pairs]

    def learn(self, feedback: Sequence[do.Feedback]) -> Sequence[int]:
        """Updates the generator with the feedback (image gradients) of the discriminators.

        Returns the indices of the discriminators whose feedback was malformed and was ignored.
        """
        valid, refused = {}, []
        with _computing(self._parties):
            for one in feedback:
                try:
                    valid[one.slot] = self._payloads.received(one.data, self._device)
                except RemoteProtocolError:
                    refused.append(one.slot)
            if self._asynchronous or all(self._waiting[slot] is self._fresh for slot in valid):
                self._parties.step(self._source, self._waiting, valid)
            else:
                self._step_with_late(valid)
        self._fresh = None
        return refused

    def _step_with_late(self, feedback: Mapping[int, Opinion]) -> None:
        """Takes one step with feedback of several iterations, through the current generator."""
        judged = [(self._waiting[slot], self._parties.batches_of(slot)[0]) for slot in feedback]
        latents = replace(
            judged[0][0],
            z_KBZ=torch.stack([batches.z_KBZ[place] for batches, place in judged]),
            labels_KB=torch.stack([batches.labels_KB[place] for batches, place in judged]),
        )
        gradients = torch.stack([opinion.gradient for opinion in feedback.values()])
        self._source.learn(self._source.again(latents, len(judged)), gradients / len(judged))

    def score(self) -> NodeScores:
        return self._score_model({"G": self._scored}, self._iterations)

    def save(self, state: bytes) -> Path:
        """Saves the generator, its moving average, Adam's moments and the random streams."""
        config, player = self._parties.config, self._source.player
        size = self._parties.plan.model.generator.size
        row_E = self._row_1E[0]
        kept = WorkState(
            sealed=state,
            streams=positions(self._source.latents.generators),
            steps=player.steps,
        )
        checkpoint = Checkpoint(
            vectors={"G": row_E[:size]},
            ema=self._scored if config.train.ema else None,
            run=self._place.run,
            node=COORDINATOR,
            iterations=self._iterations,
            kept=self._kept(),
            state=kept.encode(),
        )
        return self._place.save(checkpoint, self._parties.plan.model)

    def _kept(self) -> dict[str, torch.Tensor]:
        size = self._parties.plan.model.generator.size
        return {"G.moments": self._row_1E[0, size : 3 * size]}

    @property
    def _iterations(self) -> int:
        """The number of training iterations done so far.

        In asynchronous mode, one iteration consists of as many generator steps as there are
        discriminators.
        """
        return self._source.player.steps // self._parties.plan.steps_per_iteration

    @property
    def _scored(self) -> torch.Tensor:
        """The flat generator weights for scores and samples: the moving average, if enabled."""
        size = self._parties.plan.model.generator.size
        return self._row_1E[0, -size:] if self._parties.config.train.ema else self._row_1E[0, :size]


class _Team(NamedTuple):
    """Simulated workers whose discriminators train as one batch, and are current only there."""

    works: list[CriticWork]
    critics: Critics
    rows_NE: Tensor


class CriticWork(NodeWork):
    """An MD-GAN worker, which trains a discriminator. Only the training thread may use it."""

    def __init__(self, parties: Parties, place: NodePlace) -> None:
        torch.set_num_threads(parties.config.daemon.threads)
        self._parties, self._place, self._node = parties, place, place.node
        self._payloads = Payloads.of(parties)
        self._device = parties.plan.device
        self._travels = parties.config.md.moments == "travel"
        self._real = self._draw_real()
        looks, batch = parties.proportions([place.node]), parties.batch_shape[0]
        self._proportions = iter(lambda: looks.proportions(range(1), batch), None)
        self._iterations = 0
        self._slot = 0
        self._row_1E = torch.empty(1, 0)
        self._critics: Critics | None = None
        self._steps = 0
        """Adam's steps of the discriminator."""
        self._team: _Team | None = None
        self._liar = parties.plan.liar(place.node)
        self._ledger = ledger_of(parties.plan, place.node, place.checkpoint)
        kept = math.ceil(_CHECKED / batch) if checks_at_the_end(parties.config) else 0
        self._last_batches = deque[ImagesU8](maxlen=kept)

    def verdicts(self) -> tuple[SiteChecked, ...]:
        batches = self._last_batches
        return self._place.check_samples(np.concatenate(batches)) if batches else ()

    def _remember(self, images_BCHW: Tensor) -> None:
        if self._last_batches.maxlen:
            self._last_batches.append(to_uint8(images_BCHW.detach().float().cpu().numpy()))

    def describe(self) -> bytes:
        return shared_sums(self._parties.plan, self._node, self._place.checkpoint.parent)

    def make(self, slot: int) -> None:
        self._hold(slot, self._parties.discriminator_row(slot), 0)

    def take(self, arrival: Arrival) -> None:
        """Makes a discriminator that another worker has sent this worker's own.

        The Adam optimizer continues from the sender's state if that was sent too, and otherwise
        starts anew.
        """
        network, values = self._parties.network(arrival.slot), numbers(arrival.data)
        row = torch.zeros(1, 3 * network.size, device=self._device)
        row[0, : len(values)] = values
        without_negative_moments(row[0], network)
        self._hold(arrival.slot, row, arrival.number if self._travels else 0)

    def criticise(self, arrival: Arrival) -> Criticised:
        return self.criticise_all([(self, arrival)])[0]

    @property
    def kind(self) -> Hashable:
        """Is equal for the workers that `criticise_all` can take together."""
        assert self._critics is not None, "batches without a discriminator"
        if self._ledger is not None or type(self) is not CriticWork:
            return self
        return self._slot % len(self._parties.kinds), self._steps

    def criticise_all(self, orders: Sequence[tuple[CriticWork, Arrival]]) -> list[Criticised]:
        """Plays an iteration of this worker and of others of its `kind`, in one computation."""
        begun_s, parties, works = time.monotonic(), self._parties, [work for work, _ in orders]
        if self._ledger is not None:
            self._ledger.spend(1)
        with _computing(parties):
            critics, real = self._critics_with(works), [next(work._real) for work in works]
            if works[1:]:
                images, labels = [one.images for one in real], [one.labels_NB for one in real]
                real = [Batch(torch.cat(images), torch.cat(labels))]
            learnt, judged = self._payloads.batches([one.data for _, one in orders], self._device)
            for work, images_BCHW in zip(works, learnt.images, strict=True):
                work._remember(images_BCHW)
            points = map(torch.cat, zip(*(work._proportions for work in works), strict=True))
            done = criticise(
                critics, real[0], learnt, judged, points, logits=parties.judge_together
            )
            losses = mean_losses(parties.game, done.steps, [done.judged])
            steps = critics.player.steps
            for work in works:
                work._steps = steps
            feedback = [*map(CriticWork._feedback, works, done.opinions, strict=True)]
        each = zip(feedback, losses.g.tolist(), losses.d.tolist(), strict=True)
        return [Criticised(*one, time.monotonic() - begun_s) for one in each]

    def _critics_with(self, works: list[CriticWork]) -> Critics:
        """Returns the discriminators of `works`, which stay together while the same ones play."""
        if self._team is not None and self._team.works == works:
            return self._team.critics
        for work in works:
            work._leave_team()
        assert self._critics is not None, "batches without a discriminator"
        critics = self._critics
        if works[1:]:
            rows_NE = torch.cat([work._row_1E for work in works])
            critics = self._parties.critics(self._parties.network(self._slot), rows_NE)
            team = _Team(works, critics, rows_NE)
            for work in works:
                work._team = team
        critics.player.steps = self._steps
        return critics

    def _leave_team(self) -> None:
        """Gives each worker of the team its own discriminator back."""
        if (team := self._team) is not None:
            with torch.inference_mode():
                team.critics.player.store()
                for work, row_E in zip(team.works, team.rows_NE, strict=True):
                    work._row_1E[0], work._team = row_E, None

    def _feedback(self, opinion: Opinion) -> bytes:
        self._iterations += 1
        return self._payloads.feedback(opinion._replace(gradient=self._said("G", opinion.gradient)))

    def pack(self) -> tuple[bytes, int]:
        """Serializes the discriminator for another worker, and returns it with Adam's step count.

        Adam's moments are included if `md.moments` is "travel".
        """
        assert self._critics is not None, "no discriminator to send"
        self._leave_team()
        size = self._parties.network(self._slot).size
        sent = words(self._said("D", self._row_1E[0, :size]))
        if self._travels:
            sent += words(self._row_1E[0, size:])
        return sent, self._steps

    def _said(self, net: Net, truth: torch.Tensor) -> torch.Tensor:
        """Returns the tensor `truth` for sending, or a forgery of it if this worker is an attacker.

        `net` is "G" for feedback to the generator, and "D" for the discriminator's weights.
        """
        return truth if self._liar is None else self._liar.sent(net, truth)

    def save(self, state: bytes) -> Path | None:
        """Saves the discriminator, or removes stale checkpoints if `state` is empty.

        An empty state means that the discriminator has moved to another worker.
        """
        if self._ledger is not None:
            self._ledger.settle()
        if not state:
            for path in (self._place.checkpoint, previous_of(self._place.checkpoint)):
                path.unlink(missing_ok=True)
            return None
        self._leave_team()
        size = self._parties.network(self._slot).size
        checkpoint = Checkpoint(
            vectors={"D": self._row_1E[0, :size]},
            run=self._place.run,
            node=self._node,
            iterations=self._iterations,
        )
        return self._place.save(checkpoint, self._parties.model(self._slot))

    def _hold(self, slot: int, row_1E: torch.Tensor, steps: int) -> None:
        self._leave_team()
        self._slot, self._row_1E, self._steps = slot, row_1E, steps
        self._critics = self._parties.critics(self._parties.network(slot), row_1E)
        self._critics.player.steps = steps

    def _draw_real(self) -> Iterator[Batch]:
        drawn = self._parties.real([self._node])
        while True:
            yield from drawn(range(1), AHEAD)


@contextmanager
def _computing(parties: Parties) -> Iterator[None]:
    """Sets up PyTorch for training: the configured matmul precision, and inference mode.

    The training code computes gradients itself, or turns autograd on where it needs it.
    """
    with products_in(parties.config.engine.precision), torch.inference_mode():
        yield


def _saved_row(saved: Checkpoint) -> torch.Tensor:
    ema = [saved.ema] if saved.ema is not None else []
    return torch.cat([saved.vectors["G"], saved.kept["G.moments"], *ema])


GRADIENT_NORM: Final = 10.0
"""The usual norm of a worker's gradient. Those of the warm-up are far smaller than later ones, so
it cannot be learned from the first."""

_STATE: Final = "G.descent"
_CPU: Final = torch.device("cpu")


class JointGeneratorWork(GeneratorWork):
    """The coordinator, which makes each worker the batch that it has requested."""

    def __init__(self, parties: Parties, place: NodePlace) -> None:
        super().__init__(parties, place)
        self._coordinator = image_product.JointCoordinator(parties, self._source.player)
        self._workers: dict[int, str] = {}
        """The worker that the last batch for each discriminator was made for."""
        if place.resumption is not None:
            state = place.resumption.checkpoint.kept[_STATE].numpy().tobytes()
            restored(self._coordinator, unpacked(state, self._device))

    def generate_for(self, slots: Sequence[int], workers: Sequence[str]) -> tuple[bytes, ...]:
        self._workers.update(zip(slots, workers, strict=True))
        with products_in(self._parties.config.engine.precision):
            return tuple(map(self._coordinator.generate, workers))

    def learn(self, feedback: Sequence[do.Feedback]) -> Sequence[int]:
        with products_in(self._parties.config.engine.precision):
            refused = self._coordinator.learn({self._workers[f.slot]: f.data for f in feedback})
        return [one.slot for one in feedback if self._workers[one.slot] in refused]

    def _kept(self) -> dict[str, Tensor]:
        state = torch.frombuffer(bytearray(packed(self._coordinator)), dtype=torch.uint8)
        return super()._kept() | {_STATE: state}


class JointCriticWork(CriticWork):
    """A worker, which judges its batch with whichever heads it holds."""

    def __init__(self, parties: Parties, place: NodePlace) -> None:
        super().__init__(parties, place)
        self._worker = image_product.joint_workers(parties, [place.node])[place.node]

    def criticise(self, arrival: Arrival) -> Criticised:
        begun_s = time.monotonic()
        with products_in(self._parties.config.engine.precision):
            feedback, loss_d, loss_g = self._worker.criticise(self._judge, arrival.data, self._liar)
        self._remember(self._worker.last_images)
        assert self._critics is not None
        self._steps = self._critics.player.steps
        self._iterations += 1
        return Criticised(feedback, loss_g, loss_d, time.monotonic() - begun_s)

    def _hold(self, slot: int, row_1E: Tensor, steps: int) -> None:
        super()._hold(slot, row_1E, steps)
        assert self._critics is not None
        self._judge = image_product.judge_of(self._critics.player)


def coordinator_gate(parties: Parties) -> Inspection:
    """Builds the check that refuses malformed feedback, and unusually large gradients."""
    payloads = image_product.JointPayloads.of(parties)
    gradient = Segment(payloads.images.values, GRADIENT_NORM, varies=True)
    inspect = _gate(parties, gradient, lambda data: payloads.read_feedback(data, _CPU).gradient)
    return lambda arrival, round: inspect(arrival, arrival.round)


def worker_gate(parties: Parties) -> Inspection:
    """Builds the check that refuses malformed batches, and too large images or discriminators."""
    payloads, of_moves = image_product.JointPayloads.of(parties), of_discriminators(parties)
    images = Segment(payloads.images.values, math.sqrt(payloads.images.values))
    of_batches = _gate(parties, images, lambda data: payloads.read_batch(data, _CPU)[1].images)
    return lambda one, round: (of_moves if one.purpose == "move" else of_batches)(one, round)


def _gate(parties: Parties, segment: Segment, decode: Callable[[bytes], Tensor]) -> Inspection:
    def read(arrival: Arrival) -> np.ndarray:
        try:
            return decode(arrival.data).flatten().numpy()
        except RemoteProtocolError as error:
            raise ValueError(error.message) from None

    return inspection(parties.config.gate.norm, lambda arrival: [("images", [segment])], read)
