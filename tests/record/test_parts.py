"""Old parts of a log: found, read in order, and followed while they are moved and compressed."""

import bz2
import gzip
import io
import lzma
import zipfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.errors import RecordError
from p2pgan.record import parts
from p2pgan.record.parts import LogLines, is_there, old_part, old_parts, packed
from p2pgan.record.reader import Follower, merged, read
from p2pgan.record.schema import PeerJoined


def pack(part):
    """As the writer does, in one go."""
    packed(part).write_bytes(gzip.compress(part.read_bytes()))
    part.unlink()


def everything(lines):
    """All that there is for now."""
    return b"".join(chunk.lines for chunk in iter(lines.take, None))


def test_parts_are_found_by_number(tmp_path):
    log = tmp_path / "events.jsonl"
    for name in (
        *("events.jsonl", "events.0002.jsonl", "events.0010.jsonl.gz", "events.0001.jsonl.gz"),
        *("events.0002.jsonl.gz", "events.jsonl.gz", "xevents.0003.jsonl", "events.0004.jsonl.gz~"),
    ):
        (tmp_path / name).touch()
    (tmp_path / "events.0005.jsonl").mkdir()
    assert [(number, path.name) for number, path in old_parts(log).items()] == [
        (1, "events.0001.jsonl.gz"),
        (2, "events.0002.jsonl"),
        (10, "events.0010.jsonl.gz"),
    ]
    assert old_part(log, 2).name == "events.0002.jsonl"
    assert old_parts(tmp_path / "nowhere" / "events.jsonl") == {}


def test_a_log_of_old_parts_alone_is_there(tmp_path):
    log = tmp_path / "events.jsonl"
    assert not is_there(log)
    old_part(log, 1).touch()
    assert is_there(log)


@pytest.mark.parametrize("size", [1, 7, 100_000])
def test_a_line_may_be_longer_than_what_is_read_at_once(tmp_path, monkeypatch, size):
    monkeypatch.setattr(parts, "CHUNK_BYTES", size)
    monkeypatch.setattr(parts, "PACKED_CHUNK_BYTES", size)
    log = tmp_path / "events.jsonl"
    old_part(log, 1).write_bytes(b"one\n" + b"2" * 50 + b"\n")
    old_part(log, 2).write_bytes(b"three\n\nfive\ntorn")
    pack(old_part(log, 2))
    log.write_bytes(b"six\nto")
    lines = LogLines(log)
    assert everything(lines) == b"one\n" + b"2" * 50 + b"\nthree\n\nfive\nsix\n"
    assert lines.offset == 4


def test_lines_are_numbered_in_their_part(tmp_path, monkeypatch):
    monkeypatch.setattr(parts, "CHUNK_BYTES", 4)
    log = tmp_path / "events.jsonl"
    old_part(log, 3).write_bytes(b"a\nb\nc\n")
    log.write_bytes(b"d\n")
    chunks = list(iter(LogLines(log).take, None))
    assert [(chunk.path, chunk.first, chunk.number) for chunk in chunks] == [
        (old_part(log, 3), 1, 2),
        (old_part(log, 3), 3, 1),
        (log, 1, 1),
    ]


@pytest.mark.always
@given(steps=st.lists(st.sampled_from(["write", "tear", "move", "begin", "pack", "take", "read"])))
def test_nothing_is_lost_or_doubled_whatever_happens_between_two_looks(tmp_path_factory, steps):
    """The writer may move the part that is read, several times, and compress it half read."""
    log = tmp_path_factory.mktemp("log") / "events.jsonl"
    written, taken = b"", b""
    lines = LogLines(log)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(parts, "CHUNK_BYTES", 8)
        patched.setattr(parts, "PACKED_CHUNK_BYTES", 8)
        for number, step in enumerate(steps):
            old = old_parts(log)
            whole = written[: written.rfind(b"\n") + 1]
            match step:
                case "write" | "tear":
                    text = b"%d" % number + (b"\n" if step == "write" else b"")
                    with log.open("ab") as file:
                        file.write(text)
                    written += text
                case "move" if log.exists() and written == whole:
                    log.rename(old_part(log, max(old, default=0) + 1))
                case "begin":
                    log.touch()
                case "pack" if plain := [path for path in old.values() if path.suffix == ".jsonl"]:
                    pack(plain[0])
                case "take":
                    chunk = lines.take()
                    taken += chunk.lines if chunk else b""
                case "read":
                    assert everything(LogLines(log)) == whole
        taken += everything(lines)
    assert taken == written[: written.rfind(b"\n") + 1]


def zipped(data, method=zipfile.ZIP_DEFLATED):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", method) as archive:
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


@pytest.mark.parametrize("method", [zipfile.ZIP_DEFLATED, zipfile.ZIP_LZMA, zipfile.ZIP_ZSTANDARD])
def test_a_damaged_zip_file_is_refused_whatever_its_compression(log, method):
    whole, start = zipped(log.read_bytes(), method), 30 + len("events.jsonl")
    log.write_bytes(whole[: start + 4] + 20 * b"\xff" + whole[start + 24 :])
    with pytest.raises(RecordError):
        list(read(log))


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
    ("name", "cause"), [(b"other", "`trial`.*`other`"), (b"trial", "a second run")]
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
