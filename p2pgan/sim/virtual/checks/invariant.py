"""The base class of invariants, their view of the cluster, and the events that led to a breach."""

import hashlib
import math
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final, NoReturn

from p2pgan.errors import CheckFailed
from p2pgan.plan.plan import Plan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.messages import Chunk, VectorAck
from p2pgan.record import schema
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.world import MachineStep, VirtualNode, World

# Every node's latest events, for the report of a failed check, and a digest of all events.
#
# Both cost a few microseconds per event, since a story is formatted only on demand. Events are told
# apart by their exact types, which is several times as fast as `match`.

STORY_EVENTS: Final = 40
"""Events kept per node: the handshakes and two rounds with four neighbors."""

TRACE_LINES: Final = 512
"""Lines that are hashed at once, which is cheaper than one by one."""

_HEAVY: Final = (ev.Packed, ev.Generated, ev.CriticismDone)
"""Events that carry networks or images."""

_SMALL: Final = (
    *(do.Record, do.Send, do.Reply, do.SetTimer, do.CancelTimer),
    *(do.Train, do.StopTraining, do.Score, do.Close),
)
"""Instructions without networks or images."""


class Story:
    """Keeps each node's recent events, responses and faults, to print when an invariant fails."""

    def __init__(self) -> None:
        self._lines: dict[str, deque[tuple[Any, ...]]] = {}

    def add(self, moment: MachineStep) -> None:
        answers = tuple(map(_kept_instruction, moment.instructions))
        line = (moment.now, moment.incarnation, _kept_event(moment.event), answers)
        self._of(moment.node).append(line)

    def befell(self, now: float, outage: Outage, what: str) -> None:
        """Adds a line such as "crash begins" to the history of every node that `outage` affects."""
        for node in outage.nodes:
            self._of(node).append((now, f"{outage.kind} {what}"))

    def of(self, node: str) -> str:
        """Returns a node's recent events as text, one per line, the latest last."""
        lines = self._lines.get(node, ())
        return "\n".join([f"the last {len(lines)} events of `{node}`:", *map(_line_text, lines)])

    def _of(self, node: str) -> deque[tuple[Any, ...]]:
        lines = self._lines.get(node)
        if lines is None:
            lines = self._lines[node] = deque(maxlen=STORY_EVENTS)
        return lines


class EventHash:
    """A hash of all events of a simulation, to verify that the same seed gives the same run.

    It covers times, nodes and message types, but not network weights, whose last digits depend on
    the number of threads. Weights influence events only through the final vote (`final = "agree"`)
    or the rejection of diverged networks.
    """

    def __init__(self) -> None:
        self.events = 0
        self._hash = hashlib.blake2b(digest_size=16)
        self._lines: list[str] = []
        self._now, self._now_text = math.nan, ""
        """The latest event's time, which the next ones often share."""

    def add(self, moment: MachineStep) -> None:
        self.events += 1
        event = moment.event
        kind, what = type(event).__name__, _what(event)
        if moment.now != self._now:
            self._now, self._now_text = moment.now, repr(round(moment.now, 9))  # to the nanosecond
        line = f"{self._now_text} {moment.node} {moment.incarnation} {kind} {what}\n"
        self._lines.append(line)
        if len(self._lines) >= TRACE_LINES:
            self._flush()

    def digest(self) -> str:
        self._flush()
        return self._hash.hexdigest()

    def _flush(self) -> None:
        self._hash.update("".join(self._lines).encode())
        self._lines.clear()


def _what(event: ev.Event) -> str:
    """Returns a short text, such as a timer's name, that tells `event` from others of its type."""
    if type(event) is ev.Received or type(event) is ev.Answered:
        message = event.message
        if type(message) is Chunk or type(message) is VectorAck:
            return f"{type(message).__name__} {message.exchange}"
        return type(message).__name__
    if type(event) is ev.TrainingDone:
        return str(event.iterations)
    if type(event) is ev.TimerFired:
        return event.name
    if type(event) is ev.LinkUp or type(event) is ev.LinkDown:
        return event.peer
    return event.exchange if type(event) is ev.VectorReplaced else ""


def _kept_event(event: ev.Event) -> object:
    if isinstance(event, ev.Received):
        return event.route, event.message
    return type(event) if type(event) in _HEAVY else event


def _kept_instruction(instruction: do.Instruction) -> object:
    if type(instruction) in _SMALL:
        return instruction
    if isinstance(instruction, do.SendVector):
        return instruction.peer, instruction.exchange
    return type(instruction)


def _line_text(line: tuple[Any, ...]) -> str:
    if len(line) == 2:
        now, text = line
        return f"  {now:12.6f} s      {text}"
    now, incarnation, event, answers = line
    line_text = f"  {now:12.6f} s  #{incarnation}  {_event_text(event)}"
    return f"{line_text} -> {'; '.join(_instructions_text(answers))}" if answers else line_text


def _event_text(event: object) -> str:
    match event:
        case (bytes() as route, message):
            return f"Received({route.decode()}, {_message_text(message)})"
        case ev.Answered():
            return f"Answered({event.peer}, {_message_text(event.message)})"
        case type():
            return event.__name__
    return str(event)


def _instructions_text(answers: Iterable[object]) -> Iterable[str]:
    for answer in answers:
        match answer:
            case do.Record():
                fields = ", ".join(f"{key}={value}" for key, value in answer.fields.items())
                yield f"{answer.kind}({fields})"
            case do.Send():
                yield f"Send({answer.peer}, {_message_text(answer.message)})"
            case do.Reply():
                yield f"Reply({answer.route.decode()}, {_message_text(answer.message)})"
            case (peer, exchange):
                yield f"SendVector({peer}, {exchange})"
            case type():
                yield answer.__name__
            case _:
                yield str(answer)


def _message_text(message: object) -> str:
    """Returns a short text for a message, without its clock or digest."""
    kind = type(message).__name__
    if isinstance(message, Chunk):
        return f"{kind} {message.exchange} {message.end}/{message.total_bytes}"
    if isinstance(message, VectorAck):
        return f"{kind} {message.exchange} {message.reason or 'accepted'}"
    return kind


class OutageHistory:
    """Tracks when simulated faults last affected each node, for the checks of time limits.

    The protocol's time limits hold only while a node has no fault. `calm_s` is the time from which
    links are free of faults, and may be infinite.
    """

    def __init__(self, nodes: Iterable[str], calm_s: float) -> None:
        self._calm_s = calm_s
        self._lasting: Counter[str] = Counter()
        self._since_s = dict.fromkeys(nodes, 0.0)
        self._partitions = 0
        self._healed_s = 0.0

    def injected(self, now: float, outage: Outage, what: str) -> None:
        """Records that a simulated fault `begins` or `ends`, or that a late node `joins`."""
        for node in outage.nodes:
            self._since_s[node] = now
        change = {"begins": 1, "ends": -1}.get(what, 0)
        if outage.kind in ("partition", "cut"):
            self._partitions += change
            self._healed_s = now
        elif outage.kind not in ("crash", "speed"):  # a crash leaves no process to disturb
            for node in outage.nodes:
                self._lasting[node] += change

    def shifted(self, now: float, node: str) -> None:
        """Notes that a node has started or stopped."""
        self._since_s[node] = now

    def since_s(self, node: str) -> float:
        """Returns the time since which a node has had no fault, start or stop.

        It is infinite while a fault other than a crash or partition is in progress at the node.
        """
        return math.inf if self._lasting[node] else self._since_s[node]

    def last_s(self, node: str) -> float:
        """Returns the last time that a node started or stopped, or a fault began or ended at it."""
        return self._since_s[node]

    def whole_since_s(self) -> float:
        """Returns the time at which the last partition healed; infinite during a partition."""
        return math.inf if self._partitions else self._healed_s

    def calm_since_s(self) -> float:
        """Returns the time from which links are free of faults."""
        return self._calm_s


See = Callable[[MachineStep], None]
Read = Callable[[MachineStep, do.Record], None]
Obey = Callable[[MachineStep, Any], None]
"""Handlers of an event, a record and an instruction."""


def handlers(by_body: Mapping[type[schema.Body], Obey]) -> Mapping[str, Read]:
    """Converts `{record class: check}` into the `{record kind: check}` of `Invariant.records`.

    Each given check is then called with the log record's typed body instead of the whole record.
    """

    def read(handler: Obey) -> Read:
        return lambda step, record: handler(step, record.body)

    return {schema.kind_of(body): read(handler) for body, handler in by_body.items()}


@dataclass(kw_only=True)
class Ground:
    """The state of a simulation that invariants inspect."""

    world: World
    plan: Plan
    weather: OutageHistory
    story: Story
    replay: str
    """The command that replays the run."""
    followed: Collection[str]
    """The nodes whose local invariants are checked, in the run's order."""

    @property
    def now(self) -> float:
        return self.world.timeline.now

    def member(self, node: str) -> VirtualNode:
        return self.world.members[node]

    def peer(self, node: str) -> PeerMachine:
        """Returns the protocol state machine of a gossip node, which must have started."""
        machine = self.member(node).machine
        assert isinstance(machine, PeerMachine)
        return machine

    def calm_s(self) -> float:
        """Returns the seconds since the last partition or link fault."""
        return self.now - max(self.weather.whole_since_s(), self.weather.calm_since_s())

    def followed_living(self) -> list[str]:
        """Returns the nodes that per-node checks cover, without those that are down or stopped."""
        return [node for node in self.followed if self.world.is_living(node)]

    def is_awake(self, node: str) -> bool:
        """Returns whether a node's process runs and is not suspended."""
        return self.world.is_up(node) and not self.world.is_suspended(node)

    def quiet_s(self, *nodes: str) -> float:
        """Returns the seconds since any of `nodes` last had a simulated fault, started or stopped.

        The result is negative while a fault is in progress at one of them.
        """
        return self.now - max(map(self.weather.since_s, nodes))

    def fail(self, node: str, *, expected: str, got: str) -> NoReturn:
        """Raises `CheckFailed` with the node's recent events and the replay command."""
        seed = self.plan.config.seed
        error = CheckFailed(
            expected=expected,
            got=got,
            at=f"`{node}`, {self.now:.6f} virtual seconds, seed {seed}",
            hint=f"replay it with `{self.replay}`",
        )
        error.story = self.story.of(node)
        raise error


class Invariant:
    """Base class for a property of the protocol that must hold under all simulated faults.

    Subclasses check it in `sweep`, or in the callbacks that `events`, `orders` and `records`
    return.
    """

    IS_LOCAL: ClassVar[bool] = False
    """Whether the invariant can be checked on a sample of nodes. If so, its handlers get only the
    steps of `Ground.followed`, and its sweep covers only those nodes.
    """

    def __init__(self, ground: Ground) -> None:
        self.ground = ground

    def events(self) -> Mapping[type[ev.Event], See]:
        """Returns the checks to call when a node handles an event, by event type.

        They run before the checks of the instructions that the event causes.
        """
        return {}

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        """Returns the checks to call when a node's state machine issues an instruction, by type."""
        return {}

    def records(self) -> Mapping[str, Read]:
        """Returns the checks to call when a node writes a log record, by kind of record."""
        return {}

    def sweep(self) -> None:
        """Checks the invariant across the nodes. It is called every few simulated seconds."""
