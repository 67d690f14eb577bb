"""Frames that came become events, whoever carried them."""

import math
from collections.abc import Callable, Hashable, Sequence
from functools import cache
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.networks import Network
from p2pgan.mixing.norms import Segment, UsualNorms
from p2pgan.node.saving import NodePlace
from p2pgan.node.sending import INFINITY as INFINITY
from p2pgan.node.sending import MINUS_INFINITY as MINUS_INFINITY
from p2pgan.node.sending import Frames as Frames
from p2pgan.node.sending import answered as answered
from p2pgan.node.sending import is_finite as is_finite
from p2pgan.node.sending import received as received
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import OPAQUE
from p2pgan.protocol.settings import Inspection
from p2pgan.run.experiment import Experiment
from p2pgan.run.md_gan import WORD_BYTES, Parties, Payloads
from p2pgan.run.plan import RunPlan
from p2pgan.types import NETS, Net


class Writer:
    """Writes a node's own networks as the run exchanges them, each as often as it is sent.

    Args:
        design: what is run.
    """

    def __init__(self, design: RunPlan) -> None:
        self._senders = {net: design.sender(net) for net in NETS}

    def __call__(self, net: Net, data: bytes) -> bytes:
        """One network, of which all float32 numbers are given."""
        sender = self._senders[net]
        return data if sender.codec.is_plain else written(sender.encode(_row(data, "<f4")))


def written(coded_1B: Tensor) -> bytes:
    """What a codec has made of one network, copied."""
    return coded_1B.numpy().tobytes()


def read(codec: Codec, data: bytes | memoryview) -> Tensor:
    """A network that came, `(E,)`, in memory of its own."""
    if codec.is_plain:
        return _row(data, "<f4")[0]
    return codec.decode(_row(data, "u1"))[0]


def part(design: RunPlan, arrival: Arrival, net: Net) -> Tensor:
    """The part of an arrival that is this network, with whatever is exchanged with it, `(E,)`."""
    codecs = design.codecs
    begin = sum(codecs[other].bytes for other in arrival.nets[: arrival.nets.index(net)])
    return read(codecs[net], memoryview(arrival.data)[begin : begin + codecs[net].bytes])


def _row(data: bytes | memoryview, kind: str) -> Tensor:
    """Bytes as a matrix of one row, copied: no tensor can be kept from being written to."""
    return torch.from_numpy(np.frombuffer(data, kind).copy())[None]


# --------------------------------------------------------------------------------------------------
# What the numbers of vectors are held against before a machine takes them.
#
# A machine knows sizes and digests, and nothing of numbers: it is handed a function that looks at
# them (`protocol.core.Inspection`). Here are those of all roles. What is usual begins with what
# every node of the run began with, or with what the node itself has saved.

NORM = "norm"
NOT_FINITE = "not_finite"
"""Why a vector is refused, of `protocol.traffic.FAULTS`."""

MOMENTS_NORM: Final = 1.0
FEEDBACK_NORM: Final = 0.1
"""What gradients count as at least; honest ones of up to 12 and 1 were seen (decision 15)."""

Piece = tuple[Hashable, Sequence[Segment]]
"""Something that a vector consists of: what is known of it by other vectors, and its parts."""


def inspection(
    factor: float,
    pieces_of: Callable[[Arrival], Sequence[Piece]],
    read: Callable[[Arrival], np.ndarray] | None = None,
    age_max: int = 0,
) -> Inspection:
    """Refuses what is larger than usual; what was never seen of its kind has no usual yet.

    Args:
        factor: how many times the usual is let through; 0: nobody looks.
        pieces_of: what a vector consists of, in order, with what that measures at the beginning.
        read: the float32 numbers of a vector that is written in another way, of which nobody has
            seen yet whether they are finite.
        age_max: rounds of the run; no vector counts as older, whatever its sender says.
    """
    usual: dict[Hashable, UsualNorms] = {}

    def inspect(arrival: Arrival, round: int) -> str:
        if arrival.purpose in OPAQUE:
            return ""
        values, begin = np.frombuffer(arrival.data, "<f4") if read is None else read(arrival), 0
        if read is not None and not np.isfinite(values).all():
            return NOT_FINITE
        age = min(max(arrival.round, round), age_max)
        for name, parts in pieces_of(arrival) if factor else ():
            if name not in usual:
                usual[name] = UsualNorms(parts, factor)
            end = begin + sum(part.values for part in parts)
            if not usual[name].admit(arrival.peer, values[begin:end], round, age):
                return NORM
            begin = end
        return ""

    return inspect if factor or read is not None else lambda arrival, round: ""


def _gate(
    design: RunPlan,
    pieces_of: Callable[[Arrival], Sequence[Piece]],
    read: Callable[[Arrival], np.ndarray] | None = None,
) -> Inspection:
    """The inspection of a run. Revision 1 has one factor for networks and moments, at any age."""
    if design.config.revision > 1:
        return inspection(design.config.gate.norm, pieces_of, read, design.rounds)

    def alike(arrival: Arrival) -> Sequence[Piece]:
        pieces = pieces_of(arrival)
        return [(name, [part._replace(varies=False) for part in parts]) for name, parts in pieces]

    return inspection(design.config.gate.norm, alike, read)


def _stride(design: RunPlan, net: Net) -> float:
    """How far a round moves a value of a network: a random walk of Adam's steps, which are about
    as long as the learning rate, and further where FL-GAN's coordinator goes beyond the mean."""
    train = design.config.train
    steps = design.exchange_every * (train.discriminator_steps if net == "D" else 1)
    gain = design.system.step_gain
    return gain * adam_of(train, design.model, net).learning_rate * math.sqrt(steps)


def of_networks(design: RunPlan, seat: NodePlace) -> Inspection:
    """For whoever takes the networks of others: peers, and both sides of FL-GAN. Of a network the
    same is usual whatever it travels with, and what for."""
    own = design.first_vectors if seat.resumption is None else seat.resumption.checkpoint.vectors
    parts = {
        net: network_parts(
            design.model.networks[net], own[net], design.exchanged_size(net), _stride(design, net)
        )
        for net in NETS
    }
    return _of_written(design, lambda arrival: [(net, parts[net]) for net in arrival.nets])


def of_updates(experiment: Experiment, seat: NodePlace) -> Inspection:
    """For FL-GAN's coordinator. What a round has changed has no usual size before the first that
    come."""
    if experiment.config.fl.send == "weights":
        return of_networks(experiment, seat)
    pieces = [(net, _change_parts(experiment, net)) for net in NETS]
    return _of_written(experiment, lambda arrival: pieces)


def _change_parts(design: RunPlan, net: Net) -> list[Segment]:
    """What a round changes in a network, and in what is exchanged behind it."""
    size, values = design.model.networks[net].size, design.exchanged_size(net)
    if design.config.revision == 1:
        return [Segment(values)]
    behind = [Segment(values - size, varies=True, trained=MOMENTS_NORM)] if values > size else []
    return [Segment(size, trained=_stride(design, net) * math.sqrt(size)), *behind]


def _of_written(design: RunPlan, pieces_of: Callable[[Arrival], Sequence[Piece]]) -> Inspection:
    """Of networks as the run writes them."""

    def read(arrival: Arrival) -> np.ndarray:
        return torch.cat([part(design, arrival, net) for net in arrival.nets]).numpy()

    return _gate(design, pieces_of, None if design.is_plain else read)


def of_feedback(parties: Parties) -> Inspection:
    """For MD-GAN's coordinator. Gradients have no usual size before the first that come. Iterations
    count as rounds."""
    payloads = Payloads.of(parties)
    told = payloads.logit_values
    values = payloads.feedback_bytes // WORD_BYTES - told
    parts = [Segment(values, varies=True, trained=FEEDBACK_NORM)]
    if payloads.share < 1:  # positions follow
        parts = [
            Segment(values // 2, varies=True, trained=FEEDBACK_NORM),
            Segment(values // 2, payloads.values * math.sqrt(values // 2)),
        ]
    if told:
        parts.insert(0, Segment(told, varies=True, trained=math.sqrt(told)))
    config = parties.config
    age_max = config.iterations if config.revision > 1 else 0
    inspect = inspection(config.gate.norm, lambda arrival: [("feedback", parts)], age_max=age_max)
    return lambda arrival, round: inspect(arrival, arrival.round)


def of_discriminators(parties: Parties) -> Inspection:
    """For MD-GAN's workers: discriminators of others, and generated images, whose pixels are of
    [-1, 1]."""

    @cache
    def discriminator(slot: int, values: int) -> Sequence[Segment]:
        network, row_1E = parties.network(slot), parties.discriminator_row(slot)
        return network_parts(
            network, row_1E[0, : network.size], values, _stride(parties.experiment, "D")
        )

    def pieces_of(arrival: Arrival) -> Sequence[Piece]:
        values = len(arrival.data) // WORD_BYTES
        if arrival.purpose == "move":
            return [(arrival.slot, discriminator(arrival.slot, values))]
        return [("images", [Segment(values, math.sqrt(values))])]

    return _gate(parties.experiment, pieces_of)


COUNT_MAX: Final = 2**24
"""A module's counter grows with the age of its node, up to where float32 counts no further."""


def network_parts(
    network: Network, vector_P: Tensor, values: int, stride: float = 0.0
) -> list[Segment]:
    """Every tensor of a network, with what it measures in a vector; and Adam's moments, if they are
    exchanged.

    Biases begin at 0 and soon do not: a tensor counts as if its numbers were as large as the
    trained ones are on average, if that is more. Batch norm's running means and variances are of
    activations, and count as if those were 1 at least.

    Args:
        network: the layers.
        vector_P: a network as training begins with it.
        values: that are exchanged: P, or 3P with moments, and P more with its movement.
        stride: how far a round moves a trained value; activations grow in proportion.
    """
    usual = math.sqrt(float(vector_P[: network.parameters].square().mean()))
    parts = []
    for slot, tensor in zip(network.slots, network.views(vector_P[None]), strict=True):
        is_squared = slot.role == "running_var"
        norm = math.sqrt(float(tensor.abs().sum())) if is_squared else float(tensor.norm())
        least = (1.0 if slot.is_buffer else usual) * math.sqrt(slot.size)
        if slot.role == "integer":
            least *= COUNT_MAX
        drift = stride * (least / usual if slot.is_buffer and usual else math.sqrt(slot.size))
        parts.append(Segment(slot.size, max(norm, least), is_squared, drift=drift))
    behind = values // network.size - 1
    if behind >= 2:
        parts += [
            Segment(network.size, varies=True, trained=MOMENTS_NORM),
            Segment(network.size, is_squared=True, varies=True, trained=MOMENTS_NORM),
        ]
    if behind % 2:
        parts.append(Segment(network.size, trained=stride * math.sqrt(network.size)))
    return parts
