"""What a machine was told, on its way to a file."""

import threading
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from p2pgan.errors import LocalProtocolError
from p2pgan.node import tape as module
from p2pgan.node.replay import read
from p2pgan.node.roles import machine_inputs
from p2pgan.node.tape import (
    EVENTS,
    End,
    Spool,
    Tape,
    TapeHeader,
    TapeStep,
    event_of,
    is_same,
    listening,
    names_of,
    next_tape,
    plain,
    tapes_of,
)
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import DIGEST_BYTES, Chunk, Member, Ping
from p2pgan.protocol.settings import SumSettings
from tests.node.seats import seat_of
from tests.sim.lockstep.untrained import small_plan

BIRTH = TapeHeader(
    made_by={}, node="a", run="r", boot="b", config={}, data="digits", overlay="", known=None,
    sealed=None, gives_sums=None, is_fresh=False,
)  # fmt: skip
EVENT = ev.TimerFired(name="probe")


class Machine:
    """Answers that it closes, or raises."""

    error: Exception | None = None

    def handle(self, event, now):
        if self.error is not None:
            raise self.error
        return [do.Close(reason=f"{now}")]


def step(name="x"):
    return TapeStep(now=1.0, event=["TimerFired", name], asked=[], answers=[])


def test_all_that_passes_is_written(tmp_path):
    machine = Machine()
    with Tape(tmp_path / "a", lambda: BIRTH, 10_000) as tape:
        heard = tape.through(machine)
        assert heard.handle(EVENT, 1.5) == [do.Close(reason="1.5")]
        machine.error = LocalProtocolError(expected="a", got="b", at="c")
        with pytest.raises(LocalProtocolError):
            heard.handle(EVENT, 2.0)
    told = {"event": ["TimerFired", "probe"], "asked": []}
    error = "LocalProtocolError: expected a, got b - at c"
    assert list(read(tmp_path / "a" / "machine.tape")) == [
        BIRTH,
        TapeStep(now=1.5, answers=[["Close", "1.5", "", ""]], **told),
        TapeStep(now=2.0, answers=[], error=error, **told),
    ]
    assert tape.problem == ""


def test_without_room_nobody_listens_and_nothing_is_written(tmp_path):
    """As daemons are by default."""
    machine = Machine()
    with Tape(tmp_path, lambda: BIRTH, 0) as tape:
        assert tape.through(machine) is machine
    assert list(tmp_path.iterdir()) == []


def test_a_full_tape_ends_cleanly_and_says_so(tmp_path):
    with Tape(tmp_path, lambda: BIRTH, 300) as tape:
        for _ in range(100):
            tape.through(Machine()).handle(EVENT, 1.0)
    *_, before, last = read(tmp_path / "machine.tape")
    assert isinstance(before, TapeStep)
    assert last == End(reason=tape.problem)
    assert "full" in tape.problem
    assert (tmp_path / "machine.tape").stat().st_size < 400


def test_a_disk_that_refuses_costs_the_tape_and_nothing_else(tmp_path):
    (tmp_path / "file").write_text("")
    spool = Spool(tmp_path / "file" / "tape", 1000)
    spool.close()
    spool.add(step())
    assert spool.problem


def test_nobody_waits_for_a_disk_that_hangs(tmp_path, monkeypatch):
    """What waits in memory is bounded: then the tape ends."""
    monkeypatch.setattr(module, "WAITING_MAX_BYTES", 1000)
    monkeypatch.setattr(module, "CLOSE_S", 0.0)
    goes_on = threading.Event()

    class Hanging(type(tmp_path)):  # type: ignore[misc]
        def open(self, *arguments):
            goes_on.wait()
            return super().open(*arguments)

    spool = Spool(Hanging(tmp_path / "tape"), 10**6)
    for _ in range(100):
        spool.add(step("x" * 100))
    spool.close()
    assert spool.problem == "the disk could not follow"
    goes_on.set()
    spool._thread.join()
    assert [type(part) for part in read(tmp_path / "tape")][-2:] == [TapeStep, End]


def test_every_start_has_a_tape_of_its_own(tmp_path):
    names = []
    for _ in range(3):
        path = next_tape(tmp_path)
        path.write_bytes(b"")
        names.append(path.name)
    assert names == ["machine.tape", "machine-2.tape", "machine-3.tape"]
    assert [path.name for path in tapes_of(tmp_path)] == names


CHUNK = Chunk(
    clock=3,
    exchange="a.1",
    nets=("G",),
    round=1,
    begin=0,
    end=8,
    total_bytes=8,
    digest=bytes(DIGEST_BYTES),
)


def through_msgpack(value):
    return msgspec.msgpack.decode(msgspec.msgpack.encode(plain(value)))


@pytest.mark.parametrize(
    "event",
    [
        ev.Started(pid=7, address="tcp://h:1"),
        ev.Received(route=b"\xff", message=CHUNK, payload=bytes(8), finite=False, caller="a"),
        ev.Answered(
            peer="a", message=Ping(clock=1, number=2, digest=b"", rumors=(Member(node="b"),))
        ),
        ev.TrainingDone(iterations=3, loss_g=0.5),
        ev.MixingDone(weights=(("a.1", 0.25), ("b.1", 0.5))),
        ev.Generated(payloads=(bytes(4), bytes(8))),
        ev.Relayed(parcels=(("a", bytes(4)), ("b", b""))),
        ev.PauseRequested(),
    ],
    ids=lambda event: type(event).__name__,
)
def test_an_event_comes_back_as_it_was(event):
    """Numbers of networks as zeros, which these have from the beginning."""
    assert event_of(through_msgpack(event)) == event


def test_no_number_of_a_network_is_kept():
    secret = b"\x01\x02\x03\x04" * 5
    arrival = Arrival(peer="a", exchange="a.1", nets=("G",), round=1, data=secret)
    told = [
        ev.Received(route=b"r", message=CHUNK, payload=memoryview(secret)),
        ev.Packed(data=secret),
        do.Mix(arrivals=(arrival,), kept={"b.1": secret}),
        do.SendVector(peer="a", exchange="a.1", nets=("G",), round=1, clock=1, data=secret),
        do.Learn(iteration=1, feedback=(do.Feedback(slot=0, data=secret),)),
    ]
    for value in told:
        kept = msgspec.msgpack.encode(plain(value))
        assert secret not in kept
        assert bytes([len(secret)]) in kept


@pytest.mark.parametrize(
    "told",
    [
        ["Danced"],
        ["TimerFired"],
        ["TimerFired", 3],
        ["Packed", -1, 0, ""],
        ["Packed", 2**40, 0, ""],
    ],
)
def test_what_is_no_event_of_ours_is_refused(told):
    with pytest.raises(ValueError):  # noqa: PT011 - msgspec's is one, and says what is wrong
        event_of(told)


def test_every_event_has_a_name():
    assert {kind.__name__ for kind in ev.WorkDone.__subclasses__()} < EVENTS.keys()
    assert names_of("SetTimer") == ("name", "at_s")
    assert names_of("Danced") == ()


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        (0.1 + 0.2, 0.3, True),
        (float("nan"), float("nan"), True),
        (1.0, 1.001, False),
        ([1.0, {"a": 0.3}], [1.0, {"a": 0.1 + 0.2}], True),
        ({"a": 1}, {"b": 1}, False),
        ([1], [1, 2], False),
        ("a", 1, False),
        (None, ["a"], False),
    ],
)
def test_values_are_the_same_but_for_their_last_digits(one, other, same):
    assert is_same(one, other) is same


def heard(ask, **changes):
    """Returns a peer's settings with some `changes`, whose callbacks go through `ask`."""
    plan, seat = small_plan("algorithm=gossip"), seat_of("1", Path())
    settings = machine_inputs(plan, plan.overlay, seat).settings
    return listening(replace(settings, **changes), ask)


def noting(noted):
    def ask(name, compute):
        noted.append((name, compute()))
        return noted[-1][1]

    return ask


def summing(masks):
    return SumSettings(masks=masks, bytes=8, most=9, gives=True, ways=2, is_hub=False)


@pytest.mark.parametrize(
    ("name", "arguments", "kept"),
    [
        ("accepts", (b"public", "node"), b"answer"),
        ("key", ({"a": b"public"}, "boot"), b"answer"),
        ("mask", (b"words", {"a": b"public"}), 6),
        ("total", ([(b"words", b"key")],), b"answer"),
        ("learn", (b"total",), b"answer"),
    ],
)
def test_a_secure_sum_is_recorded_without_its_masked_words(name, arguments, kept):
    masks, noted = Mock(**{f"{name}.return_value": b"answer"}), []
    wrapped = heard(noting(noted), common=summing(masks)).common.masks
    assert getattr(wrapped, name)(*arguments) == b"answer"
    getattr(masks, name).assert_called_once_with(*arguments)
    assert noted == [(name, kept)]


def test_a_replay_takes_keys_and_sizes_from_the_tape_and_computes_nothing():
    real, tape = Mock(), {"public": b"key", "mask": 3, "encode": 5}
    found = heard(lambda name, _: tape[name], common=summing(real), encode=real, encoded_max=9)
    assert found.common.masks.public == b"key"
    assert (found.common.masks.mask(b"words", {}), found.encode("a")) == (bytes(3), bytes(5))
    assert not real.mock_calls


def test_encoded_changes_are_sent_whole_and_recorded_by_their_size():
    noted = []
    found = heard(noting(noted), encode=lambda *to: "".join(to).encode(), encoded_max=9)
    assert found.encode("a", "bc") == b"abc"
    assert noted == [("encode", 3)]


def test_an_inspection_gets_its_round_and_its_verdict_is_recorded():
    noted = []
    found = heard(noting(noted), inspect=lambda arrival, round: f"{arrival} in {round}")
    assert found.inspect("large", 4) == "large in 4"
    assert noted == [("inspect", "large in 4")]
