"""A file that is written is the old one or the new one, whatever goes wrong."""

import errno
import os
import stat
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pgan.errors import CheckpointError, RecordError
from p2pgan.files import POINTS, WITHOUT_LINKS, made_whole, remove_parts, write_atomic


def test_writes_and_replaces(tmp_path):
    path = tmp_path / "a" / "b" / "file.bin"
    write_atomic(path, b"old", RecordError)
    write_atomic(path, b"", RecordError)
    assert path.read_bytes() == b""
    write_atomic(path, b"newer", RecordError)
    assert path.read_bytes() == b"newer"
    assert list(path.parent.iterdir()) == [path]


def test_a_leftover_of_a_crash_does_not_hinder(tmp_path):
    leftover = tmp_path / f".file.{os.getpid()}.part"
    leftover.write_bytes(b"half of a much longer content")
    write_atomic(tmp_path / "file", b"whole", RecordError)
    assert (tmp_path / "file").read_bytes() == b"whole"
    assert leftover.exists(), "it may belong to a process with the same id on another host"


@pytest.mark.parametrize("step", ["fsync", "replace"])
def test_a_refusal_keeps_the_old_file_and_leaves_no_part(tmp_path, monkeypatch, step):
    path = tmp_path / "file"
    path.write_bytes(b"old")

    def refuse(*args):
        raise OSError(28, "No space left on device")

    if step == "fsync":
        monkeypatch.setattr(os, "fsync", refuse)
    else:
        monkeypatch.setattr(Path, "replace", refuse)
    with pytest.raises(CheckpointError, match=r"3 bytes.*No space left") as caught:
        write_atomic(path, b"new", CheckpointError)
    assert caught.value.at == str(path)
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_the_content_is_on_the_disk_before_the_name_changes(tmp_path, monkeypatch):
    """Else a power cut could leave the name of a file that was never written."""
    steps = []
    fsync, replace = os.fsync, Path.replace

    def noted_fsync(number):
        steps.append("folder" if os.path.isdir(f"/proc/self/fd/{number}") else "file")
        fsync(number)

    def noted_replace(self, target):
        steps.append("replace")
        return replace(self, target)

    monkeypatch.setattr(os, "fsync", noted_fsync)
    monkeypatch.setattr(Path, "replace", noted_replace)
    write_atomic(tmp_path / "file", b"content", RecordError)
    assert steps == ["file", "replace", "folder"]


def test_a_folder_in_the_way_is_a_refusal(tmp_path):
    (tmp_path / "taken").mkdir()
    with pytest.raises(RecordError, match="taken"):
        write_atomic(tmp_path / "taken", b"x", RecordError)
    assert [path.name for path in tmp_path.iterdir()] == ["taken"]


def test_the_file_before_is_kept_and_one_is_always_there(tmp_path):
    path, previous = tmp_path / "file", tmp_path / "previous"
    points = []

    def reached(point):
        points.append((point, {p.read_bytes() for p in (path, previous) if p.exists()}))

    for content in (b"1", b"2", b"3"):
        write_atomic(path, content, RecordError, previous=previous, reached=reached)
    assert (path.read_bytes(), previous.read_bytes()) == (b"3", b"2")
    assert [point for point, _ in points[-len(POINTS) :]] == list(POINTS)
    for _, there in points[-len(POINTS) :]:
        assert there & {b"2", b"3"}
    assert {p.name for p in tmp_path.iterdir()} == {"file", "previous"}


@pytest.mark.parametrize("code", WITHOUT_LINKS)
def test_where_there_are_no_links_the_file_before_is_renamed(tmp_path, monkeypatch, code):
    def refuse(*args):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", refuse)
    path, previous = tmp_path / "file", tmp_path / "previous"
    for content in (b"1", b"2", b"3"):
        write_atomic(path, content, RecordError, previous=previous)
    assert (path.read_bytes(), previous.read_bytes()) == (b"3", b"2")


def test_what_killed_writers_left_is_removed(tmp_path):
    for name in (".file.17.part", ".other.3.part"):
        (tmp_path / name).write_bytes(b"half")
    (tmp_path / "file").write_bytes(b"whole")
    remove_parts(tmp_path)
    remove_parts(tmp_path / "none")
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_a_folder_takes_its_name_once_it_is_complete(tmp_path):
    path = tmp_path / "new" / "tables"
    with made_whole(path, RecordError) as part:
        part.mkdir()
        (part / "one").write_bytes(b"1")
        assert not path.exists()
    assert (path / "one").read_bytes() == b"1"
    assert [p.name for p in path.parent.iterdir()] == ["tables"]


@pytest.mark.parametrize("stop", [KeyboardInterrupt(), OSError(28, "No space left on device")])
def test_what_was_not_completed_leaves_nothing(tmp_path, stop):
    path = tmp_path / "file"
    path.write_bytes(b"old")

    def make():
        with made_whole(path, RecordError) as part:
            part.write_bytes(b"half")
            raise stop

    with pytest.raises(RecordError if isinstance(stop, OSError) else KeyboardInterrupt):
        make()
    assert path.read_bytes() == b"old"
    assert [p.name for p in tmp_path.iterdir()] == ["file"]


def test_a_folder_replaces_no_other(tmp_path):
    (tmp_path / "taken").mkdir()
    (tmp_path / "taken" / "file").write_bytes(b"old")
    with (
        pytest.raises(RecordError, match="taken"),
        made_whole(tmp_path / "taken", RecordError) as p,
    ):
        p.mkdir()
    assert [path.name for path in tmp_path.rglob("*")] == ["taken", "file"]


def test_on_windows_no_folder_is_opened_and_files_are_flushed_writable(tmp_path, monkeypatch):
    opened, real = [], os.open
    monkeypatch.setattr("p2pgan.files.sys", SimpleNamespace(platform="win32"))
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", lambda *how: opened.append(how) or real(*how))
        with made_whole(tmp_path / "a", RecordError) as part:
            part.write_bytes(b"new")
    assert opened == [(part, os.O_RDWR)]


def test_a_file_system_that_flushes_no_folder_will_do(tmp_path, monkeypatch):
    def fsync(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(os, "fsync", fsync)
    write_atomic(tmp_path / "a", b"new", RecordError)
    assert (tmp_path / "a").read_bytes() == b"new"


@pytest.mark.parametrize("is_link", [False, True])
@pytest.mark.parametrize("fails", [False, True])
def test_an_empty_folder_is_filled_from_inside_and_never_replaced(tmp_path, is_link, fails):
    (volume := tmp_path / "volume").mkdir()
    (link := tmp_path / "link").symlink_to(volume)
    before = volume.stat().st_ino
    with suppress(KeyboardInterrupt), made_whole(link if is_link else volume, RecordError) as part:
        assert part.resolve().parent == volume.resolve(), "its parent may be read-only"
        (part / "class").mkdir(parents=True)
        (part / "file").touch()
        if fails:
            raise KeyboardInterrupt
    assert (volume.stat().st_ino, link.is_symlink()) == (before, True)
    assert sorted(path.name for path in volume.iterdir()) == ([] if fails else ["class", "file"])
