"""Parts of a log that grows, and deaths at every moment of changing from one to the next."""

import os
import threading
import zlib
from pathlib import Path

import pytest

from p2pgan.record.parts import is_there, old_parts
from p2pgan.record.reader import Follower, read
from p2pgan.record.schema import PeerJoined
from p2pgan.record.writer import LogFile, Packer


class Death(BaseException):
    """The process ends here."""


@pytest.fixture
def in_turn(monkeypatch):
    """Old parts are compressed at once, by whoever writes."""
    monkeypatch.setattr(Packer, "start", Packer._pack_all)
    monkeypatch.setattr(os, "setpriority", lambda *_: None)


def lines(first, count):
    """Whole records of two nodes."""
    return [
        b'{"schema":"1.0","kind":"peer_joined","run":"r","node":"n%d","seq":%d,'
        b'"wall":"2031-05-06T07:08:09Z","time_s":1.5,"clock":0,"peer":"x"}\n'
        % (number % 2, number // 2)
        for number in range(first, first + count)
    ]


def names(path):
    """Of the files beside a log, itself included."""
    return sorted(file.name for file in path.parent.iterdir())


def test_a_log_goes_on_in_new_parts(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    follower, followed = Follower(path), []
    for start in range(3):
        with writer_at(path) as writer:
            writer.part_at(1000)
            for number in range(20):
                writer.write(PeerJoined(peer="x"), node=None if number % 2 else f"n{start + 1}")
                followed += follower.poll()
    records = list(read(path))
    assert followed == records
    assert len(records) == 60
    assert [r.seq for r in records if r.node == "n0"] == list(range(30))
    assert list(old_parts(path)) == list(range(1, len(old_parts(path)) + 1))
    assert len(old_parts(path)) > 5
    assert path.stat().st_size < 1000


def test_the_numbers_of_a_node_go_on_from_an_older_part(tmp_path, writer_at):
    path = tmp_path / "events.jsonl"
    with writer_at(path) as writer:
        writer.part_at(200)
        for node in ("n1", "n2", "n2", "n0"):
            writer.write(PeerJoined(peer="x"), node=node)
    assert path.stat().st_size == 0
    with writer_at(path) as writer:
        for node in ("n0", "n1", "n2", "n3"):
            writer.write(PeerJoined(peer="x"), node=node)
    assert [(r.node, r.seq) for r in read(path)][4:] == [("n0", 1), ("n1", 1), ("n2", 2), ("n3", 0)]


@pytest.mark.usefixtures("in_turn")
def test_old_parts_are_compressed(tmp_path):
    log = LogFile(tmp_path / "events.jsonl")
    log.part_bytes = 10_000
    log.open()
    for gulp in range(4):
        log.append(b"".join(lines(gulp * 100, 100)))
    log.close()
    assert names(tmp_path / "events.jsonl") == [
        *(f"events.000{number}.jsonl.gz" for number in (1, 2, 3, 4)),
        "events.jsonl",
    ]
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < 60_000 / 10
    assert [record.seq for record in read(tmp_path / "events.jsonl")] == [
        number // 2 for number in range(400)
    ]


@pytest.mark.slow
@pytest.mark.usefixtures("in_turn")
def test_nothing_is_lost_or_doubled_whenever_the_process_dies(tmp_path, monkeypatch):
    """At each of the calls that change what lies where, and then once more while it goes on."""
    left = 0
    opened = []

    def mortal(owner, name):
        call = getattr(owner, name)

        def dying(*args, **named):
            nonlocal left
            left -= 1
            if left == 0:
                raise Death
            result = call(*args, **named)
            if name == "open":
                opened.append(result)
            return result

        monkeypatch.setattr(owner, name, dying)

    for owner, name in (
        *((Path, name) for name in ("open", "rename", "replace", "unlink")),
        (os, "fsync"),
    ):
        mortal(owner, name)
    deaths = 0
    for moment in range(1, 100):
        path = tmp_path / str(moment) / "events.jsonl"
        written = []
        for _ in range(3):
            left = moment
            is_dead = False
            try:
                log = LogFile(path)
                log.part_bytes = 1000
                log.open()
                for line in lines(len(written), 20):
                    written.append(line)  # the file takes a line whole before anything else happens
                    log.append(line)
            except Death:
                is_dead = True
            left = 0
            while opened:
                opened.pop().close()
            there = [record.seq for record in read(path)] if is_there(path) else []
            assert len(written) - 1 <= len(there) <= len(written)
            assert there == [number // 2 for number in range(len(there))]
            del written[len(there) :]
            deaths += is_dead
        if not is_dead:
            break
    assert deaths > 20


def test_compressing_is_given_up_when_the_log_is_closed(tmp_path, monkeypatch):
    has_begun, is_closed = threading.Event(), threading.Event()
    compressobj = zlib.compressobj

    def slow(**named):
        has_begun.set()
        is_closed.wait()
        return compressobj(**named)

    monkeypatch.setattr(zlib, "compressobj", slow)
    log = LogFile(tmp_path / "events.jsonl")
    log.part_bytes = 1000
    log.append(b"".join(lines(0, 10)))
    has_begun.wait()
    stop = log._packer.stop
    closing = threading.Thread(target=stop)
    closing.start()
    while log._packer._is_wanted:
        pass
    is_closed.set()
    closing.join()
    log.close()
    assert names(tmp_path / "events.jsonl") == ["events.0001.jsonl", "events.jsonl"]


def test_a_disk_that_moves_nothing_gets_one_long_part(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(30, "Read-only file system")

    monkeypatch.setattr(Path, "rename", refuse)
    log = LogFile(tmp_path / "events.jsonl")
    log.part_bytes = 100
    for line in lines(0, 4):
        log.append(line)
    log.close()
    assert len(list(read(tmp_path / "events.jsonl"))) == 4
