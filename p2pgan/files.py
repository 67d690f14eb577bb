"""Writing a file so that a crash, a full disk or a power cut leaves the old one or the new one; and
the order of names."""

import errno
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Final, TypeVar

from p2pgan.errors import P2PGanError

Reached = Callable[[str], None]
"""Told of every point in writing at which a process may end."""

POINTS: Final = ("begun", "written", "synced", "linked", "kept", "renamed", "done")
"""Those points, in order; `linked` and `kept` where the former file is kept."""

WITHOUT_LINKS: Final = (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK)
"""What file systems answer that have no hard links, or no more of them."""


def unwatched(point: str) -> None:
    """Nobody wants to know."""


NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT)

_ROOM_PATIENCE_S, _ROOM_AGAIN_S = 1800.0, 1.0
_waiting: Final[ContextVar[Callable[[str], None] | None]] = ContextVar("waiting", default=None)
_Result = TypeVar("_Result")


@contextmanager
def waiting_for_room(say: Callable[[str], None]) -> Iterator[None]:
    """While entered, a write that meets a full disk tells `say` and waits for room."""
    token = _waiting.set(say)
    try:
        yield
    finally:
        _waiting.reset(token)


def with_room(write: Callable[[], _Result]) -> _Result:
    """Calls `write`. Within `waiting_for_room`, it calls it again while the disk is full."""
    say, reasons, waited_s = _waiting.get(), [*map(os.strerror, NO_ROOM)], 0.0
    while True:
        try:
            return write()
        except (OSError, P2PGanError) as error:
            reason = error.strerror if isinstance(error, OSError) else error.got
            if say is None or reason not in reasons or waited_s >= _ROOM_PATIENCE_S:
                raise
            if not waited_s:
                say(
                    f"warning: the disk is full; waiting {_ROOM_PATIENCE_S / 60:g} minutes for room"
                )
        time.sleep(_ROOM_AGAIN_S)
        waited_s += _ROOM_AGAIN_S


def write_atomic(
    path: Path,
    data: bytes,
    error: type[P2PGanError],
    *,
    previous: Path | None = None,
    reached: Reached = unwatched,
) -> None:
    """Writes beside the place, flushes to the disk, renames, and flushes the folder.

    Args:
        path: the file; its folder is made if it is missing.
        data: all of its content.
        error: class of the error to raise.
        previous: where the file that was there stays, if it is wanted; in the same folder. One of
            the two is there and whole at every moment.
        reached: told of `POINTS`.
    Raises:
        error: if the disk refuses; the file that was there stays.
    """
    with_room(lambda: _write_atomic(path, data, error, previous, reached))


def _write_atomic(
    path: Path, data: bytes, error: type[P2PGanError], previous: Path | None, reached: Reached
) -> None:
    part = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with part.open("wb") as file:
            reached("begun")
            file.write(data)
            file.flush()
            reached("written")
            os.fsync(file.fileno())
        reached("synced")
        if previous is not None and path.exists():
            _keep(path, previous, reached)
        part.replace(path)
        reached("renamed")
        _sync(path.parent)
        reached("done")
    except OSError as refusal:
        with suppress(OSError):
            part.unlink(missing_ok=True)
        raise error(
            expected=f"room for {len(data)} bytes in a folder that can be written",
            got=refusal.strerror or str(refusal),
            at=str(path),
            hint="make room, or choose another place with `--out`",
        ) from None


@contextmanager
def made_whole(
    path: Path, error: type[P2PGanError], *, outlasts_power_cut: bool = True
) -> Iterator[Path]:
    """A place beside `path` for what is too large to be held: a file, or a folder of files.

    What was made there takes the name `path` when the block ends, and is removed when the block
    is left by an error.

    Args:
        path: the file, or the folder, which may be there if it is empty; its own folder is made.
        error: class of the error to raise.
        outlasts_power_cut: whether it is on the disk at the end. That takes milliseconds for each
            file, which thousands that can be made again are not worth.
    Raises:
        error: if the disk refuses, in the block or after it.
    """
    part = path.absolute().with_name(f".{path.absolute().name}.{os.getpid()}.part")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        yield part
        for made in (*part.rglob("*"), part) if outlasts_power_cut else ():
            _sync(made)
        part.replace(path)
        if outlasts_power_cut:
            _sync(path.parent)
    except OSError as refusal:
        raise error(
            expected="room in a folder that can be written",
            got=refusal.strerror or str(refusal),
            at=str(path),
            hint="make room, or choose another place with `--out`",
        ) from None
    finally:
        if part.is_dir():
            shutil.rmtree(part, ignore_errors=True)
        with suppress(OSError):
            part.unlink()


def remove_parts(folder: Path) -> None:
    """Removes what processes have left that ended while they wrote there."""
    for part in folder.glob(".*.part"):
        with suppress(OSError):
            part.unlink()


def _keep(path: Path, previous: Path, reached: Reached) -> None:
    """Gives a file a second name, replacing any file so named. Without links it loses the first
    one for a moment, in which the second is there."""
    link = previous.with_name(f".{previous.name}.{os.getpid()}.part")
    try:
        link.unlink(missing_ok=True)
        os.link(path, link)
        reached("linked")
        link.replace(previous)
    except OSError as refusal:
        if refusal.errno not in WITHOUT_LINKS:
            raise
        path.replace(previous)
    reached("kept")


def _sync(path: Path) -> None:
    """Makes a file, or the names in a folder, outlive a power cut, where the system can.

    Windows opens no folder, and flushes only files that are open for writing. Some network and
    shared-folder file systems flush no folder.
    """
    is_folder, is_windows = path.is_dir(), sys.platform == "win32"
    if is_folder and is_windows:
        return
    opened = os.open(path, os.O_RDWR if is_windows else os.O_RDONLY)
    try:
        os.fsync(opened)
    except OSError as refusal:
        if not is_folder or refusal.errno not in (errno.EINVAL, errno.ENOTSUP, errno.EBADF):
            raise
    finally:
        os.close(opened)


def natural(name: str) -> list[tuple[int, str]]:
    """Sort key by which `n2` comes before `n10`."""
    return [
        (int(part), "") if part.isascii() and part.isdigit() else (-1, part)
        for part in re.split(r"([0-9]+)", name)
    ]
