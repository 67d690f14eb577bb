"""One process at a time uses a folder, on one host and across hosts."""

import errno
import fcntl
import os
import shutil
import stat

import pytest

from p2pgan.system.locks import LOCK_FILE, alone_in, is_abandoned, is_in_use
from tests.system.dying import die_in


class TakenError(Exception):
    pass


def is_refused(folder):
    try:
        with alone_in(folder, TakenError):
            return False
    except TakenError:
        return True


def become_another_host(monkeypatch):
    """NFS shares only the locks of files, and locks exclusively only what is open for writing."""
    true = fcntl.flock

    def flock(descriptor, how):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            return
        is_read_only = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
        if how & fcntl.LOCK_EX and is_read_only:
            raise OSError(errno.EBADF, "Bad file descriptor")
        true(descriptor, how)

    monkeypatch.setattr(fcntl, "flock", flock)


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_a_second_process_is_refused_until_the_first_has_left(tmp_path, monkeypatch, is_elsewhere):
    with alone_in(tmp_path, TakenError):
        if is_elsewhere:
            become_another_host(monkeypatch)
        assert is_refused(tmp_path)
        assert is_in_use(tmp_path), "the refused one has disturbed the lock"
    assert not is_in_use(tmp_path)
    assert not is_refused(tmp_path)
    assert not [*tmp_path.iterdir()]


def test_the_lock_of_the_folder_itself_counts(tmp_path):
    other = os.open(tmp_path, os.O_RDONLY)
    with alone_in(tmp_path, TakenError), pytest.raises(BlockingIOError):
        fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    assert is_in_use(tmp_path)
    assert is_refused(tmp_path)
    os.close(other)


def test_the_file_of_a_killed_process_locks_nothing(tmp_path):
    (tmp_path / LOCK_FILE).touch()
    assert not is_in_use(tmp_path)
    assert not is_refused(tmp_path)


def test_only_the_folder_of_a_killed_process_of_this_host_is_abandoned(tmp_path, monkeypatch):
    (folder := tmp_path / "node").mkdir()
    with alone_in(folder, TakenError):
        assert not is_abandoned(folder)
        assert not is_abandoned(shutil.copytree(folder, tmp_path / "copy"))
    assert not is_abandoned(folder)
    die_in(folder)
    assert is_abandoned(folder)
    monkeypatch.setattr("socket.gethostname", lambda: "another host")
    assert not is_abandoned(folder)


def test_a_file_that_its_holder_has_just_removed_is_not_taken_for_the_lock(tmp_path, monkeypatch):
    become_another_host(monkeypatch)
    flock, removals = fcntl.flock, [tmp_path / LOCK_FILE]

    def late(descriptor, how):
        if removals and removals[0].exists():
            removals.pop().unlink()
        flock(descriptor, how)

    monkeypatch.setattr(fcntl, "flock", late)
    with alone_in(tmp_path, TakenError):
        assert not removals
        assert is_refused(tmp_path)


def test_a_file_system_without_locks_can_be_used(tmp_path, monkeypatch):
    def flock(*_):
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", flock)
    assert not is_refused(tmp_path)
    with alone_in(tmp_path, TakenError):
        assert not is_abandoned(tmp_path)


@pytest.mark.parametrize("code", [errno.EINVAL, errno.EBADF, 524])
def test_no_other_error_of_a_file_system_passes_for_a_holder(tmp_path, monkeypatch, code):
    def flock(descriptor, how):
        raise OSError(code, "the file system has no such locks")

    monkeypatch.setattr(fcntl, "flock", flock)
    assert not is_refused(tmp_path)
    assert not is_in_use(tmp_path)
