"""What the machine of a daemon was told and what it answered, in a file that plays it again.

A tape begins with what decides the machine's answers: who it is, the configuration with its seed,
the overlay, the members that it knew. Then comes a step for each event: when it came, what it was,
what the machine asked of others meanwhile (a look at the numbers of a vector, whose digest it
computes, whether a key is known), and all instructions. Numbers of networks and images are not
kept, and neither are keys. `node.replay` reads it.

Nobody waits for the disk: a thread writes. If that cannot follow, or when the tape is full, it ends
there, since a tape with a gap says nothing.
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
from p2pgan.node.host import Machinery
from p2pgan.node.members import KnownMembers
from p2pgan.node.saving import NodePlace
from p2pgan.overlay import nodelink
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import Arrivals, CoordinatorSettings
from p2pgan.protocol.frames import Arrival, Digest
from p2pgan.protocol.messages import MAX_VECTOR_BYTES, Member
from p2pgan.protocol.settings import Masks, NodeSettings
from p2pgan.protocol.structs import Value
from p2pgan.run.experiment import Experiment
from p2pgan.run.summary import versions

# --------------------------------------------------------------------------------------------------
# What a machine is told and what it answers, as plain values that msgpack knows, and back.
#
# An event or instruction becomes a list: its name, and its fields in order. Numbers of networks
# and images are left out: where a field holds such bytes (those that no `repr` shows), their size
# stands. No machine looks at them.

Plain = Sequence[Any]
"""A name and the fields."""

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
"""Two numbers are the same that differ by so much of themselves: another machine's library may
compute the spectral gap of an overlay with other last digits."""


def plain(value: Any) -> Any:
    """An event, an instruction, or anything in them."""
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
    """The event that became these values, with zeros for all that was left out. Fields that
    a later version has added at its end have their defaults.

    Raises:
        ValueError: if it is none of this version.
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
    """The fields of an event or instruction; none of one that this version does not know."""
    return _STRUCTS.get(name, Value).__struct_fields__


def is_same(one: Any, other: Any) -> bool:
    """Whether two plain values are equal, but for the last digits of their numbers."""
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
"""Of the file; a reader refuses any other."""

LENGTH_BYTES: Final = 4
"""Before each part of a tape stands its length, big-endian."""

WRITE_S: Final = 0.2
"""What is told is written so often; the last moments before a process is killed are lost."""

WAITING_MAX_BYTES: Final = 33_554_432
"""May wait in memory for a disk that hangs."""

CLOSE_S: Final = 2.0
"""How long an ending node waits for its disk."""

T = TypeVar("T")
Ask = Callable[[str, Callable[[], Any]], Any]
"""Answers what a machine asks of others, by a name; or has the answer found out."""


class Known(msgspec.Struct, frozen=True, kw_only=True):
    """Whom a node knew of when it started (`node.around.Company`)."""

    base: str
    """As node-link JSON."""
    config: str
    members: tuple[Member, ...]
    address: str
    since: int
    is_new: bool
    anchors: tuple[str, ...] = ()


class Birth(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="birth"):
    """The first part of a tape: what decides the answers of a machine."""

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
    known: Known | None
    sealed: bytes | None
    """What the machine goes on from (`node.kept.Sealed`); `None`: it begins."""
    gives_sums: bool | None = None
    """Whether the node adds statistics of its test images to those of others; `None`: nobody does.
    """

    @classmethod
    def of(
        cls, experiment: Experiment, overlay: Overlay, seat: NodePlace, company: KnownMembers | None
    ) -> "Birth":
        """That of a node; as `node.roles.told`."""
        text = nodelink.render(overlay).decode()
        known = None
        if company is not None:
            known = Known(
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


class Step(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="step"):
    """An event, and what the machine made of it."""

    now: float
    """Seconds on the node's own clock."""
    event: Plain
    asked: list[tuple[str, Any]]
    """What it asked meanwhile, by name, and the answers."""
    answers: list[Plain]
    """Its instructions, in order."""
    error: str = ""
    """What it raised in their place."""


class End(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="end"):
    """The last part of a tape that ends before its node did."""

    reason: str


Part = Birth | Step | End


def listening(settings: NodeSettings, ask: Ask) -> NodeSettings:
    """The settings of a machine that asks through somebody what no event tells it."""

    def inspect(arrival: Arrival, round: int) -> str:
        reason: str = ask("inspect", lambda: settings.inspect(arrival, round))
        return reason

    heard = replace(
        settings, inspect=inspect, new_digest=lambda: _Digest(settings.new_digest(), ask)
    )
    if heard.common is not None:
        masks = _Masks(heard.common.masks, ask)
        heard = replace(heard, common=replace(heard.common, masks=masks))
    if isinstance(heard, CoordinatorSettings) and isinstance(heard.arrivals, Arrivals):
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


class _Digest:
    """A digest that somebody else may know."""

    def __init__(self, digest: Digest, ask: Ask) -> None:
        self._digest, self._ask = digest, ask

    def update(self, data: bytes | memoryview) -> None:
        self._digest.update(data)

    def digest(self) -> bytes:
        found: bytes = self._ask("digest", self._digest.digest)
        return found


class _Masks:
    """Masks that somebody else may have made. Of masked sums only the size is asked for."""

    def __init__(self, masks: Masks, ask: Ask) -> None:
        self._masks, self._ask = masks, ask

    @property
    def public(self) -> bytes:
        found: bytes = self._ask("public", lambda: self._masks.public)
        return found

    def accepts(self, public: bytes) -> bool:
        found: bool = self._ask("accepts", lambda: self._masks.accepts(public))
        return found

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        found: bytes = self._ask("key", lambda: self._masks.key(roster, boot))
        return found

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        made: list[bytes] = []

        def size() -> int:
            made.append(self._masks.mask(words, roster))
            return len(made[0])

        found: int = self._ask("mask", size)
        return made[0] if made else bytes(found)

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        found: bytes = self._ask("total", lambda: self._masks.total(masked))
        return found

    def learn(self, total: bytes) -> bytes:
        found: bytes = self._ask("learn", lambda: self._masks.learn(total))
        return found


class Tape:
    """Writes down what one machine is told and what it answers, from its birth on. It is entered
    when the machine is about to be told the first thing, and left after the last.

    Args:
        folder: the node's.
        birth: makes the first part.
        most_bytes: size at which it ends; 0: nothing is written, and nobody listens.
    """

    def __init__(self, folder: Path, birth: Callable[[], Birth], most_bytes: int) -> None:
        self._folder, self._birth, self._most_bytes = folder, birth, most_bytes
        self._spool: Spool | None = None
        self._asked: list[tuple[str, Any]] = []
        self._machine: Machinery | None = None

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
        """Why it has ended before the node; empty: it has not."""
        return "" if self._spool is None else self._spool.problem

    def settings(self, settings: NodeSettings) -> NodeSettings:
        """Those of the machine, so that what it asks is heard."""
        return listening(settings, self._ask) if self._most_bytes else settings

    def through(self, machine: Machinery) -> Machinery:
        """The machine, so that all that it is told and answers is heard."""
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
            step = Step(now=now, event=plain(event), asked=self._asked, answers=told, error=error)
            self._spool.add(step)


def told_of(error: Exception) -> str:
    """What a machine raised, in a line."""
    return f"{type(error).__name__}: {error}"


class Spool:
    """Parts on their way to a file; nobody who adds one waits for the disk.

    Args:
        path: a new file; its folder is made if it is missing.
        most_bytes: as for `Tape`.
    """

    def __init__(self, path: Path, most_bytes: int) -> None:
        self._path, self._left_bytes = path, most_bytes
        self._encoder = msgspec.msgpack.Encoder()
        self._lock = threading.Lock()
        self._waiting = bytearray()
        self._is_closing = threading.Event()
        self.problem = ""
        """Why nothing more is taken; empty: it is."""
        self._thread = threading.Thread(target=self._write, name="tape", daemon=True)
        self._thread.start()

    def add(self, part: Part) -> None:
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

    def _framed(self, part: Part) -> bytes:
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
    """The tapes of a node, one for each time that it was started, in this order."""
    found = itertools.takewhile(Path.is_file, _names(folder))
    return list(found)


def next_tape(folder: Path) -> Path:
    """Where a node that starts now writes its own."""
    return next(path for path in _names(folder) if not path.exists())


def _names(folder: Path) -> Iterator[Path]:
    yield folder / "machine.tape"
    yield from (folder / f"machine-{number}.tape" for number in itertools.count(2))
