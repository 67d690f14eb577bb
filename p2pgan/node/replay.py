"""Replays a tape: rebuilds the machine, feeds it the events, and compares the instructions.

The daemon's own code builds the state machine. Only its callbacks' results come from the tape.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckFailed, P2PGanError, RecordError
from p2pgan.files import natural
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.scoring.sums import images_min
from p2pgan.mixing.algorithms import algorithm
from p2pgan.node.machine_inputs import KnownMembers
from p2pgan.node.roles import machine_inputs
from p2pgan.node.saving import NodePlace, Resumption, SealedState, WorkState
from p2pgan.node.tape import (
    LENGTH_BYTES,
    Ask,
    End,
    Plain,
    TapeHeader,
    TapePart,
    TapeStamp,
    TapeStep,
    event_of,
    is_same,
    listening,
    names_of,
    plain,
    tapes_of,
    told_of,
)
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay, assemble
from p2pgan.plan.images import without_images
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_step import plan_class
from p2pgan.plan.plan import model_of
from p2pgan.plan.scheduled import with_schedule
from p2pgan.plan.start import versions
from p2pgan.plan.systems import system_of
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.machine import Machine
from p2pgan.record.rundir import RunDirectory
from p2pgan.stored.logs import check_tape

STORY_EVENTS: Final = 12
"""Number of events shown before the one at which a replay differs."""

SHOWN_CHARACTERS: Final = 200
"""Length at which an event or instruction is truncated in an error message."""


class Played(NamedTuple):
    """The result of a successful replay."""

    path: Path
    node: str
    events: int
    instructions: int
    lasted_s: float
    """Time from the first event to the last."""
    ended: str
    """The reason why recording stopped early; empty if it did not, or if the node was killed."""

    def __str__(self) -> str:
        counts = f"{self.instructions:,} instructions are the same after {self.events:,} events"
        early = f"; the tape ends early: {self.ended}" if self.ended else ""
        return f"node {self.node}: {counts} in {self.lasted_s:.1f} s ({self.path.name}){early}"

    def to_dict(self) -> dict[str, Any]:
        return {**self._asdict(), "path": str(self.path)}


def play_run(directory: RunDirectory, node: str | None = None) -> Iterator[Played]:
    """Replays the recordings of all nodes' state machines, or only of `node`, and yields results.

    Raises:
        RecordError: if there is no recording, or one cannot be read.
        CheckFailed: if a state machine now behaves differently than recorded.
    """
    folders = sorted((directory.path / "nodes").glob("*"), key=lambda path: natural(path.name))
    if node is not None:
        folders = [directory.checkpoint(node).parent]
    tapes = [tape for folder in folders for tape in tapes_of(folder)]
    if not tapes:
        raise RecordError(
            message="there is no recording (`nodes/<id>/machine.tape`) to replay",
            at=str(folders[0] if node is not None else directory.path),
            hint="to record one, start the daemons with `--set daemon.tape_mb=100`",
        )
    yield from map(play, tapes)


def play(path: Path) -> Played:
    """Feeds a recording's events to a new state machine, and checks that it responds as recorded.

    Raises:
        CheckFailed: at the first event whose instructions differ; it lists the preceding events.
        RecordError: if the file cannot be read, or was written by another version.
    """
    parts = read(path)
    header = next(parts, None)
    if not isinstance(header, TapeHeader):
        raise RecordError(message="the recording is empty or has no header", at=str(path))
    player = _Player(path, header)
    for part in parts:
        if isinstance(part, End):
            return player.played(part.reason)
        assert isinstance(part, TapeStep)
        player.play(part)
    return player.played()


def read(path: Path) -> Iterator[TapePart]:
    """Yields the entries of a state machine's recording: its header, then one step per event.

    A last entry that a killed node left incomplete is skipped.

    Raises:
        RecordError: during iteration, if the file cannot be read or is not such a recording.
    """
    decoder = msgspec.msgpack.Decoder(TapeHeader | TapeStep | End)
    stamps = msgspec.msgpack.Decoder(TapeStamp | TapeStep | End)
    number = 0
    try:
        with path.open("rb") as file:
            while len(head := file.read(LENGTH_BYTES)) == LENGTH_BYTES:
                length = int.from_bytes(head)
                if len(data := file.read(length)) < length:
                    return
                number += 1
                if number == 1 and isinstance(stamp := stamps.decode(data), TapeStamp):
                    check_tape(stamp.version, stamp.made_by, str(path))
                yield decoder.decode(data)
    except OSError as error:
        raise RecordError(
            message=f"cannot read the recording: {error.strerror or error}",
            got=error.strerror or str(error),
            at=str(path),
        ) from None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise RecordError(
            message=f"the recording is damaged: {error}",
            at=f"{path}: part {number}",
        ) from None


class _QuestionError(Exception):
    """Raised when a replayed state machine calls a callback that the recorded one did not."""


class _Player:
    """Replays a recording step by step on a rebuilt state machine, and compares the outputs."""

    def __init__(self, path: Path, header: TapeHeader) -> None:
        self._path, self._header = path, header
        self._asked: deque[tuple[str, Any]] = deque()
        self._machine = machine(header, self._answer)
        self._story: deque[TapeStep] = deque(maxlen=STORY_EVENTS)
        self._events = self._instructions = 0
        self._begun_s: float | None = None
        self._lasted_s = 0.0

    def played(self, ended: str = "") -> Played:
        return Played(
            self._path, self._header.node, self._events, self._instructions, self._lasted_s, ended
        )

    def play(self, step: TapeStep) -> None:
        """Feeds one recorded event to the state machine and checks its instructions."""
        self._events += 1
        self._begun_s = step.now if self._begun_s is None else self._begun_s
        self._lasted_s = step.now - self._begun_s
        self._asked = deque(step.asked)
        given, error = self._given(step)
        if error != step.error:
            raise self._failed(step, step.error or "no error", error or "no error")
        for expected, got in zip_longest(step.answers, given):
            if not is_same(expected, got):
                raise self._failed(step, in_short(expected), in_short(got))
        if self._asked:
            raise self._failed(step, f"a call of the callback `{self._asked[0][0]}`", "none")
        self._instructions += len(given)
        self._story.append(step)

    def _given(self, step: TapeStep) -> tuple[Sequence[Plain], str]:
        """Feeds a recorded event to the state machine, and returns its instructions as plain lists.

        The second result is the text of the error that it raised, or an empty string.
        """
        try:
            event = event_of(step.event)
        except (ValueError, TypeError) as error:
            at = f"{self._path}: event {self._events}"
            message = f"the recording is damaged: {error}"
            raise RecordError(message=message, at=at) from None
        try:
            answers = self._machine.handle(event, step.now)
        except (AssertionError, P2PGanError, _QuestionError) as error:
            return (), told_of(error)
        encoded = msgspec.msgpack.encode([plain(answer) for answer in answers])
        given: list[Plain] = msgspec.msgpack.decode(encoded)
        return given, ""

    def _answer(self, name: str, find_out: Callable[[], Any]) -> Any:
        """Returns the recorded result of a callback instead of running it."""
        del find_out
        if not self._asked or self._asked[0][0] != name:
            raise _QuestionError(
                f"the replayed node called `{name}`, but the recorded node did not at this point"
            )
        return self._asked.popleft()[1]

    def _failed(self, step: TapeStep, expected: str, got: str) -> CheckFailed:
        failed = CheckFailed(
            expected=expected,
            got=got,
            at=f"event {self._events} of node `{self._header.node}`, at {step.now:.6f} s of its "
            f"clock, in {self._path}",
            hint=_hint(self._header.made_by),
        )
        lines = [f"the last {len(self._story)} events of `{self._header.node}` before it:"]
        lines += [line_of(earlier) for earlier in self._story]
        failed.story = "\n".join([*lines, "and the one that differs:", line_of(step)])
        return failed


def _hint(made_by: Mapping[str, str]) -> str:
    """Returns an error hint that lists the recorded library versions that are not installed now."""
    unlike = [
        f"{name} {version}" for name, version in made_by.items() if versions().get(name) != version
    ]
    return f"it was written with {', '.join(unlike)}" if unlike else ""


def machine(header: TapeHeader, ask: Ask) -> Machine:
    """Rebuilds a node's state machine as it was when its recording began.

    Args:
        header: the header of the recording.
        ask: supplies the recorded results of the state machine's callbacks.
    """
    overlay = _overlay(header.overlay)
    plan = _plan(header, overlay)
    place = NodePlace(
        node=header.node,
        run=header.run,
        checkpoint=Path(),
        boot=header.boot,
        resumption=_resumption(header, plan),
        is_fresh=header.is_fresh,
    )
    return machine_of(
        listening(machine_inputs(plan, overlay, place, _known_members(header)).settings, ask)
    )


def _plan(header: TapeHeader, overlay: Overlay) -> LoadedPlan:
    """Rebuilds the plan from a recording's header, without loading any images."""
    config = msgspec.convert(header.config, RunConfig)
    pair, chosen = model_of(config), algorithm(config.algorithm)
    data = without_images(header.data, pair.image_shape).dataset
    workers = system_of(config, chosen).without_hubs(overlay)
    run = plan_class(pair)(
        *with_schedule(config, chosen, workers), workers, pair, data, shards={}, whole=data
    )
    if header.gives_sums is None:
        return run
    images = images_min(run.scoring.scorer.features) if header.gives_sums else header.tests
    return replace(run, tests={header.node: np.arange(images)})


def _resumption(header: TapeHeader, plan: LoadedPlan) -> Resumption | None:
    """Returns the saved state that the recorded node resumed from, or `None` if it started anew.

    The network weights in it are placeholders, since a recording does not store weights.
    """
    if header.sealed is None:
        return None
    nothing = Checkpoint(
        vectors=dict(plan.first_vectors), run=header.run, node=header.node, iterations=0
    )
    sealed = msgspec.msgpack.decode(header.sealed, type=SealedState)
    return Resumption(
        path=Path(), checkpoint=nothing, kept=WorkState(sealed=header.sealed), sealed=sealed
    )


def _known_members(header: TapeHeader) -> KnownMembers | None:
    known = header.known
    if known is None:
        return None
    return KnownMembers(
        base=_overlay(known.base),
        config=known.config,
        members=known.members,
        address=known.address,
        since=known.since,
        is_new=known.is_new,
        anchors=known.anchors,
    )


def _overlay(text: str) -> Overlay:
    at = "the overlay of the tape"
    parts = nodelink.parse(text, at)
    return Overlay(str(parts.attributes.get("name", "overlay")), assemble(parts, at))


def line_of(step: TapeStep) -> str:
    """Formats one recorded step as a line of text: its time, its event and the instructions."""
    answers = "; ".join(map(in_short, step.answers)) or step.error
    line = f"  {step.now:12.6f} s  {in_short(step.event)}"
    return f"{line} -> {answers}" if answers else line


def in_short(value: Plain | None) -> str:
    """Formats an event or instruction as text, leaving out empty fields."""
    if value is None:
        return "no further instruction"
    name, *fields = value
    if name == "Record":
        name, listed = fields[0], _listed(fields[1])
    else:
        names = names_of(name) or [str(place) for place in range(len(fields))]
        listed = _listed(dict(zip(names, fields, strict=False)))
    text = f"{name}({listed})"
    return f"{text[:SHOWN_CHARACTERS]}…" if len(text) > SHOWN_CHARACTERS else text


def _listed(fields: Mapping[str, Any]) -> str:
    return ", ".join(f"{key}={_in_words(field)}" for key, field in fields.items() if field)


def _in_words(value: Any) -> str:
    if isinstance(value, Mapping) and "type" in value:  # a message
        return f"{value['type']}({_listed({**value, 'type': ''})})"
    return value.hex() if isinstance(value, bytes) else str(value)
