"""Every node's latest events, for the report of a failed check, and a digest of all events.

Both cost a few microseconds per event, since a story is formatted only on demand. Events are told
apart by their exact types, which is several times as fast as `match`.
"""

import hashlib
import math
from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import Chunk, VectorAck
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.world import MachineStep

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


class Trace:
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
