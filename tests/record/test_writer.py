"""Appending records, also to a log that is there, and to a disk that does not take them."""

import errno
import json
import os
import resource
import threading
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from p2pgan.errors import RecordError
from p2pgan.record import writer as behind
from p2pgan.record.reader import read
from p2pgan.record.schema import PeerJoined, PeerLost, Scores
from p2pgan.record.writer import EncodedRecord, RecordWriter, WriteBehind

FULL = Path("/dev/full")
needs_full_disk = pytest.mark.skipif(not FULL.exists(), reason="no /dev/full on this system")


def lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_a_line_has_the_contracted_fields_in_their_order(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        writer.write(PeerLost(peer="n1", reason="left"), clock=4)
    assert path.read_text() == (
        '{"schema":"1.0","kind":"peer_lost","run":"trial","node":"n0","seq":0,'
        '"wall":"2031-05-06T07:08:09Z","time_s":1.5,"clock":4,"peer":"n1","reason":"left"}\n'
    )


def test_fields_that_do_not_apply_are_left_out(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        writer.write(Scores(round=1, iterations=20, samples=500, ms=2.5))
    (line,) = lines(path)
    assert "fid" not in line
    assert line["ms"] == 2.5


def test_seq_counts_for_each_node(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        for node in (None, "n1", "", "n1", None):
            writer.write(PeerJoined(peer="n9"), node=node)
    assert [(line["node"], line["seq"]) for line in lines(path)] == [
        ("n0", 0),
        ("n1", 0),
        ("", 0),
        ("n1", 1),
        ("n0", 1),
    ]


def test_wall_time_is_utc_whatever_the_clock_says(tmp_path):
    path = tmp_path / "events.jsonl"
    there = datetime(2031, 5, 6, 9, 0, tzinfo=timezone(timedelta(hours=2)))
    with RecordWriter(path, "r", "n0", wall=lambda: there, time_s=lambda: 0) as writer:
        writer.write(PeerJoined(peer="n1"))
    assert lines(path)[0]["wall"] == "2031-05-06T07:00:00Z"


def test_each_line_is_out_at_once(tmp_path, writer_at):
    path = tmp_path / "deep" / "events.jsonl"
    writer = writer_at(path)
    writer.write(PeerJoined(peer="n1"))
    assert len(lines(path)) == 1
    writer.close()


def test_lines_may_wait_for_each_other(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    with writer_at(path, flush_every=3) as writer:
        counts = []
        for _ in range(4):
            writer.write(PeerJoined(peer="n1"))
            counts.append(len(lines(path)))
        assert counts == [0, 0, 3, 3]
    assert len(lines(path)) == 4


@pytest.mark.parametrize("torn", ["", '{"schema":"1.0","ki', "\0\0\0"])
def test_a_log_is_continued(tmp_path, writer_at, torn):
    """A daemon that was killed and started again must not spoil its own log."""
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        for node in ("n0", "n0", "n1"):
            writer.write(PeerJoined(peer="n9"), node=node)
    with path.open("a") as file:
        file.write(torn)
    with writer_at(path) as writer:
        writer.write(PeerJoined(peer="n8"))
        writer.write(PeerJoined(peer="n8"), node="n1")
    assert [(r.node, r.seq) for r in read(path)] == [
        ("n0", 0),
        ("n0", 1),
        ("n1", 0),
        ("n0", 2),
        ("n1", 1),
    ]


def test_a_file_that_is_no_log_is_left_alone(tmp_path, writer_at):
    path = tmp_path / "notes.txt"
    path.write_text("buy milk\n")
    with pytest.raises(RecordError, match=r"notes\.txt: line 1"):
        writer_at(path)
    assert path.read_text() == "buy milk\n"


@needs_full_disk
def test_a_full_disk_is_said_once(writer_at):
    """Training goes on without a log; an error a line would drown everything else."""
    writer = writer_at(FULL)
    with pytest.raises(RecordError, match=r"No space left on device - at /dev/full .*--out"):
        writer.write(PeerJoined(peer="n1"))
    writer.write(PeerJoined(peer="n2"))
    writer.close()
    assert writer.lost == 2


def test_what_did_not_fit_is_cut_off_and_the_log_goes_on(tmp_path, writer_at):
    """A limit on file sizes stands for a disk that fills up in the middle of a line."""
    path = tmp_path / "events.jsonl"
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    writer = writer_at(path)
    writer.write(PeerJoined(peer="n1"))
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 40, hard))
        with pytest.raises(RecordError, match="File too large"):
            writer.write(PeerJoined(peer="n2"))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    writer.write(PeerJoined(peer="n3"))
    writer.close()
    assert [record.seq for record in read(path)] == [0, 2]
    assert writer.lost == 1


def test_half_a_line_that_could_not_be_cut_off_is_before_the_next_one(
    tmp_path, writer_at, monkeypatch
):
    """A disk that fails takes back nothing either."""
    path = tmp_path / "events.jsonl"
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    writer = writer_at(path)
    writer.write(PeerJoined(peer="n1"))

    def refuse(number, size):
        raise OSError(5, "Input/output error")

    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 40, hard))
        with monkeypatch.context() as patched:
            patched.setattr(os, "ftruncate", refuse)
            with pytest.raises(RecordError, match="File too large"):
                writer.write(PeerJoined(peer="n2"))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert not path.read_bytes().endswith(b"\n")
    writer.write(PeerJoined(peer="n3"))
    writer.close()
    assert [record.seq for record in read(path)] == [0, 2]


def test_a_file_that_there_is_no_room_for_is_made_later(tmp_path, writer_at, monkeypatch):
    path = tmp_path / "events.jsonl"

    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(Path, "open", refuse)
        writer = writer_at(path)
        with pytest.raises(RecordError, match="No space left"):
            writer.write(PeerJoined(peer="n1"))
        writer.write(PeerJoined(peer="n2"))
    writer.write(PeerJoined(peer="n3"))
    writer.close()
    assert [record.seq for record in read(path)] == [2]
    assert writer.lost == 2


def test_a_torn_line_that_cannot_be_cut_off_at_the_opening_is_cut_off_later(
    tmp_path, writer_at, monkeypatch
):
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        writer.write(PeerJoined(peer="n1"))
    with path.open("a") as file:
        file.write('{"schema":"1.0","ki')

    def refuse(number, size):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(os, "ftruncate", refuse)
        writer = writer_at(path)
    writer.write(PeerJoined(peer="n2"))
    writer.close()
    assert [record.seq for record in read(path)] == [0, 1]


@pytest.mark.parametrize("place", ["/proc/none/events.jsonl", "/proc/version/events.jsonl"])
def test_a_place_that_cannot_be_written_is_named(writer_at, place):
    with pytest.raises(RecordError, match=f"at {place}"):
        writer_at(Path(place))


def test_closing_twice_is_closing_once(tmp_path, writer_at):
    writer = writer_at(tmp_path / "events.jsonl")
    writer.close()
    writer.close()


@needs_full_disk
def test_a_failure_at_closing_is_said_too(writer_at):
    writer = writer_at(FULL, flush_every=100)
    writer.write(PeerJoined(peer="n1"))
    with pytest.raises(RecordError, match="No space left"):
        writer.close()


class Disk:
    """Takes lines, unless it hangs or is full."""

    def __init__(self):
        self.works = threading.Event()
        self.works.set()
        self.is_full = False
        self.written = b""

    def append(self, lines):
        """As `LogFile.append`."""
        self.works.wait()
        if self.is_full:
            raise OSError(28, "No space left on device")
        self.written += lines


@pytest.fixture
def disk():
    return Disk()


@pytest.fixture
def log(disk, monkeypatch):
    """Patient for a moment only, so that the tests need not be."""
    log = WriteBehind(disk.append)
    yield log
    disk.works.set()
    log.close()


def line(number, *, is_lesser=False):
    return EncodedRecord(
        b"%d\n" % number, "round_finished" if is_lesser else "vector_sent", is_lesser
    )


def test_what_is_settled_is_written(log, disk):
    for number in range(100):
        log.add([line(number)])
        log.settle(None)
        assert disk.written.endswith(b"%d\n" % number)


def test_a_disk_that_hangs_is_waited_for_once(log, disk):
    disk.works.clear()
    log.add([line(1)])
    log.settle(0.001)
    assert log.is_late
    for number in range(2, 50):
        log.add([line(number)])
        log.settle(3600)  # who waited here would never come back
    disk.works.set()
    log.settle(None)
    assert disk.written == b"".join(b"%d\n" % number for number in range(1, 50))


def test_of_many_that_wait_the_lesser_ones_are_left_out_and_counted(log, disk, monkeypatch):
    monkeypatch.setattr(behind, "WAITING_MAX", 10)
    disk.works.clear()
    log.add([line(0)])
    log.settle(0.001)
    for number in range(1, 100):
        log.add([line(number, is_lesser=number % 2 == 1)])
    assert log.take_dropped() == {}
    disk.works.set()
    log.settle(None)
    numbers = [int(number) for number in disk.written.split()]
    assert [number for number in numbers if number % 2 == 0] == list(range(0, 100, 2))
    dropped = log.take_dropped()
    assert dropped == {"round_finished": 100 - len(numbers)}
    assert dropped["round_finished"] > 40
    assert log.take_dropped() == {}


def test_who_adds_waits_before_others_are_lost(log, disk, monkeypatch):
    monkeypatch.setattr(behind, "KEPT_MAX", 3)
    disk.works.clear()

    def add_all():
        for number in range(10):
            log.add([line(number)])

    adding = threading.Thread(target=add_all)
    adding.start()
    adding.join(0.01)
    assert adding.is_alive()
    disk.works.set()
    adding.join()
    log.settle(None)
    assert disk.written == b"".join(b"%d\n" % number for number in range(10))


def test_a_failure_is_told_once_until_a_write_goes_well(log, disk):
    for _ in range(2):
        disk.is_full = True
        log.add([line(1), line(2)])
        with pytest.raises(OSError, match="No space"):
            log.settle(None)
        log.add([line(3)])
        log.settle(None)
        disk.is_full = False
        log.add([line(4)])
        log.settle(None)
    assert log.lost == 6
    assert disk.written == b"4\n4\n"


def test_a_log_that_is_none_is_a_failure_too():
    def refuse(lines):
        raise RecordError(expected="a record", got=str(lines), at="here")

    log = WriteBehind(refuse)
    log.add([line(1)])
    with pytest.raises(RecordError, match="a record"):
        log.settle(None)
    log.close()


def test_closing_writes_what_waits(disk):
    log = WriteBehind(disk.append)
    log.close()
    log = WriteBehind(disk.append)
    log.add([line(number) for number in range(5)])
    log.close()
    log.close()
    assert disk.written == b"0\n1\n2\n3\n4\n"


def test_a_mistake_of_ours_costs_the_lines_at_hand_and_holds_up_nobody(monkeypatch):
    monkeypatch.setattr(threading, "excepthook", lambda told: None)
    written = []

    def append(lines):
        if not written:
            written.append(b"")
            raise RuntimeError("can't start new thread")
        written.append(lines)

    log = WriteBehind(append)
    log.add([line(1)])
    log.settle(None)
    log.add([line(2)])
    log.settle(None)
    log.close()
    assert (log.lost, written) == (1, [b"", b"2\n"])
