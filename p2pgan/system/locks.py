"""Locks that end with their process, also on NFS and under Windows.

`filelock` does not do here. It has no shared lock by which to ask about a holder without being
taken for one, and under Windows it locks a file's first byte, which keeps others from reading it.
"""

import errno
import os
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

LOCK_FILE: Final = ".lock"

_HELD: Final = (errno.EAGAIN, errno.EACCES, errno.EDEADLK)
"""The errors that say that another process has a lock. File systems without locks have many."""

_AGAIN_S: Final = 0.01

_LOCKED_BYTE: Final = 1 << 40
"""Windows lets nobody else read a locked byte, so it lies beyond the end of any file."""


def _lock(descriptor: int, how: Literal["alone", "shared", "release"]) -> None:
    if sys.platform == "win32":
        import msvcrt

        before = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, _LOCKED_BYTE, os.SEEK_SET)
        try:
            msvcrt.locking(descriptor, msvcrt.LK_UNLCK if how == "release" else msvcrt.LK_NBLCK, 1)
        finally:
            os.lseek(descriptor, before, os.SEEK_SET)
    else:
        import fcntl

        kinds = {"alone": fcntl.LOCK_EX, "shared": fcntl.LOCK_SH, "release": fcntl.LOCK_UN}
        fcntl.flock(descriptor, kinds[how] | fcntl.LOCK_NB)


def take(descriptor: int, how: Literal["alone", "shared"] = "alone") -> bool:
    """Locks an open file until it is closed. Returns `False` at once if another has the lock.

    Raises:
        OSError: on a file system without locks.
    """
    try:
        _lock(descriptor, how)
    except OSError as error:
        if error.errno not in _HELD:
            raise
        return False
    return True


def wait_for(descriptor: int) -> None:
    """Locks an open file as soon as it is free, unless its file system has no locks."""
    with suppress(OSError):
        while not take(descriptor):
            time.sleep(_AGAIN_S)


def is_held(path: Path) -> bool:
    """Returns whether a process has locked this very file or folder."""
    with suppress(OSError), ExitStack() as stack:
        descriptor = os.open(path, os.O_RDONLY)
        stack.callback(os.close, descriptor)
        return _has_holder(descriptor)
    return False


def _has_holder(descriptor: int) -> bool:
    """Asks by a shared lock, so that those who ask do not take each other for the holder."""
    if not take(descriptor, "shared"):
        return True
    _lock(descriptor, "release")
    return False


def is_in_use(folder: Path) -> bool:
    """Returns whether a process is inside `alone_in` for this folder."""
    return is_held(folder / LOCK_FILE) or is_held(folder)


def is_abandoned(folder: Path) -> bool:
    """Returns whether a process of this host has died inside `alone_in` for this folder.

    It is `False` for a copy of such a folder, and on a file system without locks.
    """
    path = folder / LOCK_FILE
    with suppress(OSError):
        return path.read_bytes() == _mark(path) and not is_in_use(folder)
    return False


def _mark(path: Path) -> bytes:
    """Returns what a holder writes into its lock file. It fits no other file, and no other host."""
    return f"{socket.gethostname()!a} {path.stat().st_ino}".encode()


@contextmanager
def alone_in(folder: Path, refusal: Callable[[], Exception]) -> Iterator[None]:
    """Keeps other processes from using a folder, or raises `refusal()` if one is using it.

    It locks a file in the folder, because NFS tells other hosts only of the locks of files. It also
    locks the folder itself, which works on a full disk too. Where neither can be locked, the
    folder is not protected.
    """
    with ExitStack() as stack:
        for hold in (_hold_folder, _hold_file):
            try:
                is_ours = hold(folder, stack)
            except OSError:
                is_ours = hold is _hold_folder or not is_held(folder / LOCK_FILE)
            if not is_ours:
                raise refusal()
        yield


def _hold_folder(folder: Path, stack: ExitStack) -> bool:
    descriptor = os.open(folder, os.O_RDONLY)  # Windows refuses this
    stack.callback(os.close, descriptor)
    return _hold(descriptor, stack)


def _hold_file(folder: Path, stack: ExitStack) -> bool:
    path = folder / LOCK_FILE
    while True:
        with ExitStack() as attempt:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
            attempt.callback(os.close, descriptor)
            if not _hold(descriptor, attempt):
                return False
            # The previous holder may have removed the file since we opened it.
            if not path.exists() or not os.path.samestat(os.fstat(descriptor), path.stat()):
                continue
            with suppress(OSError):  # the disk may be full
                os.ftruncate(descriptor, 0)
                os.write(descriptor, _mark(path))
            if sys.platform == "win32":  # it removes only a file that nobody has open
                stack.callback(_remove, path)
            else:
                attempt.callback(_remove, path)
            stack.push(attempt.pop_all())
            return True


def _hold(descriptor: int, stack: ExitStack) -> bool:
    while not take(descriptor):
        if _has_holder(descriptor):
            return False
        time.sleep(_AGAIN_S)  # the other process was only asking
    stack.callback(_release, descriptor)
    return True


def _release(descriptor: int) -> None:
    """Releases a lock that closing would leave to this process's forks."""
    with suppress(OSError):
        _lock(descriptor, "release")


def _remove(path: Path) -> None:
    with suppress(OSError):
        path.unlink()
