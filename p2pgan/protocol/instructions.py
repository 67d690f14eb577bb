"""The outputs of a machine. The shell carries them out in order, and reports work as events.

Tapes store an instruction by its class name and the order of its fields.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

import msgspec
from msgspec.structs import asdict, replace

from p2pgan.protocol.events import Value
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Message, Nets, Purpose
from p2pgan.record.schema import KINDS, Body, kind_of


class Instruction(Value, frozen=True):
    """Base class of the actions that a node's state machine asks its I/O layer to perform."""


class Send(Instruction, frozen=True, kw_only=True):
    """Send a message on this node's outgoing connection to `peer`, after those already queued."""

    peer: str
    message: Message


class Reply(Instruction, frozen=True, kw_only=True):
    """Send a message back on the incoming connection `route`. Do nothing if it has closed."""

    route: bytes
    message: Message


class SendVector(Instruction, frozen=True, kw_only=True):
    """Send weights or other bulk data to `peer`, in chunks. `Chunk` documents the header fields."""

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
    """The bytes to send. If empty, the shell sends the node's current networks, as they are before
    any later `Mix`.
    """
    keep: bool = False
    """Whether the shell keeps the vector until `Forget`."""
    shares: tuple[tuple[str, float], ...] = ()


class Resend(Instruction, frozen=True, kw_only=True):
    """Send the transfer with the id `exchange` again, from the copy kept when it was first sent."""

    exchange: str
    clock: int


class Forget(Instruction, frozen=True, kw_only=True):
    """Free the kept copy of the sent transfer `exchange`, once earlier instructions
    have used it."""

    exchange: str


class Train(Instruction, frozen=True, kw_only=True):
    """Train the networks for `iterations` iterations, then report `TrainingDone`."""

    iterations: int


class TrainRound(Train, frozen=True, kw_only=True):
    """Begin a round of `iterations` iterations, whatever the usual length is, and train it."""


class StopTraining(Instruction, frozen=True, kw_only=True):
    """End the running `Train` early. Its `TrainingDone` reports the iterations completed."""


class Scene(Value, frozen=True, kw_only=True):
    """What a user's draw or mixer is told beside the networks."""

    round: int
    ready: tuple[str, ...]
    """Neighbors that can be reached."""
    overlay: Mapping[str, tuple[str, ...]] | None
    """The neighbors of every node; `None`: unchanged."""


class Draw(Instruction, frozen=True, kw_only=True):
    """Call a user's `draw` and `send` for each of these groups of networks, then report `Drawn`."""

    bundles: tuple[Nets, ...]
    scene: Scene


class Mix(Instruction, frozen=True, kw_only=True):
    """Merge weights received from peers into this node's networks, then report `MixingDone`.

    By default the result is a weighted mean. In pairwise averaging, `bases` names the weights that
    this node sent to the same peer, and the update is `x <- x + share * (received - sent)`. The
    share is the one that the arrival would have in a mean with this node's networks alone.
    """

    PAYLOAD = "kept"

    arrivals: tuple[Arrival, ...]
    """An arrival without data is a refused vector of ours; its bytes are in `kept`."""
    own: float = 1.0
    """Weight of our own networks."""
    weights: tuple[float, ...] = ()
    """The weight of each arrival, on the same scale as `own`; empty means 1 each."""
    bases: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Maps an arrival's exchange id to the id of the sent vector that serves as its base."""
    kept: Mapping[str, bytes] = msgspec.field(default_factory=dict)
    """The `needed` vectors by exchange id, filled in by the shell."""
    scene: Scene | None = None
    """If set, the user's mixer merges. Its shares are NaN unless it computes a weighted mean."""

    @property
    def came(self) -> tuple[Arrival, ...]:
        """The entries of `arrivals` that peers sent, without this node's own that
        a peer refused."""
        return tuple(arrival for arrival in self.arrivals if arrival.data)

    @property
    def needed(self) -> frozenset[str]:
        """The ids of the transfers sent by this node whose saved copies are needed
        for this merge."""
        returned = {arrival.exchange for arrival in self.arrivals if not arrival.data}
        return frozenset(returned.union(self.bases.values()))

    def with_kept(self, kept: Mapping[str, bytes]) -> Mix:
        """Returns a copy of this instruction that includes the previously sent weights it needs.

        `kept` maps transfer ids to the bytes that this node sent.
        """
        return replace(self, kept={exchange: kept[exchange] for exchange in self.needed})


class GuardedMix(Mix, frozen=True, kw_only=True):
    """Merge as `Mix` does, but only as far as the guard allows, then report `MixingDone`.

    An arrival of weight 0 is only judged.
    """

    apart: tuple[float, ...]
    """For each arrival, the rounds of training that explain its distance from the node."""
    turn: int = 1
    """The rounds in which the node meets each of its neighbors once."""


class Judge(Instruction, frozen=True, kw_only=True):
    """Score a received generator on this node's own data, then report `JudgingDone`."""

    arrival: Arrival


class GuardedJudge(Judge, frozen=True, kw_only=True):
    """Report in `JudgingDone` whether a last mean is out of line (a score of 1) or not (0)."""

    apart: float
    """As in `GuardedMix`."""


class Adopt(Instruction, frozen=True, kw_only=True):
    """Replace the node's networks with received ones, then report `AdoptingDone`.

    An arrival without data stands for the node's own networks, rounded as its peers get them.
    """

    arrival: Arrival


class Describe(Instruction, frozen=True, kw_only=True):
    """Sum the feature statistics of the node's test images, then report `Described`."""


class Pack(Instruction, frozen=True, kw_only=True):
    """Serialize the data that a worker will send, then report `Packed`.

    In FL-GAN this is the worker's model update. In MD-GAN it is the discriminator, with its Adam
    moments if the run is configured to send them.
    """


class Average(Instruction, frozen=True, kw_only=True):
    """Average the workers' updates into the next model, then report `AveragingDone` (FL-GAN)."""

    updates: tuple[Arrival, ...]
    late_rounds: tuple[int, ...] = ()
    """The rounds whose models must be kept, since updates of them come late."""


class Mask(Instruction, frozen=True, kw_only=True):
    """Answer the coordinator's secure-aggregation request, then report `Packed` (FL-GAN)."""

    relayed: Arrival


class Relay(Instruction, frozen=True, kw_only=True):
    """Build each worker's next secure-aggregation request from the workers' latest `answers`.

    FL-GAN's coordinator does this, then reports `Relayed` or `SumFailed`.
    """

    answers: tuple[Arrival, ...]


class Unmask(Instruction, frozen=True, kw_only=True):
    """Remove the secure-aggregation masks from the sum of the updates, and build the next model.

    FL-GAN's coordinator does this, then reports `AveragingDone` or `SumFailed`.
    """

    updates: tuple[Arrival, ...]
    shares: tuple[Arrival, ...]
    """The key shares that unmask the sum of `updates`."""


class Generate(Instruction, frozen=True, kw_only=True):
    """Generate image batches for the discriminators numbered `slots`, then report `Generated`.

    MD-GAN's coordinator keeps the batches until it has applied the gradients returned for them, or
    has generated new batches for the same discriminators.
    """

    iteration: int
    slots: tuple[int, ...]
    workers: tuple[str, ...] = ()
    """The worker that holds each of them."""


class Feedback(Value, frozen=True, kw_only=True):
    """One discriminator's gradients for a generated batch."""

    PAYLOAD = "data"

    slot: int
    data: bytes
    """The gradients as received: `B C H W` float32, or the largest values and their positions."""


class Learn(Instruction, frozen=True, kw_only=True):
    """Update the generator with the discriminators' gradients, then
    report `LearningDone` (MD-GAN)."""

    iteration: int
    """The iteration in which the batches were generated."""
    feedback: tuple[Feedback, ...]
    """At least one feedback, ordered by slot. The gradient is their mean."""


class MakeDiscriminator(Instruction, frozen=True, kw_only=True):
    """Create discriminator number `slot` anew, then report `DiscriminatorReady` (MD-GAN)."""

    slot: int


class TakeDiscriminator(Instruction, frozen=True, kw_only=True):
    """Load a received discriminator, then report `DiscriminatorReady` (MD-GAN)."""

    arrival: Arrival


class Criticise(Instruction, frozen=True, kw_only=True):
    """Train the discriminator on received generated images, and compute gradients for the
    generator.

    MD-GAN's worker does this, then reports `CriticismDone`.
    """

    arrival: Arrival


class Total(Value, frozen=True, kw_only=True):
    """The combined test-image statistics of several nodes."""

    PAYLOAD = "data"

    nodes: tuple[str, ...]
    data: bytes
    """The sums, in the format of `p2pgan.gan.scoring.sums`."""


class Score(Instruction, frozen=True, kw_only=True):
    """Score the generator, then report `ScoringDone`."""

    totals: tuple[Total, ...] = ()
    """Shared statistics of disjoint sets of nodes; empty if none are known."""
    is_result: bool = False
    """Whether the run ends with this generator, after any last step."""


class FinalScore(Score, frozen=True, kw_only=True):
    """Score the generator of a node whose training is over, although it has iterations left."""


class Save(Instruction, frozen=True, kw_only=True):
    """Save the networks, then report `SavingDone`."""

    state: bytes = b""
    """The machine's state; empty if the role does not resume."""
    checks: bool = False
    """Whether the generator is then checked against the site's images."""


class SetTimer(Instruction, frozen=True, kw_only=True):
    """Report `TimerFired(name)` at time `at_s`, on the same clock as `now`."""

    name: str
    at_s: float


class CancelTimer(Instruction, frozen=True, kw_only=True):
    """Cancel the timer called `name`, if it is still set."""

    name: str


class Dial(Instruction, frozen=True, kw_only=True):
    """Connect to `peer` at `address`. An earlier connection to it is dropped with its unsent
    messages."""

    peer: str
    address: str


class HangUp(Instruction, frozen=True, kw_only=True):
    """Close the outgoing connection to `peer` once its queued messages are sent.

    No `LinkDown` event is reported for it.
    """

    peer: str


class Record(Instruction, frozen=True, kw_only=True, dict=True):
    """Write a line to the node's log, before any later instruction takes effect.

    Create one with `Record.of`, and read its content from `body`. `kind` and `fields` hold the same
    content in the untyped form that replay recordings store.
    """

    kind: str
    fields: Mapping[str, Any]
    clock: int

    @classmethod
    def of(cls, body: Body, clock: int) -> Self:
        """Returns the instruction to log `body`, a struct of `record.schema`, at Lamport time
        `clock`."""
        fields = {name: value for name, value in asdict(body).items() if value is not None}
        record = cls(kind=kind_of(type(body)), fields=fields, clock=clock)
        vars(record)["body"] = body  # fills the cache
        return record

    @cached_property
    def body(self) -> Body:
        """The content of the log line, as the matching struct of `record.schema`."""
        return msgspec.convert(self.fields, KINDS[self.kind])


class Close(Instruction, frozen=True, kw_only=True):
    """Close the sockets and end the node."""

    reason: str
    failure: str = ""
    """The error message for the user; empty if the node did not fail."""
    hint: str = ""
