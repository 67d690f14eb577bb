"""The inputs of a machine: messages, timers, finished work and the operator's requests.

Tapes store an event by its class name and the order of its fields. Rename none, and add fields only
at the end, with a default.
"""

from typing import Final

from p2pgan.protocol.messages import Message
from p2pgan.protocol.structs import Value


class Event(Value, frozen=True):
    """Base of all events."""


class FromNetwork(Event, frozen=True):
    """Base of all events that come from a network connection."""


class WorkDone(Event, frozen=True):
    """Base of all events that report the result of a work instruction."""


class Started(Event, frozen=True, kw_only=True):
    """The shell is up: sockets are bound, the networks are built."""

    pid: int | None = None
    address: str | None = None
    control: str | None = None


class LinkUp(FromNetwork, frozen=True, kw_only=True):
    """Our connection to `peer` is open; the handshake has yet to confirm the peer."""

    peer: str


class LinkDown(FromNetwork, frozen=True, kw_only=True):
    """Our connection to `peer` broke, and its queue is lost."""

    peer: str


class Received(FromNetwork, frozen=True, kw_only=True):
    """A message came over an incoming connection. `route` names the connection, not the node."""

    PAYLOAD = "payload"

    route: bytes
    message: Message
    payload: bytes | memoryview = b""
    finite: bool = True
    """Whether the payload, read as float32, has neither NaN nor infinity."""
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class Answered(FromNetwork, frozen=True, kw_only=True):
    """A message came back over our connection to `peer`. Never follows its `LinkDown`."""

    peer: str
    message: Message


class Malformed(FromNetwork, frozen=True, kw_only=True):
    """Undecodable bytes came from a caller (`route`) or over our own connection (`peer`)."""

    route: bytes | None = None
    peer: str | None = None
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class Flooded(FromNetwork, frozen=True, kw_only=True):
    """A connection was cut for sending too much: ours (`peer`) or a caller's (`route`)."""

    peer: str | None = None
    route: bytes | None = None
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class VectorReplaced(Event, frozen=True, kw_only=True):
    """A newer vector to `peer` replaced this one in the send queue."""

    peer: str
    exchange: str


class TimerFired(Event, frozen=True, kw_only=True):
    """A timer that was set with `SetTimer` has expired."""

    name: str


class TrainingDone(WorkDone, frozen=True, kw_only=True):
    """`Train` is done, or was cut short by `StopTraining`."""

    iterations: int
    """The number of iterations completed."""
    loss_g: float | None = None
    loss_d: float | None = None
    train_s: float | None = None
    is_news: bool = True
    """Whether the weights have changed enough to be worth sending again."""


class MixingDone(WorkDone, frozen=True, kw_only=True):
    """`Mix` is done."""

    weights: tuple[tuple[str, float], ...]
    """The weight of each received vector in the average, by exchange id."""


class JudgingDone(WorkDone, frozen=True, kw_only=True):
    """`Judge` is done."""

    score: float
    """Lower is better; infinity for diverged networks."""


class AdoptingDone(WorkDone, frozen=True, kw_only=True):
    """`Adopt` is done."""


class Described(WorkDone, frozen=True, kw_only=True):
    """`Describe` is done."""

    PAYLOAD = "sums"

    sums: bytes
    """Sums over the features of our test images."""


class Packed(WorkDone, frozen=True, kw_only=True):
    """`Pack` is done."""

    PAYLOAD = "data"

    data: bytes
    number: int = 0
    """A count that depends on what was packed: a discriminator's Adam steps, an update's training
    images (0 if it is unusable), or a masked update's clipped values.
    """
    objection: str = ""
    """The reason why the worker refuses further secure-aggregation requests in this round."""


class AveragingDone(WorkDone, frozen=True, kw_only=True):
    """`Average` is done."""

    weights: tuple[tuple[str, float], ...]
    """Share of each update in the mean, by exchange id."""


class Relayed(WorkDone, frozen=True, kw_only=True):
    """`Relay` is done."""

    PAYLOAD = "parcels"

    parcels: tuple[tuple[str, bytes], ...]
    """The payload for each worker, in the run's order."""


class SumFailed(WorkDone, frozen=True, kw_only=True):
    """`Relay` or `Unmask` found that the round has no usable sum."""

    reason: str


class Generated(WorkDone, frozen=True, kw_only=True):
    """`Generate` is done."""

    PAYLOAD = "payloads"

    payloads: tuple[bytes, ...]
    """One payload for each slot of the instruction, in the same order. A payload holds the batch to
    train on and the batch to give feedback on. Each batch is `B C H W` float32, plus `B` labels if
    the GAN is conditional.
    """


class LearningDone(WorkDone, frozen=True, kw_only=True):
    """`Learn` is done."""

    refused: tuple[int, ...] = ()
    """Slots whose feedback had positions out of range, and was skipped."""


class DiscriminatorReady(WorkDone, frozen=True, kw_only=True):
    """`MakeDiscriminator` or `TakeDiscriminator` is done."""


class CriticismDone(WorkDone, frozen=True, kw_only=True):
    """`Criticise` is done."""

    PAYLOAD = "data"

    data: bytes
    """The encoded feedback."""
    loss_g: float
    """The generator's loss on the judged batch."""
    loss_d: float
    """The discriminator's loss, averaged over its `L` steps."""
    train_s: float


class ScoringDone(WorkDone, frozen=True, kw_only=True):
    """`Score` is done."""

    samples: int
    fid: float | None = None
    ms: float | None = None
    epsilon: float | None = None
    fid_all: float | None = None
    nodes_all: int | None = None
    images_all: int | None = None
    metrics: dict[str, float | None] | None = None
    """Additional metrics by name, as in `record.schema.Scores`."""


class SavingDone(WorkDone, frozen=True, kw_only=True):
    """`Save` is done."""

    path: str
    """The path of the checkpoint; empty if there was nothing to save."""


class SavingFailed(WorkDone, frozen=True, kw_only=True):
    """`Save` could not write. The previous checkpoint is intact."""

    text: str


class WorkFailed(Event, frozen=True, kw_only=True):
    """A job raised an exception, and the node cannot continue."""

    text: str


class StopRequested(Event, frozen=True, kw_only=True):
    """The operator asks for a graceful stop."""

    reason: str = "stopped"


class Abort(Event, frozen=True, kw_only=True):
    """Stop at once, without saving or waiting."""

    reason: str = "aborted"


class PauseRequested(Event, frozen=True, kw_only=True):
    """The operator pauses training; the node keeps answering."""


class ResumeRequested(Event, frozen=True, kw_only=True):
    """The operator ends a pause."""


class CheckpointRequested(Event, frozen=True, kw_only=True):
    """The operator asks for a checkpoint."""


class ScoresRequested(Event, frozen=True, kw_only=True):
    """The operator asks for scores."""


class WorkStalled(Event, frozen=True, kw_only=True):
    """The training thread has stopped responding, or responds again."""

    is_stalled: bool


_HEARD: Final = (Received, Answered)

Kinds = tuple[type[Event], type[Message] | None]
"""The classes of an event and its message: a trace entry without a peer's text or bytes."""


def kinds(event: Event) -> Kinds:
    return type(event), type(event.message) if isinstance(event, _HEARD) else None


def in_short(kinds: Kinds) -> str:
    """Returns a trace entry as text, such as `Received(Chunk)`."""
    event, message = kinds
    return event.__name__ if message is None else f"{event.__name__}({message.__name__})"


def joined(first: TrainingDone, second: TrainingDone) -> TrainingDone:
    """Merges two parts of an interrupted round: mean losses and total time."""
    iterations = first.iterations + second.iterations
    if not first.iterations or not second.iterations:
        return first if first.iterations else second

    def mean(a: float | None, b: float | None) -> float | None:
        if a is None or b is None:
            return None
        return (first.iterations * a + second.iterations * b) / iterations

    spent = (first.train_s, second.train_s)
    return TrainingDone(
        iterations=iterations,
        loss_g=mean(first.loss_g, second.loss_g),
        loss_d=mean(first.loss_d, second.loss_d),
        train_s=None if None in spent else sum(s for s in spent if s is not None),
        is_news=second.is_news,
    )
