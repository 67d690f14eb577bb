"""Implements MD-GAN's coordinator and workers for a `joint-` model, and checks what they receive.

The steps and payloads are shared with the simulator: `run._md_joint`.
"""

import math
import time
from collections.abc import Callable, Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import RemoteProtocolError
from p2pgan.gan.hardware import products_in
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.mixing.guard import Segment
from p2pgan.node.jobs import Criticised
from p2pgan.node.saving import NodePlace
from p2pgan.node.vectors import inspection, of_discriminators
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.plan.md_gan import Parties
from p2pgan.plan.md_joint import JointCoordinator, JointPayloads, joint_workers, judge_of
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.settings import Inspection

GRADIENT_NORM: Final = 10.0
"""The usual norm of a worker's gradient. Those of the warm-up are far smaller than later ones, so
it cannot be learned from the first."""

_STATE: Final = "G.descent"
_CPU: Final = torch.device("cpu")


class JointGeneratorWork(GeneratorWork):
    """The coordinator, which makes each worker the batch that it has requested."""

    def __init__(self, parties: Parties, place: NodePlace) -> None:
        super().__init__(parties, place)
        self._coordinator = JointCoordinator(parties, self._source.player)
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
        self._worker = joint_workers(parties, [place.node])[place.node]

    def criticise(self, arrival: Arrival) -> Criticised:
        begun_s = time.monotonic()
        with products_in(self._parties.config.engine.precision):
            feedback, loss_d, loss_g = self._worker.criticise(self._judge, arrival.data, self._liar)
        self._iterations += 1
        return Criticised(feedback, loss_g, loss_d, time.monotonic() - begun_s)

    def _hold(self, slot: int, row_1E: Tensor, steps: int) -> None:
        super()._hold(slot, row_1E, steps)
        assert self._critics is not None
        self._judge = judge_of(self._critics.player)


def coordinator_gate(parties: Parties) -> Inspection:
    """Builds the check that refuses malformed feedback, and unusually large gradients."""
    payloads = JointPayloads.of(parties)
    gradient = Segment(payloads.images.values, GRADIENT_NORM, varies=True)
    inspect = _gate(parties, gradient, lambda data: payloads.read_feedback(data, _CPU).gradient)
    return lambda arrival, round: inspect(arrival, arrival.round)


def worker_gate(parties: Parties) -> Inspection:
    """Builds the check that refuses malformed batches, and too large images or discriminators."""
    payloads, of_moves = JointPayloads.of(parties), of_discriminators(parties)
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
