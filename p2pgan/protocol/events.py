"""The inputs of a machine: messages, timers, finished work and the operator's requests.

Tapes store an event by its class name and the order of its fields. Rename none, and add fields only
at the end, with a default.
"""

from typing import ClassVar, Final

import msgspec

from p2pgan.config.scorers import Uncertainty
from p2pgan.protocol.messages import Message
from p2pgan.record.schema import SiteChecked


class Value(msgspec.Struct, frozen=True):
    """Base class of the immutable data passed between a node's state machine and its I/O layer."""

    PAYLOAD: ClassVar[str] = ""
    """The field that holds networks or images. `repr` omits it; replay tapes store its size."""

    def __repr__(self) -> str:
        names = (name for name in self.__struct_fields__ if name != self.PAYLOAD)
        return f"{type(self).__name__}({', '.join(f'{n}={getattr(self, n)!r}' for n in names)})"


class Event(Value, frozen=True):
    """Base class of the inputs to a node's state machine, such as a message or an expired timer."""


class FromNetwork(Event, frozen=True):
    """Base of all events that come from a network connection."""


class WorkDone(Event, frozen=True):
    """Base class of the events that report the result of a job, such as training or saving."""


class Started(Event, frozen=True, kw_only=True):
    """The node has started: its sockets are bound and its neural networks are built."""

    pid: int | None = None
    address: str | None = None
    control: str | None = None


class LinkUp(FromNetwork, frozen=True, kw_only=True):
    """This node's outgoing connection to `peer` has opened. The handshake has not happened yet."""

    peer: str


class LinkDown(FromNetwork, frozen=True, kw_only=True):
    """This node's outgoing connection to `peer` broke, and the messages queued on it are lost."""

    peer: str


class LeftToo(FromNetwork, frozen=True, kw_only=True):
    """These peers are leaving too, and have never used their connections with this node.

    A simulation gives this one event in place of their farewells and answers.
    """

    peers: tuple[str, ...]


class Received(FromNetwork, frozen=True, kw_only=True):
    """A message arrived on a connection that a peer opened. `route` is that connection's id."""

    PAYLOAD = "payload"

    route: bytes
    message: Message
    payload: bytes | memoryview = b""
    finite: bool = True
    """Whether the payload, read as float32, has neither NaN nor infinity."""
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class Answered(FromNetwork, frozen=True, kw_only=True):
    """A reply arrived on the connection that this node opened to `peer`.

    It is never reported after the `LinkDown` event of that connection.
    """

    peer: str
    message: Message


class Malformed(FromNetwork, frozen=True, kw_only=True):
    """Bytes arrived that are not a valid message.

    `route` is set if they came on an incoming connection, and `peer` if on an outgoing one.
    """

    route: bytes | None = None
    peer: str | None = None
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class Flooded(FromNetwork, frozen=True, kw_only=True):
    """A connection was closed because the other side sent too much data.

    `route` is set if it was an incoming connection, and `peer` if it was an outgoing one.
    """

    peer: str | None = None
    route: bytes | None = None
    caller: str | None = None
    """The node that owns the connection's key; `None` in a run without keys."""


class VectorReplaced(Event, frozen=True, kw_only=True):
    """Weights queued for `peer` were replaced by newer ones before they were sent.

    `exchange` is the id of the transfer that was dropped.
    """

    peer: str
    exchange: str


class TimerFired(Event, frozen=True, kw_only=True):
    """A timer that was set with `SetTimer` has expired."""

    name: str


class TrainingDone(WorkDone, frozen=True, kw_only=True):
    """The training that a `Train` instruction started has finished, or was stopped early."""

    iterations: int
    """The number of iterations completed."""
    loss_g: float | None = None
    loss_d: float | None = None
    train_s: float | None = None
    is_news: bool = True
    """Whether the weights have changed enough to be worth sending again."""


class Drawn(WorkDone, frozen=True, kw_only=True):
    """A user's code has chosen this round's receivers or messages, as `Draw` asked."""

    PAYLOAD = "payloads"

    receivers: tuple[tuple[str, ...], ...]
    """The peers for each bundle of networks; no entry at all without a user's draw."""
    payloads: tuple[bytes, ...] = ()
    """The message for each group; empty bytes stand for the networks."""


class MixingDone(WorkDone, frozen=True, kw_only=True):
    """Received weights have been merged into this node's networks, as a `Mix` instruction asked."""

    weights: tuple[tuple[str, float], ...]
    """The weight of each received vector in the average, by exchange id."""
    out_of_line: tuple[str, ...] = ()
    """The exchange ids of those that the guard has dropped."""


class JudgingDone(WorkDone, frozen=True, kw_only=True):
    """Another node's generator has been scored on this node's data, as `Judge` asked."""

    score: float
    """Lower is better; infinity for diverged networks."""


class AdoptingDone(WorkDone, frozen=True, kw_only=True):
    """This node's networks have been replaced with received ones, as `Adopt` asked."""


class Described(WorkDone, frozen=True, kw_only=True):
    """The feature statistics of this node's test images have been computed, as `Describe` asked."""

    PAYLOAD = "sums"

    sums: bytes
    """Sums over the features of our test images."""


class Packed(WorkDone, frozen=True, kw_only=True):
    """A worker has serialized the data that it will send, as `Pack` or `Mask` asked."""

    PAYLOAD = "data"

    data: bytes
    number: int = 0
    """A count that depends on what was packed: a discriminator's Adam steps, an update's training
    images (0 if it is unusable), or a masked update's clipped values.
    """
    objection: str = ""
    """The reason why the worker refuses further secure-aggregation requests in this round."""


class AveragingDone(WorkDone, frozen=True, kw_only=True):
    """The coordinator has averaged the workers' updates into the next model."""

    weights: tuple[tuple[str, float], ...]
    """Share of each update in the mean, by exchange id."""
    steps: tuple[tuple[str, float], ...] = ()
    """How far each update has moved from the model, by exchange id, if the run measures that."""


class Relayed(WorkDone, frozen=True, kw_only=True):
    """The coordinator has prepared each worker's next secure-aggregation request,
    as `Relay` asked."""

    PAYLOAD = "parcels"

    parcels: tuple[tuple[str, bytes], ...]
    """The payload for each worker, in the run's order."""


class SumFailed(WorkDone, frozen=True, kw_only=True):
    """Secure aggregation failed in this round, so the sum of the workers' updates
    is not available."""

    reason: str


class Generated(WorkDone, frozen=True, kw_only=True):
    """MD-GAN's coordinator has generated the image batches for the discriminators."""

    PAYLOAD = "payloads"

    payloads: tuple[bytes, ...]
    """One payload for each slot of the instruction, in the same order. A payload holds the batch to
    train on and the batch to give feedback on. Each batch is `B C H W` float32, plus `B` labels if
    the GAN is conditional.
    """


class LearningDone(WorkDone, frozen=True, kw_only=True):
    """MD-GAN's coordinator has updated the generator from the discriminators' gradients."""

    refused: tuple[int, ...] = ()
    """Slots whose feedback had positions out of range, and was skipped."""


class DiscriminatorReady(WorkDone, frozen=True, kw_only=True):
    """An MD-GAN worker has created a new discriminator, or loaded a received one."""


class CriticismDone(WorkDone, frozen=True, kw_only=True):
    """An MD-GAN worker has trained its discriminator and computed gradients for the generator."""

    PAYLOAD = "data"

    data: bytes
    """The encoded feedback."""
    loss_g: float
    """The generator's loss on the judged batch."""
    loss_d: float
    """The discriminator's loss, averaged over its `L` steps."""
    train_s: float


class ScoringDone(WorkDone, frozen=True, kw_only=True):
    """This node's generator has been scored, as a `Score` instruction asked."""

    samples: int
    fid: float | None = None
    ms: float | None = None
    epsilon: float | None = None
    fid_all: float | None = None
    nodes_all: int | None = None
    images_all: int | None = None
    metrics: dict[str, float | None] | None = None
    """Additional metrics by name, as in `record.schema.Scores`."""
    uncertainty: Uncertainty | None = None
    initial_fid: float | None = None


class SavingDone(WorkDone, frozen=True, kw_only=True):
    """A checkpoint has been written, as a `Save` instruction asked."""

    path: str
    """The path of the checkpoint; empty if there was nothing to save."""
    fingerprint: str = ""
    """The fingerprint of the saved generator, once the training is over."""
    verdicts: tuple[SiteChecked, ...] = ()
    """What the site tells the others about that generator, its own verdict first."""


class SavingFailed(WorkDone, frozen=True, kw_only=True):
    """A checkpoint could not be written; `text` says why. The previous checkpoint is intact."""

    text: str


class WorkFailed(Event, frozen=True, kw_only=True):
    """A job raised an exception, and the node cannot continue."""

    text: str


class StopRequested(Event, frozen=True, kw_only=True):
    """The operator asks for a graceful stop."""

    reason: str = "stopped"


class Abort(Event, frozen=True, kw_only=True):
    """The node must stop at once, without saving a checkpoint or waiting for its peers."""

    reason: str = "aborted"


class PauseRequested(Event, frozen=True, kw_only=True):
    """The operator asks to pause training. The node keeps responding to its peers."""


class ResumeRequested(Event, frozen=True, kw_only=True):
    """The operator ends a pause."""


class CheckpointRequested(Event, frozen=True, kw_only=True):
    """The operator asks for a checkpoint."""


class ScoresRequested(Event, frozen=True, kw_only=True):
    """The operator asks for the generator to be scored now."""


class Thawed(Event, frozen=True, kw_only=True):
    """The whole process has stood still for `lost_s` seconds, as after SIGSTOP."""

    lost_s: float


class WorkStalled(Event, frozen=True, kw_only=True):
    """The training thread has stopped responding (`is_stalled`), or has recovered."""

    is_stalled: bool


_HEARD: Final = (Received, Answered)

Kinds = tuple[type[Event], type[Message] | None]
"""The classes of an event and its message: a trace entry without a peer's text or bytes."""


def kinds(event: Event) -> Kinds:
    return type(event), type(event.message) if isinstance(event, _HEARD) else None


def in_short(kinds: Kinds) -> str:
    """Formats the class of an event and of its message for a trace, such as `Received(Chunk)`."""
    event, message = kinds
    return event.__name__ if message is None else f"{event.__name__}({message.__name__})"


def joined(first: TrainingDone, second: TrainingDone) -> TrainingDone:
    """Combines the results of the two parts of a training round that was interrupted.

    Iterations and times are added, and losses are averaged over the iterations.
    """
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
