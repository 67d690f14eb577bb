"""Records the inputs and outputs of a daemon's machine, for `node.replay`.

A tape begins with all that determines the machine: identity, settings, overlay and known members.
Then each step holds an event, its time, the results of the machine's callbacks (digests, checks of
numbers and keys), and the instructions. Networks and images are stored as their sizes, since no
machine reads them; secret keys are not stored.

A thread writes the file. If it falls behind or the tape is full, the tape ends: one with a gap
could not be replayed.
"""

import itertools
import math
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final, Self, TypeGuard, TypeVar

import msgspec

from p2pgan.config.toml import without_places
from p2pgan.errors import P2PGanError
from p2pgan.node.host import EventHandler
from p2pgan.node.members import KnownMembers
from p2pgan.node.saving import NodePlace
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, JoinSettings
from p2pgan.protocol.frames import Arrival, Digest
from p2pgan.protocol.messages import MAX_VECTOR_BYTES, Member
from p2pgan.protocol.settings import Masks, NodeSettings, PeerSettings
from p2pgan.protocol.structs import Value
from p2pgan.run.experiment import Experiment
from p2pgan.run.start import versions

Plain = Sequence[Any]
"""An event or instruction as a list: its class name, then its fields in order."""

_STRUCTS: Final[Mapping[str, type[Value]]] = {
    name: kind
    for name, kind in {**vars(ev), **vars(do)}.items()
    if isinstance(kind, type) and issubclass(kind, Value)
}

EVENTS: Final[Mapping[str, type[ev.Event]]] = {
    name: kind
    for name, kind in _STRUCTS.items()
    if issubclass(kind, ev.Event) and kind not in (ev.Event, ev.FromNetwork, ev.WorkDone)
}

ROUNDING: Final = 1e-9
"""The tolerance for floats: the last digits of a spectral gap depend on the library."""


def plain(value: Any) -> Any:
    """An event or instruction as values for msgpack, with sizes in place of its payload."""
    if isinstance(value, Value):
        fields = msgspec.structs.asdict(value).items()
        values = (_sizes(part) if name == value.PAYLOAD else plain(part) for name, part in fields)
        return [type(value).__name__, *values]
    if isinstance(value, list | tuple):
        return [plain(part) for part in value]
    if isinstance(value, Mapping):
        return {key: plain(part) for key, part in value.items()}
    return value


def event_of(told: Plain) -> ev.Event:
    """The inverse of `plain`, with zeros as payload. Missing last fields get their defaults.

    Raises:
        ValueError: if this version has no such event.
    """
    name, *values = told
    kind = EVENTS.get(name)
    known = () if kind is None else _fields_of(name)
    if kind is None or len(values) > len(known) or any(f.required for f in known[len(values) :]):
        raise ValueError(f"an event of another version, `{name}`")
    return kind(
        **{
            f.name: _zeros(value) if f.name == kind.PAYLOAD else msgspec.convert(value, f.type)
            for f, value in zip(known, values, strict=False)
        }
    )


@cache
def _fields_of(event: str) -> Sequence[msgspec.structs.FieldInfo]:
    return msgspec.structs.fields(EVENTS[event])


def names_of(name: str) -> Sequence[str]:
    """The field names of an event or instruction; empty for an unknown one."""
    return _STRUCTS.get(name, Value).__struct_fields__


def is_same(one: Any, other: Any) -> bool:
    """Whether two plain values are equal within `ROUNDING`."""
    if isinstance(one, float) and isinstance(other, float):
        both_nan = math.isnan(one) and math.isnan(other)
        return both_nan or math.isclose(one, other, rel_tol=ROUNDING, abs_tol=ROUNDING)
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(is_same(one[key], other[key]) for key in one)
    if _is_list(one) and _is_list(other):
        return len(one) == len(other) and all(map(is_same, one, other))
    return bool(one == other)


def _is_list(value: object) -> TypeGuard[Sequence[Any]]:
    return isinstance(value, list | tuple)


def _sizes(value: Any) -> Any:
    """Sizes in the place of bytes."""
    if isinstance(value, bytes | memoryview):
        return len(value)
    if isinstance(value, Mapping):
        return {key: _sizes(part) for key, part in value.items()}
    return [_sizes(part) for part in value] if isinstance(value, tuple) else value


def _zeros(value: Any) -> Any:
    """Zeros of these sizes."""
    if isinstance(value, int):
        if not 0 <= value <= MAX_VECTOR_BYTES:
            raise ValueError(f"{value} bytes")
        return bytes(value)
    return tuple(map(_zeros, value)) if isinstance(value, list) else value


VERSION: Final = 1
"""The version of the file format; a reader refuses any other."""

LENGTH_BYTES: Final = 4
"""The big-endian length prefix of each part."""

WRITE_S: Final = 0.2
"""The write interval, and so the most that a killed process loses."""

WAITING_MAX_BYTES: Final = 33_554_432
"""The buffer for a stalled disk."""

CLOSE_S: Final = 2.0
"""How long an ending node waits for its disk."""

T = TypeVar("T")
Ask = Callable[[str, Callable[[], Any]], Any]
"""Intercepts a named callback of a machine: runs and records it, or returns a recorded result."""


class TapedMembers(msgspec.Struct, frozen=True, kw_only=True):
    """A node's `KnownMembers` at its start."""

    base: str
    """As node-link JSON."""
    config: str
    members: tuple[Member, ...]
    address: str
    since: int
    is_new: bool
    anchors: tuple[str, ...] = ()


class TapeHeader(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="birth"):
    """The first part of a tape, from which its machine can be rebuilt."""

    version: int = VERSION
    made_by: dict[str, str]
    """Versions of p2pgan and of what decides its numbers."""
    node: str
    run: str
    boot: str
    config: dict[str, Any]
    data: str
    """Name of the data set."""
    overlay: str
    """As node-link JSON; with a coordinator, that is one of its nodes."""
    known: TapedMembers | None
    sealed: bytes | None
    """The saved state that the machine resumed from, if any."""
    gives_sums: bool | None = None
    """Whether the node contributes to the common sum; `None` if the run has none."""

    @classmethod
    def of(
        cls, experiment: Experiment, overlay: Overlay, seat: NodePlace, company: KnownMembers | None
    ) -> "TapeHeader":
        text = nodelink.render(overlay).decode()
        known = None
        if company is not None:
            known = TapedMembers(
                base=nodelink.render(company.base).decode(),
                config=company.config,
                members=company.members,
                address=company.address,
                since=company.since,
                is_new=company.is_new,
                anchors=company.anchors,
            )
        return cls(
            made_by={name: str(version) for name, version in versions().items()},
            node=seat.node,
            run=seat.run,
            boot=seat.boot,
            config=msgspec.to_builtins(without_places(experiment.config)),
            data=experiment.data_name,
            overlay=text,
            known=known,
            sealed=seat.resumption.sealed.encode() if seat.resumption is not None else None,
            gives_sums=experiment.gives_sums(seat.node) if experiment.sums_bytes else None,
        )


class TapeStep(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="step"):
    """One call of `Machine.handle`."""

    now: float
    """Seconds on the node's own clock."""
    event: Plain
    asked: list[tuple[str, Any]]
    """Name and result of each callback."""
    answers: list[Plain]
    """Its instructions, in order."""
    error: str = ""
    """The exception, if the machine raised one."""


class End(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="end"):
    """The last part of a tape that ends before its node did."""

    reason: str


TapePart = TapeHeader | TapeStep | End


def listening(settings: NodeSettings, ask: Ask) -> NodeSettings:
    """The settings with every callback that a replay cannot repeat routed through `ask`."""

    def inspect(arrival: Arrival, round: int) -> str:
        reason: str = ask("inspect", lambda: settings.inspect(arrival, round))
        return reason

    heard = replace(
        settings, inspect=inspect, new_digest=lambda: _Digest(settings.new_digest(), ask)
    )
    if isinstance(heard, PeerSettings) and heard.encoded_max:
        encode = heard.encode
        heard = replace(heard, encode=lambda *to: _sized(ask, "encode", lambda: encode(*to)))
    if heard.common is not None:
        masks = _Masks(heard.common.masks, ask)
        heard = replace(heard, common=replace(heard.common, masks=masks))
    if isinstance(heard, CoordinatorSettings) and isinstance(heard.arrivals, JoinSettings):
        arrivals = heard.arrivals

        def is_let_in(node: str) -> bool:
            may_come: bool = ask("knows", lambda: arrivals.knows(node))
            return may_come

        return replace(heard, arrivals=replace(arrivals, knows=is_let_in))
    if settings.around is None:
        return heard
    membership = settings.around.membership

    def knows(node: str) -> bool:
        is_known: bool = ask("knows", lambda: membership.knows(node))
        return is_known

    around = replace(settings.around, membership=replace(membership, knows=knows))
    return replace(heard, around=around)


def _sized(ask: Ask, name: str, make: Callable[[], bytes]) -> bytes:
    """Bytes of which only the size goes through `ask`; a replay gets zeros."""
    made: list[bytes] = []

    def size() -> int:
        made.append(make())
        return len(made[0])

    found: int = ask(name, size)
    return made[0] if made else bytes(found)


class _Digest:
    """A hasher whose result goes through `ask`."""

    def __init__(self, digest: Digest, ask: Ask) -> None:
        self._digest, self._ask = digest, ask

    def update(self, data: bytes | memoryview) -> None:
        self._digest.update(data)

    def digest(self) -> bytes:
        found: bytes = self._ask("digest", self._digest.digest)
        return found


class _Masks:
    """Masks whose results go through `ask`; of masked sums, only the size."""

    def __init__(self, masks: Masks, ask: Ask) -> None:
        self._masks, self._ask = masks, ask

    @property
    def public(self) -> bytes:
        found: bytes = self._ask("public", lambda: self._masks.public)
        return found

    def accepts(self, public: bytes, node: str = "") -> bool:
        found: bool = self._ask("accepts", lambda: self._masks.accepts(public, node))
        return found

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        found: bytes = self._ask("key", lambda: self._masks.key(roster, boot))
        return found

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        return _sized(self._ask, "mask", lambda: self._masks.mask(words, roster))

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        found: bytes = self._ask("total", lambda: self._masks.total(masked))
        return found

    def learn(self, total: bytes) -> bytes:
        found: bytes = self._ask("learn", lambda: self._masks.learn(total))
        return found


class Tape:
    """Records one machine. Enter it before the first event, and leave it after the last.

    Args:
        birth: makes the first part.
        most_bytes: the size limit; 0 turns recording off.
    """

    def __init__(self, folder: Path, birth: Callable[[], TapeHeader], most_bytes: int) -> None:
        self._folder, self._birth, self._most_bytes = folder, birth, most_bytes
        self._spool: Spool | None = None
        self._asked: list[tuple[str, Any]] = []
        self._machine: EventHandler | None = None

    def __enter__(self) -> Self:
        if self._most_bytes:
            self._spool = Spool(next_tape(self._folder), self._most_bytes)
            self._spool.add(self._birth())
        return self

    def __exit__(self, *exception: object) -> None:
        if self._spool is not None:
            self._spool.close()

    @property
    def problem(self) -> str:
        """Why the tape ended early, or an empty string."""
        return "" if self._spool is None else self._spool.problem

    def settings(self, settings: NodeSettings) -> NodeSettings:
        """Wraps a machine's settings, to record its callbacks."""
        return listening(settings, self._ask) if self._most_bytes else settings

    def through(self, machine: EventHandler) -> EventHandler:
        """Wraps a machine, to record its events and instructions."""
        self._machine = machine
        return self if self._most_bytes else machine

    def handle(self, event: ev.Event, now: float) -> list[do.Instruction]:
        """As `Machine.handle`."""
        assert self._machine is not None
        self._asked = []
        try:
            instructions = self._machine.handle(event, now)
        except (AssertionError, P2PGanError) as error:
            self._note(event, now, [], told_of(error))
            raise
        self._note(event, now, instructions)
        return instructions

    def _ask(self, name: str, find_out: Callable[[], T]) -> T:
        answer = find_out()
        self._asked.append((name, answer))
        return answer

    def _note(
        self, event: ev.Event, now: float, answers: list[do.Instruction], error: str = ""
    ) -> None:
        if self._spool is not None and not self._spool.problem:
            told = [plain(answer) for answer in answers]
            step = TapeStep(
                now=now, event=plain(event), asked=self._asked, answers=told, error=error
            )
            self._spool.add(step)


def told_of(error: Exception) -> str:
    """An exception as `TapeStep.error` holds it."""
    return f"{type(error).__name__}: {error}"


class Spool:
    """Writes parts to a new file in a thread, up to `most_bytes`."""

    def __init__(self, path: Path, most_bytes: int) -> None:
        self._path, self._left_bytes = path, most_bytes
        self._encoder = msgspec.msgpack.Encoder()
        self._lock = threading.Lock()
        self._waiting = bytearray()
        self._is_closing = threading.Event()
        self.problem = ""
        """Why it takes no more parts, or an empty string."""
        self._thread = threading.Thread(target=self._write, name="tape", daemon=True)
        self._thread.start()

    def add(self, part: TapePart) -> None:
        """Takes the next part, unless the tape is over."""
        data = self._framed(part)
        with self._lock:
            if self.problem:
                return
            self._left_bytes -= len(data)
            if self._left_bytes < 0:
                self.problem = "it is full (`daemon.tape_mb`)"
            elif len(self._waiting) > WAITING_MAX_BYTES:
                self.problem = "the disk could not follow"
            self._waiting += self._framed(End(reason=self.problem)) if self.problem else data

    def close(self) -> None:
        """Writes what waits, unless the disk hangs."""
        self._is_closing.set()
        self._thread.join(CLOSE_S)

    def _framed(self, part: TapePart) -> bytes:
        data = self._encoder.encode(part)
        return len(data).to_bytes(LENGTH_BYTES) + data

    def _write(self) -> None:
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            with self._path.open("xb") as file:
                is_last = False
                while not is_last:
                    is_last = self._is_closing.wait(WRITE_S)
                    with self._lock:
                        data, self._waiting = self._waiting, bytearray()
                    file.write(data)
                    file.flush()
        except OSError as error:
            with self._lock:
                self.problem = error.strerror or str(error)
                self._waiting.clear()


def tapes_of(folder: Path) -> list[Path]:
    """A node's tapes, one per boot, oldest first."""
    found = itertools.takewhile(Path.is_file, _names(folder))
    return list(found)


def next_tape(folder: Path) -> Path:
    """The path for the tape of a new boot."""
    return next(path for path in _names(folder) if not path.exists())


def _names(folder: Path) -> Iterator[Path]:
    yield folder / "machine.tape"
    yield from (folder / f"machine-{number}.tape" for number in itertools.count(2))
