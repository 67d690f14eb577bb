"""What can happen to a peer machine: time, messages, finished work, a wish to stop.

Everything that happened carries plain data; the machine never asks the world for more.
"""

from typing import Final

from p2pgan.protocol.messages import Message
from p2pgan.protocol.structs import Value


class Event(Value, frozen=True):
    """Base of all events, for type annotations."""


class FromNetwork(Event, frozen=True):
    """Base of what connections bring."""


class WorkDone(Event, frozen=True):
    """Base of what ends a piece of work."""


class Started(Event, frozen=True, kw_only=True):
    """The shell is up: sockets are bound, the networks are built."""

    pid: int | None = None
    address: str | None = None
    control: str | None = None


class LinkUp(FromNetwork, frozen=True, kw_only=True):
    """Our connection to `peer` is there (and says nothing of who answers at its address)."""

    peer: str


class LinkDown(FromNetwork, frozen=True, kw_only=True):
    """Our connection to `peer` broke; whatever was queued for it is lost."""

    peer: str


class Received(FromNetwork, frozen=True, kw_only=True):
    """Somebody who called us said something. `route` stands for their connection, not for who
    they are."""

    PAYLOAD = "payload"

    route: bytes
    message: Message
    payload: bytes | memoryview = b""
    finite: bool = True
    """Whether the payload, read as float32, has neither NaN nor infinity."""
    caller: str | None = None
    """Whose key that connection has; `None`: nodes have no keys."""


class Answered(FromNetwork, frozen=True, kw_only=True):
    """Whoever listens at the address of `peer` said something over the connection we made. Nothing
    comes over a connection after its `LinkDown`."""

    peer: str
    message: Message


class Malformed(FromNetwork, frozen=True, kw_only=True):
    """Bytes came that are no message: from a caller (`route`) or over our own link (`peer`)."""

    route: bytes | None = None
    peer: str | None = None
    caller: str | None = None
    """As in `Received`."""


class Flooded(FromNetwork, frozen=True, kw_only=True):
    """A connection was cut that brought more than can be read: one of ours (`peer`) or a caller's,
    who may have said something (`route`)."""

    peer: str | None = None
    route: bytes | None = None
    caller: str | None = None
    """As in `Received`."""


class VectorReplaced(Event, frozen=True, kw_only=True):
    """A newer vector to `peer` took the place of one that still waited to be sent."""

    peer: str
    exchange: str


class TimerFired(Event, frozen=True, kw_only=True):
    """The timer of that name is over."""

    name: str


class TrainingDone(WorkDone, frozen=True, kw_only=True):
    """`Train` is done, or was cut short by `StopTraining`."""

    iterations: int
    """Iterations really made."""
    loss_g: float | None = None
    loss_d: float | None = None
    train_s: float | None = None
    """Seconds that they took."""
    is_news: bool = True
    """Whether the networks have moved far enough to be sent again."""


class MixingDone(WorkDone, frozen=True, kw_only=True):
    """`Mix` is done."""

    weights: tuple[tuple[str, float], ...]
    """Share of each arrival in the mixture, by exchange id."""


class JudgingDone(WorkDone, frozen=True, kw_only=True):
    """`Judge` is done."""

    score: float
    """Less is better; infinity for networks that have diverged."""


class AdoptingDone(WorkDone, frozen=True, kw_only=True):
    """`Adopt` is done."""


class Described(WorkDone, frozen=True, kw_only=True):
    """`Describe` is done."""

    PAYLOAD = "sums"

    sums: bytes
    """Of the features of our test images."""


class Packed(WorkDone, frozen=True, kw_only=True):
    """`Pack` is done."""

    PAYLOAD = "data"

    data: bytes
    number: int = 0
    """Adam's steps so far of a discriminator; images that an update rests on, 0 if it is not to be
    used; values that were clipped where an update was masked."""
    objection: str = ""
    """Why a worker says nothing more about masks in this round."""


class AveragingDone(WorkDone, frozen=True, kw_only=True):
    """`Average` is done."""

    weights: tuple[tuple[str, float], ...]
    """Share of each update in the mean, by exchange id."""


class Relayed(WorkDone, frozen=True, kw_only=True):
    """`Relay` is done."""

    PAYLOAD = "parcels"

    parcels: tuple[tuple[str, bytes], ...]
    """Workers, in the run's order, and what each has to be sent."""


class SumFailed(WorkDone, frozen=True, kw_only=True):
    """`Relay` or `Unmask` is done, and no sum will come of the round."""

    reason: str


class Generated(WorkDone, frozen=True, kw_only=True):
    """`Generate` is done."""

    PAYLOAD = "payloads"

    payloads: tuple[bytes, ...]
    """What each slot of the instruction is to be sent, in its order: the batch to learn from and
    the batch to judge, each `B C H W` float32 and, if conditional, `B` labels."""


class LearningDone(WorkDone, frozen=True, kw_only=True):
    """`Learn` is done."""

    refused: tuple[int, ...] = ()
    """Slots whose feedback made no sense (positions out of range), and was left out."""


class DiscriminatorReady(WorkDone, frozen=True, kw_only=True):
    """`MakeDiscriminator` or `TakeDiscriminator` is done."""


class CriticismDone(WorkDone, frozen=True, kw_only=True):
    """`Criticise` is done."""

    PAYLOAD = "data"

    data: bytes
    """The feedback, as it is to be sent."""
    loss_g: float
    """Of the batch that was judged."""
    loss_d: float
    """Mean over the `L` steps."""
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
    """As `statistics.ScoreStatistics`."""


class SavingDone(WorkDone, frozen=True, kw_only=True):
    """`Save` is done."""

    path: str
    """Empty: there was nothing to save."""


class SavingFailed(WorkDone, frozen=True, kw_only=True):
    """`Save` could not write: the disk is full, say. What was saved before is still there."""

    text: str


class WorkFailed(Event, frozen=True, kw_only=True):
    """Some work raised; there is no way to go on."""

    text: str


class StopRequested(Event, frozen=True, kw_only=True):
    """Somebody wants this node to stop in good order."""

    reason: str = "stopped"


class Abort(Event, frozen=True, kw_only=True):
    """Stop now: save nothing, wait for nobody."""

    reason: str = "aborted"


class PauseRequested(Event, frozen=True, kw_only=True):
    """Somebody wants this node to train no more for now, and to go on answering."""


class ResumeRequested(Event, frozen=True, kw_only=True):
    """Somebody wants this node to go on training."""


class CheckpointRequested(Event, frozen=True, kw_only=True):
    """Somebody wants this node to save soon, and to go on."""


class ScoresRequested(Event, frozen=True, kw_only=True):
    """Somebody wants this node to score its generator soon, and to go on."""


class WorkStalled(Event, frozen=True, kw_only=True):
    """Whoever does the work shows no sign of life, or shows one again."""

    is_stalled: bool


_HEARD: Final = (Received, Answered)

Kinds = tuple[type[Event], type[Message] | None]
"""What an event is, and the message that it brings: all that is told of it later, without a peer's
text or a vector's bytes."""


def kinds(event: Event) -> Kinds:
    """What an event is."""
    return type(event), type(event.message) if isinstance(event, _HEARD) else None


def in_short(kinds: Kinds) -> str:
    """The same in a few words."""
    event, message = kinds
    return event.__name__ if message is None else f"{event.__name__}({message.__name__})"


def joined(first: TrainingDone, second: TrainingDone) -> TrainingDone:
    """Two parts of a round as one: mean losses over both, and the time of both."""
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
