"""Encodes, decodes, checks and forges the values in the vectors that nodes exchange.

State machines treat them as opaque bytes. In sparse gossip, `Differences` encodes them for each
neighbor, and the `reason` of an acknowledgment tells the sender which copy the receiver keeps.
"""

import math
from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import cache
from typing import Final

import numpy as np
import torch
from msgspec.structs import replace
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES, Codec, words
from p2pgan.compression.sparse import Decoded
from p2pgan.config.robust import AIMED
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.model import Network
from p2pgan.mixing import attacks
from p2pgan.mixing.guard import Segment, UsualNorms
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads
from p2pgan.node.saving import NodePlace
from p2pgan.node.updates import read_update
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import OPAQUE, Nets, VectorAck
from p2pgan.protocol.settings import Inspection
from p2pgan.protocol.vectors.gate import NO_COPY
from p2pgan.seeds import stream
from p2pgan.types import NETS, Net

_SPEED_MAX = 1000
"""About the most iterations that a node makes in a second."""


class VectorEncoder:
    """Encodes a node's network weights for sending, with the compression that the run uses.

    It keeps any state that the compression carries from one message to the next.
    """

    def __init__(self, plan: Plan) -> None:
        self._senders = {net: plan.sender(net) for net in NETS}

    def __call__(self, net: Net, data: bytes) -> bytes:
        """Encodes one network from its float32 bytes."""
        sender = self._senders[net]
        return data if sender.codec.is_plain else written(sender.encode(_row(data, "<f4")))


def written(coded_1B: Tensor) -> bytes:
    """Returns a copy of a codec's output as bytes."""
    return coded_1B.numpy().tobytes()


def read(codec: Codec, data: bytes | memoryview) -> Tensor:
    """Decodes the received bytes of one network into a new flat tensor."""
    if codec.is_plain:
        return torch.from_numpy(np.frombuffer(data, "<f4").copy())
    return codec.decode(_row(data, "u1"))[0]


def part(plan: Plan, arrival: Arrival, net: Net) -> Tensor:
    """Extracts the network `net` from a received message, as a flat tensor.

    The tensor holds the weights, followed by Adam's moments if the run sends them.
    """
    if plan.change_codecs:  # `Differences` has already expanded mixed vectors to float32
        sizes = [plan.codecs[other].values for other in arrival.nets]
        if len(arrival.data) == WORD_BYTES * sum(sizes):
            return torch.split(_row(arrival.data, "<f4")[0], sizes)[arrival.nets.index(net)]
    codecs = plan.codecs
    begin = sum(codecs[other].bytes for other in arrival.nets[: arrival.nets.index(net)])
    return read(codecs[net], memoryview(arrival.data)[begin : begin + codecs[net].bytes])


def _row(data: bytes | memoryview, kind: str) -> Tensor:
    """Copies bytes into a tensor of shape `(1, n)`, reading them as the NumPy dtype `kind`."""
    return torch.from_numpy(np.frombuffer(data, kind).copy())[None]


# -- norm checks -----------------------------------------------------------------------------------
#
# A state machine checks sizes and digests but never reads values. For that, each role gets an
# `Inspection` from here. The "usual" norms that it compares with start from the run's initial
# networks, or from the node's checkpoint.

NORM = "norm"
NOT_FINITE = "not_finite"
MALFORMED = "malformed"
"""Reasons for refusing a vector."""

MOMENTS_NORM: Final = 1.0
FEEDBACK_NORM: Final = 0.1
"""Lower bounds for the usual norms of moments and feedback; honest ones reach 12 and 1."""

Piece = tuple[Hashable, Sequence[Segment]]
"""A part of a vector: the key under which its usual norms are tracked, and its segments."""


def inspection(
    factor: float,
    pieces_of: Callable[[Arrival], Sequence[Piece]],
    read: Callable[[Arrival], np.ndarray] | None = None,
    age_max: int = 0,
) -> Inspection:
    """Builds a function that checks received weights or gradients for unusually large norms.

    The function takes a message and the current round, and returns the reason to refuse the
    message, or an empty string. If no initial norm is known, the first message passes.

    Args:
        factor: the largest allowed multiple of the usual norm; 0 disables the norm check.
        pieces_of: returns the layout of a message: named groups of segments, with their initial
            norms.
        read: decodes a compressed message, whose values are then also checked for being finite.
        age_max: the number of rounds in the run. Allowed norms grow with the round that a sender
            claims, up to this one.
    """
    usual: dict[Hashable, UsualNorms] = {}

    def inspect(arrival: Arrival, round: int) -> str:
        if arrival.purpose in OPAQUE or arrival.purpose == "result":  # that is not encoded
            return ""
        try:
            values, begin = np.frombuffer(arrival.data, "<f4") if read is None else read(arrival), 0
        except ValueError:
            return MALFORMED
        if read is not None and not np.isfinite(values).all():
            return NOT_FINITE
        age = min(max(arrival.round, round), age_max)
        if factor:
            for name, parts in pieces_of(arrival):
                if name not in usual:
                    usual[name] = UsualNorms(parts, factor)
                end = begin + sum(part.values for part in parts)
                if not usual[name].admit(arrival.peer, values[begin:end], round, age):
                    return NORM
                begin = end
        return ""

    return inspect if factor or read is not None else lambda arrival, round: ""


def _gate(
    plan: Plan,
    pieces_of: Callable[[Arrival], Sequence[Piece]],
    read: Callable[[Arrival], np.ndarray] | None = None,
) -> Inspection:
    """Builds the check that refuses received values with too large a norm, using `gate.norm`.

    `pieces_of` and `read` are passed to `inspection`.
    """
    return inspection(plan.config.gate.norm, pieces_of, read, rounds_max(plan))


def rounds_max(plan: Plan) -> int:
    """Returns the highest round that a peer can credibly claim to have reached."""
    iterations = min(plan.config.iterations, _SPEED_MAX * plan.limit_s)
    return math.ceil(iterations / plan.exchange_every)


def _stride(plan: Plan, net: Net) -> float:
    """Estimates how far a usual round of training moves a single weight.

    The estimate is a random walk of Adam steps, each about as long as the learning rate. It is
    scaled up if FL-GAN's coordinator steps beyond the mean.
    """
    train = plan.config.train
    steps = plan.exchange_every * (train.discriminator_steps if net == "D" else 1)
    gain = plan.system.step_gain
    return gain * adam_of(train, plan.model, net).learning_rate * math.sqrt(steps)


def _parts_of(plan: Plan, net: Net, vector_P: Tensor, values: int) -> list[Segment]:
    """Returns the `network_parts` of one of a run's networks.

    The counts in a `joint-` generator's site table jump when a large or old site is first heard of,
    so their reference is the most that a site table can hold.
    """
    network = plan.model.networks[net]
    parts = network_parts(network, vector_P, values, _stride(plan, net))
    if net == "G" and plan.model.sites:
        for place, limit in enumerate(plan.model.family.BUFFER_LIMITS, network.trained):
            if limit:
                size = parts[place].values
                parts[place] = Segment(size, limit * math.sqrt(size))
    return parts


def of_networks(plan: Plan, place: NodePlace) -> Inspection:
    """Builds the check that refuses received network weights whose norm is unusually large.

    The reference norms start from the run's initial weights, or from the node's checkpoint if it
    resumes. Gossip peers and FL-GAN nodes use this check.
    """
    own = plan.first_vectors if place.resumption is None else place.resumption.checkpoint.vectors
    parts = {net: _parts_of(plan, net, own[net], plan.exchanged_size(net)) for net in NETS}
    return _of_written(plan, lambda arrival: [(net, parts[net]) for net in arrival.nets])


def of_updates(plan: LoadedPlan, place: NodePlace) -> Inspection:
    """Builds the check by which FL-GAN's coordinator refuses updates with an unusually large norm.

    If workers send weight changes instead of weights, the usual norm is learned from the first
    updates.
    """
    if plan.sends_changes:
        return _of_changes(plan)
    if plan.config.fl.send == "weights":
        return of_networks(plan, place)
    pieces = [(net, _change_parts(plan, net)) for net in NETS]
    return _of_written(plan, lambda arrival: pieces)


def _of_changes(plan: Plan) -> Inspection:
    """Builds the norm check for worker updates that hold weight changes followed by a loss.

    `p2pgan.node.updates` defines that format. The loss only has to be finite.
    """
    pieces = []
    for net, network in plan.model.networks.items():
        stride, size = _stride(plan, net), network.parameters
        parts = _parts_of(plan, net, plan.first_vectors[net], network.size)
        changes = Segment(size, stride * math.sqrt(size), varies=True)
        pieces.append((net, [changes, *parts[network.trained :]]))

    def values(arrival: Arrival) -> np.ndarray:
        update = read_update(plan, arrival.data)
        return torch.cat([*update.changes.values(), torch.tensor([update.loss])]).numpy()

    return _gate(plan, lambda arrival: pieces, values)


def _change_parts(plan: Plan, net: Net) -> list[Segment]:
    """Returns the segments of an update to `net` whose norms are checked separately.

    These are the weight changes and, if they are sent, the changes of Adam's moments.
    """
    size, values = plan.model.networks[net].size, plan.exchanged_size(net)
    behind = [Segment(values - size, varies=True, trained=MOMENTS_NORM)] if values > size else []
    return [Segment(size, trained=_stride(plan, net) * math.sqrt(size)), *behind]


def _of_written(plan: Plan, pieces_of: Callable[[Arrival], Sequence[Piece]]) -> Inspection:
    """Builds a norm check for received network weights, which decompresses them first if needed."""

    def vector(arrival: Arrival, net: Net) -> Tensor:
        if (own := plan.own_messages) and arrival.purpose == "mix":
            return own.read(net, arrival.data, own.first[net]).vector_P
        return part(plan, arrival, net)

    def read(arrival: Arrival) -> np.ndarray:
        return torch.cat([vector(arrival, net) for net in arrival.nets]).numpy()

    return _gate(plan, pieces_of, None if plan.is_plain else read)


def of_feedback(parties: Parties) -> Inspection:
    """Builds the check by which MD-GAN's coordinator refuses unusually large image gradients.

    The usual norm is learned from the first gradients that the workers send.
    """
    payloads = Payloads.of(parties)
    logits = payloads.logit_values
    values = payloads.feedback_bytes // WORD_BYTES - logits
    parts = [Segment(values, varies=True, trained=FEEDBACK_NORM)]
    if payloads.share < 1:  # sparse feedback: the values are followed by their positions
        parts = [
            Segment(values // 2, varies=True, trained=FEEDBACK_NORM),
            Segment(values // 2, payloads.values * math.sqrt(values // 2)),
        ]
    if logits:
        parts.insert(0, Segment(logits, varies=True, trained=math.sqrt(logits)))
    config = parties.config
    age_max = config.iterations
    inspect = inspection(config.gate.norm, lambda arrival: [("feedback", parts)], age_max=age_max)
    return lambda arrival, round: inspect(arrival, arrival.round)


def of_discriminators(parties: Parties) -> Inspection:
    """Builds the check by which an MD-GAN worker refuses received data with too large a norm.

    It covers discriminators from other workers, and batches of generated images with their labels.
    If images are sent with 8 bits per value, it also checks that all values are finite.
    """
    payloads = Payloads.of(parties)
    largest = math.sqrt(2 * (payloads.values + payloads.labels * payloads.classes**2))
    batches = [Segment(2 * (payloads.values + payloads.labels), largest)]

    @cache
    def discriminator(slot: int, values: int) -> Sequence[Segment]:
        network, row_1E = parties.network(slot), parties.discriminator_row(slot)
        return network_parts(network, row_1E[0, : network.size], values, _stride(parties.plan, "D"))

    def pieces_of(arrival: Arrival) -> Sequence[Piece]:
        if arrival.purpose == "move":
            return [
                (
                    arrival.slot,
                    discriminator(arrival.slot, len(arrival.data) // WORD_BYTES),
                )
            ]
        return [("images", batches)]

    def read(arrival: Arrival) -> np.ndarray:
        if arrival.purpose == "move":
            return np.frombuffer(arrival.data, "<f4")
        return payloads.batch_values(arrival.data).numpy()

    return _gate(parties.plan, pieces_of, read if payloads.has_bytes else None)


COUNT_MAX: Final = 2**24
"""Upper bound for a module's integer counter, which grows until float32 loses integers."""


def network_parts(
    network: Network, vector_P: Tensor, values: int, stride: float = 0.0
) -> list[Segment]:
    """Returns the reference norms against which received copies of a network are checked.

    There is one segment for each tensor of the network, plus segments for any optimizer state that
    is sent with it.

    A reference norm is the tensor's initial norm, but has a lower bound. Biases start at 0 and soon
    grow, so their bound assumes values of the size of an average parameter. For batch norm's
    running statistics, it assumes values of 1.

    Args:
        vector_P: the network's initial weights, P values in all.
        values: the number of values sent: P, or 3P with Adam's moments, and P more with gradient
            tracking.
        stride: the estimated distance that one round of training moves a single weight.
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


class Attacker:
    """Simulates a malicious gossip peer by replacing the weights that it sends with forged ones.

    The rest of the node behaves honestly. An attacker knows only what other nodes have sent it.
    """

    def __init__(self, plan: Plan, node: str) -> None:
        self._plan, self._attack = plan, plan.config.attack
        self._rng = stream(plan.config.seed, node, "attack")
        self._known: dict[Net, dict[str, torch.Tensor]] = {net: {} for net in self._attack.poisoned}
        """The latest vector received from each peer, by network."""

    def hear(self, arrivals: Sequence[Arrival]) -> None:
        """Stores each peer's latest weights, if this node simulates an attack that needs them."""
        if self._attack.kind in AIMED:
            for arrival in arrivals:
                for net in self._known.keys() & set(arrival.nets):
                    self._known[net][arrival.peer] = part(self._plan, arrival, net)

    def tell(self, order: do.SendVector, data: bytes) -> bytes:
        """Returns forged bytes to send instead of the honest weights `data`, of equal length."""
        if not order.nets:  # images are poisoned by training, not here
            return data
        parts, begin = [], 0
        for net in order.nets:
            codec = self._plan.codecs[net]
            end = begin + codec.bytes
            own = data[begin:end]
            if net in self._known:
                forged_E = self._forged(net, read(codec, own), order.peer)
                own = written(codec.encode(forged_E[None]))
            parts.append(own)
            begin = end
        return b"".join(parts)

    def _forged(self, net: Net, own_E: torch.Tensor, receiver: str) -> torch.Tensor:
        known = self._known[net]
        crowd = attacks.Crowd.of(torch.stack(list(known.values()))) if known else None
        return attacks.forged(self._attack, own_E, self._rng, known.get(receiver), crowd)


def attacker_of(plan: Plan, node: str) -> Attacker | None:
    """Returns the forger of a node's outgoing weights, or `None` unless it is a malicious peer.

    Malicious workers of FL-GAN and MD-GAN get `None` too: they forge their data while computing it.
    """
    return Attacker(plan, node) if node in plan.system.peers(plan.attackers) else None


class Differences:
    """Encodes and decodes one node's messages in sparse gossip, where only changes are sent.

    A change refers to a copy of the sender's weights that both the sender and the receiver keep.
    This class holds those copies.
    """

    def __init__(self, plan: Plan, check: Inspection) -> None:
        """Starts without copies. `check` is applied to received weights once they are decoded."""
        self._check = check
        self._copies = {nets: plan.copies(nets) for nets in plan.algorithm.bundles}
        self._bare_bytes = {
            nets: None if plan.sparse else sum(plan.codecs[net].bytes for net in nets)
            for nets in plan.algorithm.bundles
        }
        self._waiting: dict[tuple[str, Nets], Decoded] = {}
        """The latest message of each sender, until it is mixed."""
        self._receipt = "", ""
        """The id of the last accepted exchange, and the receipt to send to its sender."""
        self.snapshot: Mapping[Net, bytes] = {}
        """The node's current networks; the host keeps them up to date."""

    def encode(self, peer: str, nets: Nets) -> bytes:
        return self._copies[nets].encode(peer, self._own(nets))

    def inspect(self, arrival: Arrival, round: int) -> str:
        """Decodes and checks a received message, and returns the reason to refuse it.

        An empty string means that it is accepted. Only then is our copy of the sender's weights
        updated.
        """
        if not self._is_encoded(arrival):
            return self._check(arrival, round)
        copies = self._copies[arrival.nets]
        try:
            message = copies.decode(arrival.peer, arrival.data)
        except KeyError:
            return NO_COPY
        except ValueError:
            return MALFORMED
        if reason := self._check(
            replace(arrival, data=words(torch.cat([*message.vectors]))), round
        ):
            return reason
        self._waiting[arrival.peer, arrival.nets] = message
        sign = "+" if copies.keep(arrival.peer, message) else "-"
        self._receipt = arrival.exchange, sign + message.id
        return ""

    def translated(self, order: do.Instruction) -> do.Instruction:
        """Adapts an instruction of the state machine to sparse gossip, before it is carried out.

        An acknowledgment gets a note on whether we kept a copy of the sender's weights. A `Mix`
        gets full weights in place of sparse changes. A `HangUp` drops the copies for that peer.
        """
        exchange, receipt = self._receipt
        match order:
            case do.Reply(message=VectorAck(accepted=True) as ack) if ack.exchange == exchange:
                return replace(order, message=replace(ack, reason=receipt))
            case do.HangUp():
                self.see(ev.LinkDown(peer=order.peer))
            case do.Mix():
                whole = self.whole(order)
                for arrival in filter(self._is_encoded, order.arrivals):
                    del self._waiting[arrival.peer, arrival.nets]
                return whole
        return order

    def see(self, event: ev.Event) -> None:
        """Updates the weight copies shared with a peer when it answers or disconnects."""
        for copies in self._copies.values():
            match event:
                case ev.Answered(message=VectorAck(accepted=True, reason=receipt)):
                    copies.answered(event.peer, receipt[1:], is_kept=receipt[:1] == "+")
                case ev.Answered(message=VectorAck(reason=reason)) if reason == NO_COPY:
                    copies.begin_anew(event.peer)
                case ev.LinkDown():
                    copies.forget(event.peer)

    def whole(self, mix: do.Mix) -> do.Mix:
        """Returns the instruction `mix` with its sparse messages expanded to full weights."""

        def vector(arrival: Arrival) -> Arrival:
            message = self._waiting[arrival.peer, arrival.nets]
            if arrival.exchange in mix.bases:  # it is compared with networks as old as itself
                return replace(arrival, data=words(torch.cat([*message.vectors])))
            return replace(arrival, data=words(torch.cat(message.nearest(self._own(arrival.nets)))))

        arrivals = (vector(one) if self._is_encoded(one) else one for one in mix.arrivals)
        return replace(mix, arrivals=tuple(arrivals))

    def _is_encoded(self, arrival: Arrival) -> bool:
        return arrival.purpose == "mix" and len(arrival.data) != self._bare_bytes[arrival.nets]

    def _own(self, nets: Nets) -> list[Tensor]:
        return [torch.from_numpy(np.frombuffer(self.snapshot[net], "<f4").copy()) for net in nets]
