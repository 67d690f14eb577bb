import bz2
import gzip
import io
import lzma
import zipfile

import pytest

from p2pgan.errors import RecordError
from p2pgan.record import parts
from p2pgan.record.reader import Follower, merged, read
from p2pgan.record.schema import PeerJoined


def zipped(data):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("events.jsonl", data)
    return file.getvalue()


@pytest.fixture
def log(tmp_path, writer_at):
    with writer_at(tmp_path / "events.jsonl") as writer:
        for peer in ("Zoë", 'a}{"b', "}{"):
            writer.write(PeerJoined(peer=peer))
    return tmp_path / "events.jsonl"


@pytest.mark.parametrize(
    ("suffix", "save"),
    [
        (".gz", lambda data: gzip.compress(data[:200]) + gzip.compress(data[200:-1])),
        (".bz2", bz2.compress),
        (".xz", lzma.compress),
        (".zip", zipped),
        ("", lambda data: data.decode().encode("utf-16")),
        ("", lambda data: data.decode().encode("utf-8-sig")),
        ("", lambda data: data.decode().encode("cp1252")),
        ("", lambda data: data.replace(b"\n", b"\r")),
        ("", lambda data: data.replace(b"\n", b"\r\n \r\n")),
        ("", lambda data: data.replace(b"\n", b"", 1)),
        ("", bytes.rstrip),
    ],
)
def test_a_log_that_was_saved_again_is_read_followed_and_continued(log, writer_at, suffix, save):
    records, data = list(read(log)), log.read_bytes()
    log.unlink()
    log.with_name(log.name + suffix).write_bytes(save(data))
    follower = Follower(log)
    assert list(read(log)) == follower.poll() == records
    with writer_at(log) as writer:
        writer.write(PeerJoined(peer="late"))
    assert [record.seq for record in read(log)] == [0, 1, 2, 3]
    assert [record.seq for record in follower.poll()] == [3]


def test_a_record_counts_once_before_and_after_its_line_end(log):
    data, follower, seen = log.read_bytes(), Follower(log), []
    for end in range(len(data) + 1):
        log.write_bytes(data[:end])
        seen += follower.poll()
    assert seen == list(read(log))


def test_a_file_that_is_cut_short_says_so(log, caplog):
    log.write_bytes(gzip.compress(log.read_bytes())[:-10])
    assert len(list(read(log))) == 2
    assert "cut short" in caplog.text


def test_an_endless_line_is_refused(log, monkeypatch):
    monkeypatch.setattr(parts, "LINE_BYTES_MAX", 1000)
    log.write_bytes(gzip.compress(b"x" * 2000))
    with pytest.raises(RecordError, match="more than 1000 bytes"):
        list(read(log))


@pytest.mark.parametrize(
    ("name", "cause"), [(b"other", "`other` after run `trial`"), (b"trial", "a second run")]
)
@pytest.mark.parametrize("reader", [read, lambda log: Follower(log).poll()])
def test_two_runs_in_one_file_are_refused(log, reader, name, cause):
    log.write_bytes(log.read_bytes() + log.read_bytes().replace(b"trial", name))
    with pytest.raises(RecordError, match=f"{cause}.*line 4"):
        list(reader(log))


def test_logs_of_two_runs_side_by_side_are_noted(log, caplog):
    log.with_name("b").write_bytes(log.read_bytes().replace(b"trial", b"other"))
    list(merged([log, log.with_name("b")]))
    assert "`trial` and `other`" in caplog.text


def test_a_doubled_line_is_noted(log, caplog):
    log.write_bytes(log.read_bytes() + log.read_bytes().splitlines()[-1])
    assert len(list(read(log))) == 4
    assert "the same `seq`" in caplog.text


@pytest.mark.parametrize("cut", [0, 21])
@pytest.mark.parametrize(("end", "encoding"), [("", "utf-8"), (" \r", "utf-8"), ("\n", "utf-16")])
def test_only_a_record_that_is_cut_is_lost(log, end, encoding, cut):
    records = list(read(log))
    data = log.read_bytes().decode().replace("\n", end).encode(encoding)
    log.write_bytes(data[: len(data) - cut])
    assert list(read(log)) == (records[:-1] if cut else records)
