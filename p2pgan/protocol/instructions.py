"""The outputs of a machine. The shell carries them out in order, and reports work as events.

Tapes store an instruction by its class name and the order of its fields.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Final, Self

import msgspec
from msgspec.structs import asdict, replace

from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Message, Nets, Purpose
from p2pgan.protocol.structs import Value
from p2pgan.record.schema import KINDS, Body, kind_of


class Instruction(Value, frozen=True):
    """Base of all instructions."""


class Send(Instruction, frozen=True, kw_only=True):
    """Send over our own connection to `peer`, behind everything already queued there."""

    peer: str
    message: Message


class Reply(Instruction, frozen=True, kw_only=True):
    """Answer the caller behind `route`; it may be gone, which is no fault."""

    route: bytes
    message: Message


class SendVector(Instruction, frozen=True, kw_only=True):
    """Send a vector to `peer` in chunks. Its header fields are those of `Chunk`."""

    PAYLOAD = "data"

    peer: str
    exchange: str
    nets: Nets
    round: int
    clock: int
    purpose: Purpose = "mix"
    origin: str = ""
    slot: int = 0
    number: int = 0
    weight: float = 0.0
    answers: str = ""
    trail: tuple[int, ...] = ()
    data: bytes = b""
    """The bytes to send; empty: our own networks as they are now, before any later `Mix`."""
    keep: bool = False
    """Whether the shell keeps the vector until `Forget`."""


class Resend(Instruction, frozen=True, kw_only=True):
    """Send a kept vector again, unchanged."""

    exchange: str
    clock: int


class Forget(Instruction, frozen=True, kw_only=True):
    """Release a kept vector, once earlier instructions have used it."""

    exchange: str


class Train(Instruction, frozen=True, kw_only=True):
    """Train, then report `TrainingDone`."""

    iterations: int


class StopTraining(Instruction, frozen=True, kw_only=True):
    """Let the running `Train` end early; its `TrainingDone` says how far it came."""


class Mix(Instruction, frozen=True, kw_only=True):
    """Mix the arrivals into our own networks, then tell `MixingDone`.

    Those without a base make a weighted mean with our own. Of one with a base half the difference
    is added: `x <- x + (arrival - base) / 2`.
    """

    PAYLOAD = "kept"

    arrivals: tuple[Arrival, ...]
    """An arrival without data is a refused vector of ours; its bytes are in `kept`."""
    own: float = 1.0
    """Weight of our own networks."""
    weights: tuple[float, ...] = ()
    """One per arrival, on the scale of `own`; empty: 1 each."""
    bases: Mapping[str, str] = msgspec.field(default_factory=dict)
    """By exchange id of an arrival: id of the vector of ours that is its base."""
    kept: Mapping[str, bytes] = msgspec.field(default_factory=dict)
    """The `needed` vectors by exchange id, filled in by the shell."""

    @property
    def came(self) -> tuple[Arrival, ...]:
        """Arrivals from others."""
        return tuple(arrival for arrival in self.arrivals if arrival.data)

    @property
    def needed(self) -> frozenset[str]:
        """Exchange ids of the kept vectors that this mix uses."""
        returned = {arrival.exchange for arrival in self.arrivals if not arrival.data}
        return frozenset(returned.union(self.bases.values()))

    def with_kept(self, kept: Mapping[str, bytes]) -> "Mix":
        """A copy with the `needed` vectors filled in."""
        return replace(self, kept={exchange: kept[exchange] for exchange in self.needed})


class OwnMix(Mix, frozen=True, kw_only=True):
    """A `Mix` by a user's mixer. Weights in `MixingDone` are NaN unless it computes a mean."""

    round: int
    ready: tuple[str, ...]
    """Neighbors that can be reached."""
    overlay: Mapping[str, tuple[str, ...]] | None
    """The neighbors of every node; `None`: unchanged."""


class Judge(Instruction, frozen=True, kw_only=True):
    """Score the generator of an arrival on our own shard, then tell `JudgingDone`."""

    arrival: Arrival


class Adopt(Instruction, frozen=True, kw_only=True):
    """Replace our own networks by an arrival, then tell `AdoptingDone`."""

    arrival: Arrival


class Describe(Instruction, frozen=True, kw_only=True):
    """Add up statistics of our test images, then tell `Described`."""


class Pack(Instruction, frozen=True, kw_only=True):
    """Copy what is to be sent, then tell `Packed`: a worker's update of FL-GAN, or in MD-GAN its
    discriminator with its moments, if they travel."""


class Average(Instruction, frozen=True, kw_only=True):
    """FL-GAN's coordinator: make the next model of the updates, then tell `AveragingDone`."""

    updates: tuple[Arrival, ...]


class Mask(Instruction, frozen=True, kw_only=True):
    """FL-GAN's worker with masks: answer what the coordinator has relayed, then tell `Packed`."""

    relayed: Arrival


class Relay(Instruction, frozen=True, kw_only=True):
    """FL-GAN's coordinator with masks: turn the answers to one question into a payload for each
    worker, then tell `Relayed` or `SumFailed`."""

    answers: tuple[Arrival, ...]


class Unmask(Instruction, frozen=True, kw_only=True):
    """FL-GAN's coordinator with masks: make the next model of the sum of the updates, then tell
    `AveragingDone`, or `SumFailed`."""

    updates: tuple[Arrival, ...]
    shares: tuple[Arrival, ...]
    """The key shares that unmask the sum of `updates`."""


class Generate(Instruction, frozen=True, kw_only=True):
    """MD-GAN's coordinator: generate batches for these discriminators, then tell `Generated`.

    They are kept until their feedback is learned, or until batches are made for the same slots.
    """

    iteration: int
    slots: tuple[int, ...]


class Feedback(Value, frozen=True, kw_only=True):
    """One discriminator's gradients for a generated batch."""

    PAYLOAD = "data"

    slot: int
    data: bytes
    """As it came: `B C H W` float32, or the largest values and then their positions."""


class Learn(Instruction, frozen=True, kw_only=True):
    """MD-GAN's coordinator: one step of the generator, then tell `LearningDone`."""

    iteration: int
    """The iteration in which the batches were generated."""
    feedback: tuple[Feedback, ...]
    """In order of slots, at least one; the gradient is their mean."""


class MakeDiscriminator(Instruction, frozen=True, kw_only=True):
    """MD-GAN's worker: begin with that discriminator's initial weights, then tell
    `DiscriminatorReady`."""

    slot: int


class TakeDiscriminator(Instruction, frozen=True, kw_only=True):
    """MD-GAN's worker: go on with a discriminator that came, then tell `DiscriminatorReady`."""

    arrival: Arrival


class Criticise(Instruction, frozen=True, kw_only=True):
    """MD-GAN's worker: `L` steps of the discriminator and the feedback on the batches that came,
    then tell `CriticismDone`."""

    arrival: Arrival


class Total(Value, frozen=True, kw_only=True):
    """Statistics of the test images of some nodes together."""

    PAYLOAD = "data"

    nodes: tuple[str, ...]
    data: bytes
    """As `p2pgan.gan.scoring.sums` writes them."""


class Score(Instruction, frozen=True, kw_only=True):
    """Score the generator, then tell `ScoringDone`."""

    totals: tuple[Total, ...] = ()
    """Shared statistics of disjoint sets of nodes; empty if none are known."""


class Save(Instruction, frozen=True, kw_only=True):
    """Save the networks, then tell `SavingDone`."""

    state: bytes = b""
    """The machine's state; empty if the role does not resume."""


class SetTimer(Instruction, frozen=True, kw_only=True):
    """Tell `TimerFired(name)` at `at_s`, on the clock that `now` is read from."""

    name: str
    at_s: float


class CancelTimer(Instruction, frozen=True, kw_only=True):
    """Forget the timer, if it is still set."""

    name: str


class Dial(Instruction, frozen=True, kw_only=True):
    """Connect to a peer, replacing any earlier connection and its queue."""

    peer: str
    address: str


class HangUp(Instruction, frozen=True, kw_only=True):
    """Close our connection to a peer once its queue is sent. No `LinkDown` follows."""

    peer: str


_WITH_ALL_FIELDS: Final = frozenset({"node_started", "overlay_changed", "round_finished", "scores"})
"""Kinds whose `fields` include those that are `None`: programs written for 0.1.0 index them."""


class Record(Instruction, frozen=True, kw_only=True, dict=True):
    """Write a line to the log, before any later instruction takes effect.

    Make one with `of` and read its `body`; `kind` and `fields` are the form that a tape stores.
    """

    kind: str
    fields: Mapping[str, Any]
    clock: int

    @classmethod
    def of(cls, body: Body, clock: int) -> Self:
        """The record of a typed body, at a Lamport time."""
        kind, fields = kind_of(type(body)), asdict(body)
        if kind not in _WITH_ALL_FIELDS:
            fields = {name: value for name, value in fields.items() if value is not None}
        record = cls(kind=kind, fields=fields, clock=clock)
        vars(record)["body"] = body  # fills the cache
        return record

    @cached_property
    def body(self) -> Body:
        """The fields, as the struct of their kind in `record.schema`."""
        return msgspec.convert(self.fields, KINDS[self.kind])


class Close(Instruction, frozen=True, kw_only=True):
    """All is done: close the sockets and end."""

    reason: str
    failure: str = ""
    """What went wrong, for people; empty if nothing did."""
    hint: str = ""
