"""A node's work on the real networks: one row of a cohort."""

import math
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import numpy as np
import torch

from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import Checkpoint, Memory, to_bytes, to_tensor
from p2pgan.gan.cohort import Losses, Trainees
from p2pgan.gan.networks import Network
from p2pgan.mixing.drift import movement
from p2pgan.mixing.mixers import mixer
from p2pgan.mixing.rules import Incoming
from p2pgan.node.jobs import NodeScores
from p2pgan.node.receiving import part
from p2pgan.node.saving import Kept, NodePlace, ledger_of
from p2pgan.node.work.own_mixer import OwnMixer
from p2pgan.node.work.scoring import ScoredWork
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.record.schema import Recognition
from p2pgan.run.experiment import Experiment
from p2pgan.run.md_gan import words
from p2pgan.run.plan import RunPlan
from p2pgan.run.round import Round
from p2pgan.types import NETS, Net

STORE: Final = "store"
"""Name of the generated images of a node in its checkpoint."""


class Row(NamedTuple):
    """One node of a cohort."""

    cohort: Trainees
    place: int


class CohortWork(ScoredWork):
    """Trains, mixes, judges, scores and saves one node. Belongs to the training thread.

    Args:
        experiment: what is run.
        seat: one of its nodes.
        row: that node in a cohort.
    """

    def __init__(self, experiment: RunPlan, seat: NodePlace, row: Row) -> None:
        super().__init__(experiment, seat)
        self._node = seat.node
        self.row = row
        self._cohort, self._index = self.row
        self._iterations = 0
        self._round_from = 0
        """Iterations made before the first round that is as long as all others."""
        self._mixers = {
            net: mixer(experiment.config.robust, net, self._own(net), partial(self._merit, net))
            for net in NETS
        }
        self._own_mixer = OwnMixer(experiment, seat.node)
        config = experiment.config
        self._movement = movement(experiment.algorithm, config.exchange, self._networks)
        self._round = Round(experiment, self._cohort, range(self._index, self._index + 1))
        self._is_published = False
        """Whether the generator is the one that is judged, for the last step."""
        self._ledger = ledger_of(experiment, seat.node, seat.checkpoint)
        if seat.resumption is not None:
            self.restore(seat.resumption.checkpoint, seat.resumption.kept)

    def train(self, iterations: int) -> tuple[float, float]:
        """So many iterations; mean losses of generator and discriminator."""
        if self.is_idle:
            self._iterations += iterations
            return math.nan, math.nan
        self.begin(iterations)
        return self.trained(iterations, self._cohort.train(iterations, [self._index]))

    @property
    def is_idle(self) -> bool:
        """Whether the node only pretends to train."""
        return self._node in self._experiment.idle

    def begin(self, iterations: int) -> None:
        """What has to be done before so many iterations, which lie in one round."""
        every, played = self._experiment.exchange_every, self._played
        assert played + iterations <= every, "an exchange within a call"
        if not played:
            self._round.start(self._iterations // every, [self._index] if self._iterations else [])
        if self._ledger is not None:
            self._ledger.spend(iterations)

    @property
    def _played(self) -> int:
        """Iterations of the round at hand."""
        return (self._iterations - self._round_from) % self._experiment.exchange_every

    def trained(self, iterations: int, losses: Losses) -> tuple[float, float]:
        """Takes note of iterations that somebody made of all nodes together; as `train`."""
        self._iterations += iterations
        self._round.end(self._played or self._experiment.exchange_every)
        return float(losses.g[self._index]), float(losses.d[self._index])

    def is_news(self) -> bool:
        """As `NodeWork`; amid a round nobody asks what there is to send."""
        is_amid = self._played and self._iterations < self._experiment.config.iterations
        return self._movement is None or bool(is_amid) or self._movement.is_news(self._networks)

    def snapshot(self) -> Mapping[Net, bytes]:
        """Every network with what is exchanged with it, in little-endian float32 bytes, copied."""
        return {net: words(self._own(net)) for net in NETS}

    def images(self) -> bytes:
        """What the node sends after a round that is over, once it has trained alone for so long."""
        design, made = self._experiment, self._iterations
        alone = min(design.rounds_alone * design.exchange_every, design.config.iterations)
        is_over = not made % design.exchange_every or made >= design.config.iterations
        is_due = design.images_bytes and is_over and made >= max(1, alone)
        return self._cohort.pack(self._index, -(-made // design.exchange_every)) if is_due else b""

    def mix(self, order: do.Mix) -> Mapping[str, float]:
        """Merges each network with the arrivals that carry it (`mixing.mixers`), or takes what came
        in its place. Where the networks of one arrival have different shares, the lesser is told.
        Images go into the store."""
        given: dict[str, float] = {}
        whole = parts_of(order)
        for one in whole:
            if one.arrival.purpose == "swap":
                given[one.exchange] = self._swap(one.arrival, is_back=one.exchange in order.kept)
            elif not one.arrival.nets:
                self._cohort.take(self._index, one.arrival.data)
                given[one.exchange] = 1.0
        for net in NETS:
            own_E = self._own(net)
            parts = {
                part.exchange: Incoming(
                    vector_P=self._vector(part.arrival, net).to(own_E),
                    weight=part.weight,
                    base_P=self._vector(part.base, net).to(own_E) if part.base else None,
                )
                for part in whole
                if net in part.arrival.nets and part.arrival.purpose != "swap"
            }
            if parts:
                if isinstance(order, do.OwnMix):
                    merged = self._own_mixer(order, net, own_E, parts)
                else:
                    merged = self._mixers[net](own_E, list(parts.values()), order.own)
                for exchange, share in zip(parts, merged, strict=True):
                    given[exchange] = float(np.minimum(share, given.get(exchange, 1.0)))
            # Half of a difference may be more than there is of a second moment.
            without_negative_moments(own_E, self._experiment.model.networks[net])
        self._follow()
        return given

    def _merit(self, net: Net, vector_E: torch.Tensor) -> float:
        """Moments do not travel where there is a gate, so that it is the network alone."""
        return self._experiment.merit(net, vector_E, self._networks, self._node)

    def judge(self, arrival: Arrival) -> float:
        """The node's vote for somebody else's generator."""
        size = self._experiment.model.generator.size
        vector_P = self._vector(arrival, "G")[:size].to(self._cohort.vectors["G"])
        return self._experiment.judge(vector_P, self._node)

    def adopt(self, arrival: Arrival) -> None:
        """Replaces each network that the arrival carries, with its moments if they travel."""
        self._replace(arrival)
        if arrival.purpose == "gift":
            for tracking in self._round.tracked.values():
                tracking.begin()
            self._iterations = arrival.number
            if self._experiment.config.train.ema:  # its running mean begins with what it is given
                self._scored.copy_(self._cohort.vectors["G"][self._index])
        self._follow()

    def _swap(self, arrival: Arrival, *, is_back: bool) -> float:
        """Takes a discriminator; the weight that it has. One that comes back, the other side having
        refused it, is the node's own again, and whole."""
        kept = 0.0 if is_back else self._experiment.config.swap.kept
        own = {net: self._own(net).clone() for net in arrival.nets} if kept else {}
        self._replace(arrival)
        for net, own_E in own.items():
            self._own(net).lerp_(own_E, kept)
        return 1 - kept

    def _replace(self, arrival: Arrival) -> None:
        for net in arrival.nets:
            self._own(net).copy_(self._vector(arrival, net))
            self._mixers[net].begin(self._own(net))

    def describe(self) -> bytes:
        """Statistics of the node's test images."""
        return self._experiment.sums(self._node)

    def score(self) -> NodeScores:
        """Scores of the generator as it is.

        After the last iteration, if there is a last step, the generator that is judged takes the
        place of the other, as in lockstep: nobody trains any more.
        """
        config = self._experiment.config
        if config.final != "none" and self._iterations >= config.iterations:
            if not self._is_published:
                self._cohort.vectors["G"][self._index].copy_(self._scored)
            self._is_published = True
        epsilon = None if self._ledger is None else self._ledger.epsilon
        scores = self._score(self.checkpoint(), epsilon)
        known = recognition_of(self._experiment, self._networks, self._node, self._iterations)
        return replace(scores, recognition=known)

    def _follow(self) -> None:
        """In the last step there is one generator."""
        if self._is_published:
            self._scored.copy_(self._cohort.vectors["G"][self._index])

    def save(self, state: bytes = b"") -> Path:
        """Writes all that the node goes on from."""
        path = self._seat.save(self.checkpoint(state), self._experiment.model)
        if self._ledger is not None:
            self._ledger.settle()
        return path

    def checkpoint(self, state: bytes = b"") -> Checkpoint:
        """Both networks as they are now, the generator's running mean if there is one, and what
        training depends on beside them; copied.

        Args:
            state: the machine's, sealed; empty: nobody goes on from here.
        """
        vectors = self._cohort.vectors
        memory = self._cohort.remember(self._index) if state else Memory()
        kept = Kept(sealed=state, memory=msgspec.structs.replace(memory, moments={}, store=b""))
        tensors = {f"{net}.moments": to_tensor(part) for net, part in memory.moments.items()}
        if memory.store:
            tensors[STORE] = torch.from_numpy(np.frombuffer(memory.store, np.uint8).copy())
        if state:
            tensors |= self._mixing_memory()
        return Checkpoint(
            vectors={net: vectors[net][self._index].detach().clone() for net in NETS},
            ema=self.ema(),
            run=self._seat.run,
            node=self._node,
            iterations=self._iterations,
            kept=tensors,
            state=kept.encode() if state else b"",
        )

    def _mixing_memory(self) -> dict[str, torch.Tensor]:
        """What mixers and drift control carry between rounds, by its names in a checkpoint."""
        tensors = self._own_mixer.memory()
        for net, mixes in self._mixers.items():
            if (mixed := mixes.memory()) is not None:
                tensors[f"{net}.mixed"] = mixed
        for net, tracking in self._round.tracked.items():
            tensors[f"{net}.tracked"] = tracking.memory()[0]
        for net, anchors in self._cohort.anchors.items():
            tensors[f"{net}.anchor"] = anchors[self._index].clone()
        if self._movement is not None:
            sent = self._movement.memory()
            tensors |= {f"{net}.sent": sent_P.clone() for net, sent_P in sent.items()}
        return tensors

    def ema(self) -> torch.Tensor | None:
        """A copy of the generator's running mean `(P,)`, if there is one."""
        return self._scored.clone() if self._experiment.config.train.ema else None

    def restore(self, saved: Checkpoint, kept: Kept) -> None:
        """Goes on from a checkpoint, to the bit.

        Raises:
            CheckpointError: if it is of another kind of node.
        """
        found = {net: saved.kept.get(f"{net}.moments") for net in NETS}
        moments = {net: to_bytes([part]) for net, part in found.items() if part is not None}
        store = saved.kept[STORE].numpy().tobytes() if STORE in saved.kept else b""
        memory = msgspec.structs.replace(kept.memory, moments=moments, store=store)
        for net in NETS:
            self._cohort.vectors[net][self._index].copy_(saved.vectors[net])
            mixed = saved.kept.get(f"{net}.mixed")
            if mixed is None:
                self._mixers[net].begin(self._own(net))
            else:
                self._mixers[net].recall(mixed)
            self._own_mixer.recall(net, saved.kept, self._own(net).device)
        for net, tracking in self._round.tracked.items():
            if f"{net}.tracked" in saved.kept:
                tracking.recall(saved.kept[f"{net}.tracked"][None])
        for net, anchors in self._cohort.anchors.items():
            anchors[self._index].copy_(saved.kept.get(f"{net}.anchor", saved.vectors[net]))
        if self._movement is not None:
            sent = {net: saved.kept.get(f"{net}.sent", saved.vectors[net]) for net in NETS}
            self._movement.recall(sent)
        if self._experiment.config.train.ema:
            self._scored.copy_(saved.generator)
        try:
            self._cohort.recall(self._index, memory)
        except ValueError as error:
            raise CheckpointError(
                expected="optimisers and streams of this run",
                got=str(error),
                at=f"checkpoint of node `{saved.node}`",
                hint="go on with the settings of the run",
            ) from None
        self._iterations = saved.iterations

    @property
    def _scored(self) -> torch.Tensor:
        """The generator that is scored and sampled, `(P,)`."""
        return self._cohort.scored[self._index].detach()

    @property
    def _networks(self) -> Mapping[Net, torch.Tensor]:
        """Both networks, `(P,)` each, without moments."""
        return {net: self._cohort.vectors[net][self._index].detach() for net in NETS}

    def _own(self, net: Net) -> torch.Tensor:
        """A network as it is exchanged, `(E,)`."""
        return self._cohort.exchanged[net][self._index].detach()

    def _vector(self, arrival: Arrival, net: Net) -> torch.Tensor:
        """The part of an arrival that is this network, with its moments if they travel."""
        vector_E = part(self._experiment, arrival, net)
        without_negative_moments(vector_E, self._experiment.model.networks[net])
        return vector_E


def alone(experiment: Experiment, node: str) -> Row:
    """A cohort of one, for the thread that calls this."""
    threads = experiment.config.daemon.threads
    # In this very thread: the setting does not reach threads that are there already.
    torch.set_num_threads(threads)
    return Row(experiment.cohort([node], threads=threads), 0)


class MixedArrival(NamedTuple):
    """One arrival of a mixture."""

    exchange: str
    arrival: Arrival
    weight: float
    base: Arrival | None


def parts_of(order: do.Mix) -> list[MixedArrival]:
    """The arrivals of a mixture with all that belongs to them, in order."""
    weights = order.weights or (1.0,) * len(order.arrivals)
    found = []
    for arrival, weight in zip(order.arrivals, weights, strict=True):
        came = (
            arrival
            if arrival.data
            else msgspec.structs.replace(arrival, data=order.kept[arrival.exchange])
        )
        base = order.bases.get(arrival.exchange)
        sent = None if base is None else msgspec.structs.replace(arrival, data=order.kept[base])
        found.append(MixedArrival(arrival.exchange, came, weight, sent))
    return found


def recognition_of(
    design: RunPlan, vectors: Mapping[Net, torch.Tensor], node: str, iterations: int
) -> Recognition | None:
    """What a node's discriminator knows of each class, for the log.

    Args:
        design: what is run.
        vectors: both networks of the node.
        node: whose they are.
        iterations: that it has made.
    Returns:
        `None` unless discriminators are to be tried; what stands in for one knows no classes.
    """
    if not design.config.score.discriminators or not isinstance(design, Experiment):
        return None
    classes = design.scoring.recognition(vectors["G"], vectors["D"], node)
    return Recognition(
        iterations=iterations, samples=design.config.score.samples, classes=list(classes)
    )


def without_negative_moments(vector_E: torch.Tensor, network: Network) -> None:
    """Lifts second moments, if there are any, to 0 at least, in place.

    Adam divides by their root, and no honest peer has them below 0: one that is would make a weight
    NaN, and the next exchange would carry that on.

    Args:
        vector_E: `(P,)`, or `(3P,)` with moments; or a matrix of such rows.
        network: the network that it is of.
    """
    if vector_E.shape[-1] > 2 * network.size:
        vector_E[..., 2 * network.size : 3 * network.size].clamp_(min=0)
