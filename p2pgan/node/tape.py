"""Records the inputs and outputs of a daemon's state machine on a tape, for `node.replay`.

A tape begins with everything that determines the machine: identity, settings, overlay and known
members. Each step then holds an event, its time, the results of the machine's callbacks (digests,
and checks of values and keys), and the instructions. For networks and images only the sizes are
stored, since no machine reads them. Secret keys are not stored.

A thread writes the file. If it falls behind or the tape is full, recording stops, because a tape
with a gap could not be replayed.
"""

import itertools
import math
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final, Protocol, Self, TypeGuard

import msgspec

from p2pgan.config.toml import all_settings, without_places
from p2pgan.errors import P2PGanError
from p2pgan.node.host import EventHandler
from p2pgan.node.machine_inputs import KnownMembers
from p2pgan.node.saving import NodePlace
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import versions
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, JoinSettings
from p2pgan.protocol.events import Value
from p2pgan.protocol.frames import Arrival, Digest
from p2pgan.protocol.messages import MAX_VECTOR_BYTES, Member
from p2pgan.protocol.settings import MaskScheme, NodeSettings, PeerSettings
from p2pgan.stored.logs import TAPE_FORMAT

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
    """Converts an event or instruction to nested lists that msgpack can store.

    Large payloads, such as network weights, are replaced by their sizes in bytes.
    """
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
    """Rebuilds an event from the list that `plain` made of it.

    Payloads, of which only the sizes were stored, become zero bytes.

    Raises:
        ValueError: if this version of p2pgan has no such event.
    """
    name, *values = told
    kind = EVENTS.get(name)
    known = () if kind is None else _fields_of(name)
    if kind is None or len(values) != len(known):
        raise ValueError(f"unknown event or fields: `{name}`")
    return kind(
        **{
            f.name: _zeros(value) if f.name == kind.PAYLOAD else msgspec.convert(value, f.type)
            for f, value in zip(known, values, strict=True)
        }
    )


@cache
def _fields_of(event: str) -> Sequence[msgspec.structs.FieldInfo]:
    return msgspec.structs.fields(EVENTS[event])


def names_of(name: str) -> Sequence[str]:
    """Returns the field names of an event or instruction; empty for an unknown one."""
    return _STRUCTS.get(name, Value).__struct_fields__


def is_same(one: Any, other: Any) -> bool:
    """Returns whether two nested values are equal, allowing floats to differ by `ROUNDING`."""
    if isinstance(one, float) and isinstance(other, float):
        both_nan = math.isnan(one) and math.isnan(other)
        return both_nan or math.isclose(one, other, rel_tol=ROUNDING, abs_tol=ROUNDING)
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(is_same(one[key], other[key]) for key in one)
    if _is_list(one) and _is_list(other):
        return len(one) == len(other) and all(map(is_same, one, other, strict=True))
    return bool(one == other)


def _is_list(value: object) -> TypeGuard[Sequence[Any]]:
    return isinstance(value, list | tuple)


def _sizes(value: Any) -> Any:
    """Replaces all byte strings in a value with their lengths."""
    if isinstance(value, bytes | memoryview):
        return len(value)
    if isinstance(value, Mapping):
        return {key: _sizes(part) for key, part in value.items()}
    return [_sizes(part) for part in value] if isinstance(value, tuple) else value


def _zeros(value: Any) -> Any:
    """Replaces all lengths in a value with zero bytes; the inverse of `_sizes`."""
    if isinstance(value, int):
        if not 0 <= value <= MAX_VECTOR_BYTES:
            raise ValueError(f"invalid payload size: {value} bytes")
        return bytes(value)
    return tuple(map(_zeros, value)) if isinstance(value, list) else value


LENGTH_BYTES: Final = 4
"""The big-endian length prefix of each part."""

WRITE_S: Final = 0.2
"""Interval between writes, and so the longest stretch that a killed process loses."""

WAITING_MAX_BYTES: Final = 33_554_432
"""Maximum size of the write buffer while the disk is stalled."""

CLOSE_S: Final = 2.0
"""Time that an ending node waits for the tape to be written."""


class Ask(Protocol):
    """Runs and records a named callback of a machine, or returns its recorded result."""

    def __call__[T](self, name: str, find_out: Callable[[], T], /) -> T: ...


class TapedMembers(msgspec.Struct, frozen=True, kw_only=True):
    """The members that a node knew at startup, in the form in which a recording stores them."""

    base: str
    """The initial overlay as node-link JSON."""
    config: str
    members: tuple[Member, ...]
    address: str
    since: int
    is_new: bool
    anchors: tuple[str, ...]


class TapeStamp(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="birth"):
    """The beginning of a recording's first entry, which is the same in every format."""

    version: int = TAPE_FORMAT
    made_by: dict[str, str]
    """Versions of p2pgan and of the libraries that affect its results."""


class TapeHeader(TapeStamp, frozen=True, kw_only=True):
    """The first entry of a state machine's recording, with all that is needed to rebuild it."""

    node: str
    run: str
    boot: str
    config: dict[str, Any]
    data: str
    """Name of the data set."""
    overlay: str
    """The overlay as node-link JSON, including the coordinator if there is one."""
    known: TapedMembers | None
    sealed: bytes | None
    """The saved state that the machine resumed from, if any."""
    gives_sums: bool | None
    """Whether the node contributes to the summed test statistics; `None` if the run sums none."""
    is_fresh: bool
    tests: int = 1
    """The number of the node's test images, where they are too few for `gives_sums`."""

    @classmethod
    def of(
        cls, plan: LoadedPlan, overlay: Overlay, place: NodePlace, known: KnownMembers | None
    ) -> TapeHeader:
        text = nodelink.render(overlay).decode()
        members = None
        if known is not None:
            members = TapedMembers(
                base=nodelink.render(known.base).decode(),
                config=known.config,
                members=known.members,
                address=known.address,
                since=known.since,
                is_new=known.is_new,
                anchors=known.anchors,
            )
        return cls(
            made_by={name: str(version) for name, version in versions().items()},
            node=place.node,
            run=place.run,
            boot=place.boot,
            config=all_settings(without_places(plan.config)),
            data=plan.data_name,
            overlay=text,
            known=members,
            sealed=place.resumption.sealed.encode() if place.resumption is not None else None,
            gives_sums=plan.gives_sums(place.node) if plan.sums_bytes else None,
            tests=len(plan.tests.get(place.node, ())),
            is_fresh=place.is_fresh,
        )


class TapeStep(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="step"):
    """One entry of a state machine's recording: an event, and the instructions that it caused."""

    now: float
    """Seconds on the node's own clock."""
    event: Plain
    asked: list[tuple[str, Any]]
    """Name and result of each callback."""
    answers: list[Plain]
    """The instructions that the machine returned, in order."""
    error: str = ""
    """The exception, if the machine raised one."""


class End(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag="end"):
    """The last entry of a recording that stopped before its node did, with the reason."""

    reason: str


TapePart = TapeHeader | TapeStep | End


def listening(settings: NodeSettings, ask: Ask) -> NodeSettings:
    """Returns a state machine's settings with some callbacks wrapped for recording or replay.

    These are the callbacks that depend on weights or keys, which a replay does not have. Each call
    becomes `ask(name, compute)`, which either computes and records the result or returns the
    recorded one.
    """

    def inspect(arrival: Arrival, round: int) -> str:
        return ask("inspect", lambda: settings.inspect(arrival, round))

    def asking(knows: Callable[[str], bool]) -> Callable[[str], bool]:
        return lambda node: ask("knows", lambda: knows(node))

    wrapped = replace(
        settings, inspect=inspect, new_digest=lambda: _Digest(settings.new_digest(), ask)
    )
    if isinstance(wrapped, PeerSettings) and wrapped.encoded_max:
        encode = wrapped.encode
        wrapped = replace(wrapped, encode=lambda *to: _sized(ask, "encode", lambda: encode(*to)))
    if wrapped.common is not None:
        masks = _Masks(wrapped.common.masks, ask)
        wrapped = replace(wrapped, common=replace(wrapped.common, masks=masks))
    if isinstance(wrapped, CoordinatorSettings) and isinstance(wrapped.arrivals, JoinSettings):
        arrivals = replace(wrapped.arrivals, knows=asking(wrapped.arrivals.knows))
        return replace(wrapped, arrivals=arrivals)
    if (around := wrapped.around) is not None:
        membership = replace(around.membership, knows=asking(around.membership.knows))
        return replace(wrapped, around=replace(around, membership=membership))
    return wrapped


def _sized(ask: Ask, name: str, make: Callable[[], bytes]) -> bytes:
    """Calls `make` through the record-or-replay hook `ask`, storing only the length of its result.

    When recording, it returns the real bytes. In a replay, it returns that many zero bytes.
    """
    results: list[bytes] = []

    def size() -> int:
        results.append(make())
        return len(results[0])

    length = ask(name, size)
    return results[0] if results else bytes(length)


class _Digest:
    """Wraps a hasher so that the hook `ask` can record its digest, or supply it in a replay."""

    def __init__(self, digest: Digest, ask: Ask) -> None:
        self._digest, self._ask = digest, ask

    def update(self, data: bytes | memoryview) -> None:
        self._digest.update(data)

    def digest(self) -> bytes:
        return self._ask("digest", self._digest.digest)


class _Masks:
    """Wraps the masking operations of a secure sum, so that their results can be replayed.

    The hook `ask` records each result, or supplies it in a replay. Of masked data, only the length
    is recorded.
    """

    def __init__(self, masks: MaskScheme, ask: Ask) -> None:
        self._masks, self._ask = masks, ask

    @property
    def public(self) -> bytes:
        return self._ask("public", lambda: self._masks.public)

    def accepts(self, public: bytes, node: str = "") -> bool:
        return self._ask("accepts", lambda: self._masks.accepts(public, node))

    def key(self, roster: Mapping[str, bytes], boot: str = "") -> bytes:
        return self._ask("key", lambda: self._masks.key(roster, boot))

    def mask(self, words: bytes, roster: Mapping[str, bytes]) -> bytes:
        return _sized(self._ask, "mask", lambda: self._masks.mask(words, roster))

    def total(self, masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        return self._ask("total", lambda: self._masks.total(masked))

    def learn(self, total: bytes) -> bytes:
        return self._ask("learn", lambda: self._masks.learn(total))


class Tape:
    """Records a state machine's events and instructions in a file, for `p2pgan logs replay`.

    Use it as a context manager, entered before the first event and exited after the last.

    Args:
        header: returns the header of the recording.
        most_bytes: the limit on the file's size; 0 turns recording off.
    """

    def __init__(self, folder: Path, header: Callable[[], TapeHeader], most_bytes: int) -> None:
        self._folder, self._header, self._most_bytes = folder, header, most_bytes
        self._spool: Spool | None = None
        self._asked: list[tuple[str, Any]] = []
        self._machine: EventHandler | None = None

    def __enter__(self) -> Self:
        if self._most_bytes:
            self._spool = Spool(next_tape(self._folder), self._most_bytes)
            self._spool.add(self._header())
        return self

    def __exit__(self, *exception: object) -> None:
        if self._spool is not None:
            self._spool.close()

    @property
    def problem(self) -> str:
        """The reason why recording stopped early, or an empty string."""
        return "" if self._spool is None else self._spool.problem

    def settings(self, settings: NodeSettings) -> NodeSettings:
        """Returns a state machine's settings, with callbacks wrapped to record their results."""
        return listening(settings, self._ask) if self._most_bytes else settings

    def through(self, machine: EventHandler) -> EventHandler:
        """Returns a stand-in for the state machine that records its events and instructions.

        If recording is off, the state machine itself is returned.
        """
        self._machine = machine
        return self if self._most_bytes else machine

    def handle(self, event: ev.Event, now: float) -> list[do.Instruction]:
        """Calls the wrapped `Machine.handle` and records the step."""
        assert self._machine is not None
        self._asked = []
        try:
            instructions = self._machine.handle(event, now)
        except (AssertionError, P2PGanError) as error:
            self._note(event, now, [], told_of(error))
            raise
        self._note(event, now, instructions)
        return instructions

    def _ask[T](self, name: str, find_out: Callable[[], T]) -> T:
        answer = find_out()
        self._asked.append((name, answer))
        return answer

    def _note(
        self, event: ev.Event, now: float, answers: list[do.Instruction], error: str = ""
    ) -> None:
        if self._spool is not None and not self._spool.problem:
            instructions = [plain(answer) for answer in answers]
            step = TapeStep(
                now=now, event=plain(event), asked=self._asked, answers=instructions, error=error
            )
            self._spool.add(step)


def told_of(error: Exception) -> str:
    """Formats an exception as "Type: message", the form in which a recording stores it."""
    return f"{type(error).__name__}: {error}"


class Spool:
    """Writes a recording's entries to a new file in a background thread, up to `most_bytes`."""

    def __init__(self, path: Path, most_bytes: int) -> None:
        self._path, self._left_bytes = path, most_bytes
        self._encoder = msgspec.msgpack.Encoder()
        self._lock = threading.Lock()
        self._waiting = bytearray()
        self._is_closing = threading.Event()
        self.problem = ""
        """The reason why no more parts are accepted, or an empty string."""
        self._thread = threading.Thread(target=self._write, name="tape", daemon=True)
        self._thread.start()

    def add(self, part: TapePart) -> None:
        """Queues an entry for writing; does nothing once recording has stopped."""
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
        """Writes the remaining entries and closes the file, waiting at most `CLOSE_S` seconds."""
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
    """Returns the recordings in a node's folder, oldest first; each restart adds one."""
    return list(itertools.takewhile(Path.is_file, _names(folder)))


def next_tape(folder: Path) -> Path:
    """Returns the first unused file name for a recording in a node's folder."""
    return next(path for path in _names(folder) if not path.exists())


def _names(folder: Path) -> Iterator[Path]:
    yield folder / "machine.tape"
    yield from (folder / f"machine-{number}.tape" for number in itertools.count(2))
