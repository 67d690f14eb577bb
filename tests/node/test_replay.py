"""Machines that are told once more what they were told."""

from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from p2pgan.config.exchange import FederatedConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed, RecordError
from p2pgan.node import roles
from p2pgan.node.replay import Played, play, play_run, read
from p2pgan.node.tape import LENGTH_BYTES, Tape, TapeHeader, TapeStep, tapes_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual import roles as cast
from p2pgan.sim.virtual.run import simulate


class Heard:
    """A machine whose tape is written, for a world that also wants to look into it."""

    def __init__(self, machine, tape):
        self._machine, self._through = machine, tape.through(machine)

    def handle(self, event, now):
        return self._through.handle(event, now)

    def __getattr__(self, name):
        return getattr(self._machine, name)


@pytest.fixture
def taped(tmp_path, monkeypatch):
    """Runs a coordinator and its workers in virtual time, each with a tape as daemons have one."""
    tapes = []

    def assemble(experiment, overlay, seat, members, simulated, row):
        def birth():
            return TapeHeader.of(experiment, overlay, seat, None)

        tape = Tape(seat.checkpoint.parent, birth, 10**8).__enter__()
        tapes.append(tape)

        def noted(settings):
            return tape.settings(simulated(settings))

        part = roles.assemble(experiment, overlay, seat, members, noted, row=row)
        machine = Heard(part.machine, tape)
        return replace(part, machine=machine)

    monkeypatch.setattr(cast, "assemble", assemble)

    def run(made_up=None, **settings):
        defaults = {
            "nodes": 3,
            "iterations": 12,
            "exchange_every": 3,
            "device": "cpu",
            "score": ScoreConfig(samples=20, every=0),
            "virtual": VirtualConfig(**(made_up or {})),
        }
        config = RunConfig(**defaults | settings)
        finished = simulate(config, Path("no-data-needed"), tmp_path / "run")
        for tape in tapes:
            tape.__exit__()
            assert tape.problem == ""
        return finished.directory

    yield run
    for tape in tapes:
        tape.__exit__()


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "fl-gan"},
        {"algorithm": "fl-gan", "fl": FederatedConfig(secure=True)},
        {"algorithm": "md-gan"},
    ],
    ids=["fl-gan", "masked", "md-gan"],
)
def test_coordinators_and_workers_answer_the_same(taped, settings):
    """Without an image, and without the numbers of a network."""
    directory = taped(**settings)
    played = list(play_run(directory))
    assert [one.node for one in played] == ["0", "1", "2", "coordinator"]
    assert all(one.instructions > one.events > 20 for one in played)
    size_bytes = sum(path.stat().st_size for path in directory.path.rglob("*.tape"))
    networks = sum(path.stat().st_size for path in directory.path.rglob("*.safetensors"))
    assert size_bytes < networks


@pytest.mark.slow
def test_a_coordinator_that_was_started_again_has_a_second_tape(taped):
    faults = {"iteration_s": 0.1, "scenario": ("2 stop coordinator", "2.5 return coordinator")}
    directory = taped(faults, algorithm="fl-gan", iterations=60)
    tapes = tapes_of(directory.checkpoint("coordinator").parent)
    assert len(tapes) > 1
    births = [next(read(tape)) for tape in tapes]
    assert [isinstance(birth, TapeHeader) and birth.sealed is not None for birth in births] == [
        place > 0 for place in range(len(tapes))
    ]
    assert [one.path for one in play_run(directory, "coordinator")] == tapes


def written(path, parts):
    """A tape of these parts."""
    data = [msgspec.msgpack.encode(part) for part in parts]
    path.write_bytes(b"".join(len(part).to_bytes(LENGTH_BYTES) + part for part in data))
    return path


def test_the_first_difference_is_shown_with_what_came_before(taped, tmp_path):
    tape = taped(algorithm="fl-gan").checkpoint("1").with_name("machine.tape")
    birth, *steps = read(tape)
    number = next(n for n, step in enumerate(steps) if isinstance(step, TapeStep) and step.answers)
    changed = steps[number]
    assert isinstance(changed, TapeStep)
    answers = [["Close", "bored", "", ""], *changed.answers[1:]]
    steps[number] = msgspec.structs.replace(changed, answers=answers)
    with pytest.raises(CheckFailed) as caught:
        play(written(tmp_path / "tape", [birth, *steps]))
    assert caught.value.expected == "Close(reason=bored)"
    assert caught.value.at.startswith(f"event {number + 1} of node `1`, at 0.0")
    *before, head, last = caught.value.story.splitlines()
    assert len(before) == number + 1
    assert head == "and the one that differs:"
    assert "-> Close(reason=bored)" in last


@pytest.mark.slow
@pytest.mark.parametrize("what", ["left out", "added", "asked", "not asked"])
def test_nothing_may_be_missing(taped, tmp_path, what):
    """Neither an event, nor a question to the world."""
    tape = taped(algorithm="fl-gan").checkpoint("1").with_name("machine.tape")
    birth, *steps = read(tape)
    number = next(n for n, step in enumerate(steps) if isinstance(step, TapeStep) and step.asked)
    step = steps[number]
    assert isinstance(step, TapeStep)
    match what:
        case "left out":
            del steps[number]
        case "added":
            steps.insert(number, step)
        case "asked":
            steps[number] = msgspec.structs.replace(step, asked=[*step.asked, ("knows", True)])
        case "not asked":
            steps[number] = msgspec.structs.replace(step, asked=[])
    with pytest.raises(CheckFailed):
        play(written(tmp_path / "tape", [birth, *steps]))


def test_a_tape_that_was_cut_short_is_played_as_far_as_it_goes(taped, tmp_path):
    """As when the node was killed."""
    tape = taped(algorithm="fl-gan").checkpoint("1").with_name("machine.tape")
    whole = play(tape)
    (tmp_path / "torn").write_bytes(tape.read_bytes()[:-1])
    assert play(tmp_path / "torn").events == whole.events - 1


@pytest.mark.parametrize("data", [b"", b"\0\0\0\1\xc1", b"\0\0\0\2\x91\xa0", b"no tape at all"])
def test_what_is_no_tape_is_one_line(tmp_path, data):
    (tmp_path / "tape").write_bytes(data)
    with pytest.raises(RecordError, match="the recording"):
        play(tmp_path / "tape")


def test_a_tape_of_another_version_names_who_wrote_it(taped, tmp_path):
    birth, *_ = read(taped(algorithm="fl-gan").checkpoint("1").with_name("machine.tape"))
    assert isinstance(birth, TapeHeader)
    made_by = {"p2pgan": "9.9"}
    newer = msgspec.structs.replace(birth, version=99, made_by=made_by)
    with pytest.raises(RecordError, match=r"a newer version .*play it with p2pgan 9\.9"):
        play(written(tmp_path / "tape", [newer]))


def test_without_a_tape_the_setting_is_named(tmp_path):
    with pytest.raises(RecordError, match=r"`--set daemon\.tape_mb=100`"):
        next(play_run(RunDirectory(tmp_path)))


def test_what_was_played_is_told_in_a_line():
    played = Played(Path("a/machine.tape"), "1", 1200, 3400, 2.5, "it is full")
    assert str(played) == (
        "node 1: 3,400 instructions are the same after 1,200 events in 2.5 s (machine.tape); "
        "the tape ends early: it is full"
    )
    assert played.to_dict()["path"] == "a/machine.tape"
