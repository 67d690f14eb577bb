"""What a peer machine asks of its shell; finished work comes back as an event.

Instructions are carried out in the order given.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

import msgspec
from msgspec.structs import asdict, replace

from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Message, Nets, Purpose
from p2pgan.protocol.structs import Value
from p2pgan.record.schema import KINDS, Body, kind_of


class Instruction(Value, frozen=True):
    """Base of all instructions, for type annotations."""


class Send(Instruction, frozen=True, kw_only=True):
    """Send over our own connection to `peer`, behind everything already queued there."""

    peer: str
    message: Message


class Reply(Instruction, frozen=True, kw_only=True):
    """Answer the caller behind `route`; it may be gone, which is no fault."""

    route: bytes
    message: Message


class SendVector(Instruction, frozen=True, kw_only=True):
    """Send our own networks to `peer` in chunks, as they are now (before any later `Mix`), or those
    that somebody else has trained."""

    PAYLOAD = "data"

    peer: str
    exchange: str
    nets: Nets
    round: int
    clock: int
    purpose: Purpose = "mix"
    origin: str = ""
    """Who has trained them; empty where they are to be mixed."""
    slot: int = 0
    number: int = 0
    weight: float = 0.0
    answers: str = ""
    trail: tuple[int, ...] = ()
    """As in `Chunk`."""
    data: bytes = b""
    """The bytes to send; empty: our own networks."""
    keep: bool = False
    """Whether the vector is needed again, until `Forget`."""


class Resend(Instruction, frozen=True, kw_only=True):
    """Send a vector that was kept once more, as it was; it may have come, or not."""

    exchange: str
    clock: int


class Forget(Instruction, frozen=True, kw_only=True):
    """A vector that was kept is needed no more, but by instructions before this one."""

    exchange: str


class Train(Instruction, frozen=True, kw_only=True):
    """Train for so many iterations, then tell `TrainingDone`."""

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
    """One without data is a vector of ours that came back: it is among those that are kept."""
    own: float = 1.0
    """Weight of our own networks."""
    weights: tuple[float, ...] = ()
    """Of the arrivals, in their order, on the same scale as our own; empty: 1 each."""
    bases: Mapping[str, str] = msgspec.field(default_factory=dict)
    """By exchange id of an arrival: id of the vector of ours that is its base."""
    kept: Mapping[str, bytes] = msgspec.field(default_factory=dict)
    """By exchange id, the vectors of ours that are needed. The shell puts them in."""

    @property
    def came(self) -> tuple[Arrival, ...]:
        """Arrivals from others."""
        return tuple(arrival for arrival in self.arrivals if arrival.data)

    @property
    def needed(self) -> frozenset[str]:
        """Exchange ids of the vectors of ours that it takes."""
        returned = {arrival.exchange for arrival in self.arrivals if not arrival.data}
        return frozenset(returned.union(self.bases.values()))

    def with_kept(self, kept: Mapping[str, bytes]) -> "Mix":
        """The same with what it needs out of all that is kept."""
        return replace(self, kept={exchange: kept[exchange] for exchange in self.needed})


class OwnMix(Mix, frozen=True, kw_only=True):
    """The same by a user's mixer. A weight in `MixingDone` is NaN where it made no mean."""

    round: int
    ready: tuple[str, ...]
    """Neighbors that can be reached."""
    overlay: Mapping[str, tuple[str, ...]] | None
    """The neighbors of every node; `None`: as last told, or as the run began."""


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
    """FL-GAN's coordinator with masks: make what each worker has to know of these answers, then
    tell `Relayed`, or `SumFailed`."""

    answers: tuple[Arrival, ...]
    """All to the same question."""


class Unmask(Instruction, frozen=True, kw_only=True):
    """FL-GAN's coordinator with masks: make the next model of the sum of the updates, then tell
    `AveragingDone`, or `SumFailed`."""

    updates: tuple[Arrival, ...]
    """Masked."""
    shares: tuple[Arrival, ...]
    """What takes the masks off their sum."""


class Generate(Instruction, frozen=True, kw_only=True):
    """MD-GAN's coordinator: generate batches for these discriminators, then tell `Generated`.

    They are kept until their feedback is learned, or until batches are made for the same slots.
    """

    iteration: int
    slots: tuple[int, ...]


class Feedback(Value, frozen=True, kw_only=True):
    """What one discriminator says of the batch that it was sent to judge."""

    PAYLOAD = "data"

    slot: int
    data: bytes
    """As it came: `B C H W` float32, or the largest values and then their positions."""


class Learn(Instruction, frozen=True, kw_only=True):
    """MD-GAN's coordinator: one step of the generator, then tell `LearningDone`."""

    iteration: int
    """Of the batches that the feedback is about."""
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
    """Of others' images and ours, no node in two of them; empty: they are not known."""


class Save(Instruction, frozen=True, kw_only=True):
    """Save the networks, then tell `SavingDone`."""

    state: bytes = b""
    """What the machine needs to go on from there; empty: nobody goes on."""


class SetTimer(Instruction, frozen=True, kw_only=True):
    """Tell `TimerFired(name)` at `at_s`, on the clock that `now` is read from."""

    name: str
    at_s: float


class CancelTimer(Instruction, frozen=True, kw_only=True):
    """Forget the timer, if it is still set."""

    name: str


class Dial(Instruction, frozen=True, kw_only=True):
    """Connect to a peer, or to where it is now; what waits for it is given up."""

    peer: str
    address: str


class HangUp(Instruction, frozen=True, kw_only=True):
    """Close our connection to a peer, once what waits for it is sent; its end is told to nobody."""

    peer: str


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
        fields = {name: value for name, value in asdict(body).items() if value is not None}
        record = cls(kind=kind_of(type(body)), fields=fields, clock=clock)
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
