"""Feeds events to a node's state machine and carries out its instructions in order.

Daemons and virtual-time simulations share this code. Each is a "shell" that supplies its own wire,
worker and timers.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol

from msgspec.structs import replace

from p2pgan.errors import P2PGanError
from p2pgan.node.jobs import Job, JobDone
from p2pgan.node.vectors import Differences
from p2pgan.node.wire import Tallies
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Chunk, Credit, Message, Nets, VectorAck
from p2pgan.record.problems import warnings_of
from p2pgan.record.schema import Body, Evaluated, PeerRefused, Traffic
from p2pgan.types import Net

REDIAL: Final = "redial"
"""Name of the host's own retry timer, which the state machine never sees."""

REDIAL_S: Final = 5.0
"""Pause before a failed dial is retried."""

LEAVING: Final = (do.Send, do.Reply, do.SendVector, do.Resend, do.Close)
"""Instructions whose effects are visible to other nodes."""

Recorder = Callable[[do.Record], None]
"""A callback that receives the state machine's log records."""


class Wire(Protocol):
    """The interface for sending a node's messages, over real sockets or a simulated network."""

    @property
    def tallies(self) -> Tallies: ...

    def send(self, peer: str, message: Message) -> None:
        """Queues a message on our link to a peer. Membership messages jump the queue."""

    def send_vector(self, order: do.SendVector, data: bytes, chunk_bytes: int) -> str | None:
        """Queues network weights or another large payload, to be sent in chunks of `chunk_bytes`.

        If it supersedes a queued payload whose sending has not begun, that payload's id is
        returned.
        """

    def reply(self, route: bytes, message: Message) -> None:
        """Replies on the incoming connection `route`, unless that is closed or full."""

    def credit(self, peer: str, answer: Credit | VectorAck) -> None:
        """Records that a peer has received data, which frees space in the send window."""

    def forget(self, peer: str) -> None:
        """Empties the queue of a broken link."""

    def dial(self, peer: str, address: str) -> None:
        """Connects to a peer, replacing an earlier connection."""

    def hang_up(self, peer: str) -> None:
        """Closes our connection to a peer."""


class Worker(Protocol):
    """The interface for running a node's jobs, such as training, in a thread or in a simulation."""

    def give(self, job: Job) -> None:
        """Queues a job, whose result later goes to `Host.take`."""

    def stop_training(self) -> None:
        """Makes the running training job end as early as it can."""


@dataclass(frozen=True, kw_only=True)
class Surroundings:
    """The network, job runner, timers, log and clock that a node's state machine runs on.

    A daemon supplies real ones, and a simulation supplies virtual ones.
    """

    network: Wire
    worker: Worker
    timers: MutableMapping[str, float]
    """Deadlines by name; the shell removes a timer when it fires."""
    record: Recorder
    clock: Callable[[], float]
    """Returns the time in seconds on a monotonic clock."""
    chunk_bytes: int
    settle: Callable[[], None] = lambda: None
    """Flushes the log records.

    It is called before sending anything that depends on them, such as an acknowledgment.
    """


class SentVector(NamedTuple):
    """Encoded weights that were sent and are kept, to be resent or used in a later mixing step."""

    order: do.SendVector
    data: bytes


@dataclass(frozen=True, kw_only=True)
class Ended:
    """The reason why a node ended, with any failure details."""

    reason: str
    failure: str = ""
    hint: str = ""
    error: BaseException | None = None
    """The exception that a job raised, if that caused the failure."""


class Forger(Protocol):
    """The interface of a simulated attacker, which replaces the weights that a node sends."""

    def hear(self, arrivals: Sequence[Arrival]) -> None:
        """Shows the attacker the weights received from other nodes, just before they are mixed."""

    def tell(self, order: do.SendVector, data: bytes) -> bytes:
        """Returns forged bytes to send instead of the honest weights `data`, of equal length."""


class EventHandler(Protocol):
    """A node's protocol state machine, or a wrapper with the same `handle` method."""

    def handle(self, event: ev.Event, now: float) -> list[do.Instruction]: ...


def carry(event: ev.Event, network: Wire) -> None:
    """Does the flow control that an event requires, before the state machine handles the event.

    It confirms a received chunk if the sender asks for that, passes a peer's confirmation to the
    send window, and empties the queue of a broken link.
    """
    if type(event) is ev.Received:
        chunk = event.message
        if type(chunk) is Chunk and chunk.asks:
            credit = Credit(clock=chunk.clock, exchange=chunk.exchange, bytes=chunk.end)
            network.reply(event.route, credit)
    elif type(event) is ev.Answered:
        if isinstance(event.message, (VectorAck, Credit)):
            network.credit(event.peer, event.message)
    elif type(event) is ev.LinkDown:
        # Discard the old link's queue; whatever the state machine sends next is for a new link.
        network.forget(event.peer)


class Host:
    """Feeds events to a node's state machine, and carries out the instructions that it returns.

    The state machine does no I/O itself: the host sends its messages, starts its jobs, sets its
    timers and writes its log.
    """

    def __init__(self, machine: EventHandler, around: Surroundings) -> None:
        self._machine = machine
        self._around = around
        self._seal: Callable[[bytes], bytes] = lambda state: state
        self._attacker: Forger | None = None
        self._encode: Callable[[Net, bytes], bytes] = lambda net, data: data
        self._differences: Differences | None = None
        self._events: deque[ev.Event] = deque()
        self._snapshot: Mapping[Net, bytes] = {}
        self._joined: dict[Nets, bytes] = {}
        """Encoded networks of the snapshot, cached for all receivers."""
        self._images = b""
        """The latest generated images, encoded for sending."""
        self._kept: dict[str, SentVector] = {}
        self._undialled: dict[str, str] = {}
        """Addresses of the peers whose last connection attempt failed."""
        self._refused: set[str] = set()
        """Peers whose connection failure has already been logged."""
        self._beside: tuple[Body, ...] = ()
        """Records to log after the next scores."""
        self._is_single = False
        self._metrics: dict[str, float | None] | None = None
        self._details: dict[str, Mapping[str, Any]] = {}
        """Further fields for the records of merged vectors, by exchange id."""
        self._clock = 0
        """Lamport time of the latest record."""
        self._error: BaseException | None = None
        """The latest job's exception. It need not be fatal: a run survives a failed save."""
        self._has_written = False
        """Whether records may be unflushed."""
        self.ended: Ended | None = None
        """Set once the machine has closed."""

    def provide(
        self,
        snapshot: Mapping[Net, bytes],
        seal: Callable[[bytes], bytes],
        attacker: Forger | None = None,
        write: Callable[[Net, bytes], bytes] = lambda net, data: data,
        differences: Differences | None = None,
    ) -> None:
        """Sets the initial weights, and the functions used for sending and saving.

        Args:
            snapshot: the weights to send until a job produces newer ones, by network.
            seal: adds the state of the random generators to the state machine's saved state.
            attacker: forges outgoing weights, if the node simulates an attacker.
            write: encodes one network's float32 weights for sending.
            differences: the encoder and decoder for sparse gossip, if the run uses it.
        """
        self._snapshot, self._seal, self._attacker, self._encode = snapshot, seal, attacker, write
        self._differences = differences
        self._joined.clear()

    def overhear(self, through: Callable[[EventHandler], EventHandler]) -> None:
        """Replaces the state machine with `through(machine)`, for example to record its events."""
        self._machine = through(self._machine)

    @property
    def snapshot(self) -> Mapping[Net, bytes]:
        """The weights that the node currently sends to others, as float32 bytes by network.

        It is empty for nodes that build each payload in a job, such as a coordinator's workers.
        """
        return self._snapshot

    def complete(self, mix: do.Mix) -> do.Mix:
        """Returns the instruction `mix` with all the data that is needed to run it.

        Sparse messages are expanded to full weights, and any weights that this node sent earlier
        and that `mix` refers to are attached.
        """
        return self._with_kept(mix if self._differences is None else self._differences.whole(mix))

    def _with_kept(self, mix: do.Mix) -> do.Mix:
        return mix.with_kept({exchange: vector.data for exchange, vector in self._kept.items()})

    def take(self, done: JobDone) -> None:
        """Stores any new weights from a finished job, and queues the job's event for `feed`."""
        if done.snapshot:
            self._snapshot = done.snapshot
            self._joined.clear()
            if self._differences is not None:
                self._differences.snapshot = done.snapshot
        self._images = done.images or self._images
        self._error = done.error
        self._beside = done.beside or self._beside
        self._is_single |= done.is_single
        self._metrics = done.metrics or self._metrics
        self._details = dict(done.details) or self._details
        self._events.append(done.event)

    def feed(self, events: Iterable[ev.Event] = ()) -> None:
        """Feeds the events to the state machine, then any events that its instructions cause."""
        self._events.extend(events)
        while self._events and self.ended is None:
            event = self._events.popleft()
            if type(event) is ev.TimerFired and event.name == REDIAL:
                self._redial()
                continue
            carry(event, self._around.network)
            if self._differences is not None:
                self._differences.see(event)
            for instruction in self._machine.handle(event, self._around.clock()):
                if self._has_written and type(instruction) in LEAVING:
                    self._settle()
                if self._differences is not None:
                    instruction = self._differences.translated(instruction)
                self._obey(instruction)
            if type(event) is ev.ScoringDone:  # log them even if no scores were logged
                self._write_beside()
        self._settle()

    def _settle(self) -> None:
        if self._has_written:
            self._has_written = False
            self._around.settle()

    def _obey(self, instruction: do.Instruction) -> None:
        """Carries out one instruction of the state machine.

        Frequent kinds are tested first and by exact type, which is several times faster than
        `match`.
        """
        if type(instruction) is do.Record:
            self._write(instruction)
        elif type(instruction) is do.Reply:
            self._around.network.reply(instruction.route, instruction.message)
        elif type(instruction) is do.SendVector:
            self._obey_about_vectors(instruction)
        elif type(instruction) is do.Train:
            self._around.worker.give(instruction)
        elif type(instruction) is do.Send:
            self._around.network.send(instruction.peer, instruction.message)
        else:
            self._obey_other(instruction)

    def _obey_other(self, instruction: do.Instruction) -> None:
        around = self._around
        match instruction:
            case do.Mix():
                if self._attacker is not None:
                    self._attacker.hear(instruction.came)
                around.worker.give(self._with_kept(instruction))
            case do.Adopt(arrival=own) if not own.data:
                around.worker.give(do.Adopt(arrival=replace(own, data=self._own(own.nets))))
            case do.SetTimer():
                around.timers[instruction.name] = instruction.at_s
            case do.CancelTimer():
                around.timers.pop(instruction.name, None)
            case do.Resend() | do.Forget():
                self._obey_about_vectors(instruction)
            case do.Dial():
                self._dial(instruction.peer, instruction.address)
            case do.HangUp():
                self._undialled.pop(instruction.peer, None)
                # With partial views, this set would grow forever.
                self._refused.discard(instruction.peer)
                around.network.hang_up(instruction.peer)
            case do.Save():
                # Capture the random streams now, since they may advance before the save runs.
                around.worker.give(replace(instruction, state=self._seal(instruction.state)))
            case do.StopTraining():
                around.worker.stop_training()
            case do.Close():
                self.ended = Ended(
                    reason=instruction.reason,
                    failure=instruction.failure,
                    hint=instruction.hint,
                    error=self._error if instruction.failure else None,
                )
            case _ if isinstance(instruction, Job):
                around.worker.give(instruction)
            case _:
                raise AssertionError(f"unhandled instruction: {instruction}")

    def _dial(self, peer: str, address: str) -> None:
        """Connects to a peer, and schedules a retry if that fails.

        A bad address or a local limit is not fatal: the peer counts as absent until a retry
        succeeds.
        """
        self._undialled.pop(peer, None)
        try:
            self._around.network.dial(peer, address)
        except P2PGanError:
            self._undialled[peer] = address
            self._around.timers.setdefault(REDIAL, self._around.clock() + REDIAL_S)
            if peer not in self._refused:
                self._refused.add(peer)
                refusal = PeerRefused(peer=peer, reason="no_connection", by="us")
                self._write(do.Record.of(refusal, 0))

    def _redial(self) -> None:
        for peer, address in list(self._undialled.items()):
            self._dial(peer, address)

    def _write(self, record: do.Record) -> None:
        """Writes a log record, and any further records that belong with it.

        Traffic counts are added after a round's record and before the node's stop record. Records
        of sample images and discriminator results are added after a record of scores.
        """
        self._has_written, self._clock = True, record.clock
        if record.kind == "node_stopped":
            self._write_traffic(record.fields["rounds"], record.clock)
        if record.kind == "scores" and self._is_single:
            self._around.record(do.Record.of(Evaluated(**record.fields), record.clock))
        elif known := self._known_to_the_work(record):
            self._around.record(do.Record.of(replace(record.body, **known), record.clock))
        else:
            self._around.record(record)
        if record.kind == "round_finished":
            self._write_traffic(record.fields["round"], record.clock)
        if record.kind == "scores":
            self._write_beside()

    def _known_to_the_work(self, record: do.Record) -> Mapping[str, Any]:
        """Returns the fields of a record that the state machine cannot know."""
        if record.kind == "round_finished" and self._metrics:
            return {"metrics": self._metrics}
        if record.kind == "node_stopped":
            return {"warnings": warnings_of(record.fields.get("problems", ())) or None}
        if record.kind == "vector_mixed":
            return self._details.pop(record.fields["exchange"], {})
        return {}

    def _write_beside(self) -> None:
        beside, self._beside = self._beside, ()
        for body in beside:
            self.note(body)

    def note(self, body: Body) -> None:
        """Logs a record from outside the state machine, at the machine's latest Lamport time."""
        self._has_written = True
        self._around.record(do.Record.of(body, self._clock))

    def _write_traffic(self, round_: int, clock: int) -> None:
        sent, received = self._around.network.tallies.take()
        if sent or received:
            traffic = Traffic(round=round_, sent=sent, received=received)
            self._around.record(do.Record.of(traffic, clock))

    def _obey_about_vectors(self, instruction: do.SendVector | do.Resend | do.Forget) -> None:
        match instruction:
            case do.SendVector(purpose="result"):  # an encoding would round it once more
                self._send_vector(instruction, self._snapshot["G"])
            case do.SendVector():
                data = instruction.data or self._own(instruction.nets)
                if self._attacker is not None:
                    data = self._attacker.tell(instruction, data)
                if instruction.keep:
                    # Changes can be decoded only by their receiver.
                    is_change = instruction.data and instruction.purpose == "mix"
                    kept = self._own(instruction.nets) if is_change else data
                    self._kept[instruction.exchange] = SentVector(instruction, kept)
                self._send_vector(instruction, data)
            case do.Resend():
                order, data = self._kept[instruction.exchange]
                self._send_vector(replace(order, clock=instruction.clock), data)
            case do.Forget():
                del self._kept[instruction.exchange]

    def _own(self, nets: Nets) -> bytes:
        """Returns the encoded weights of the networks `nets`, concatenated for sending.

        If `nets` is empty, it returns the node's latest generated images instead.
        """
        if not nets:
            return self._images
        if nets not in self._joined:
            self._joined[nets] = b"".join(self._encode(net, self._snapshot[net]) for net in nets)
        return self._joined[nets]

    def _send_vector(self, order: do.SendVector, data: bytes) -> None:
        around = self._around
        replaced = around.network.send_vector(order, data, around.chunk_bytes)
        if replaced is not None:
            self._events.append(ev.VectorReplaced(peer=order.peer, exchange=replaced))
