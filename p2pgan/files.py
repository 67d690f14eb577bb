"""Files and folders on any system: atomic writes, private folders and the natural sort order.

A crash, a full disk or a power cut during a write leaves either the old file or the new one.
"""

import ctypes
import errno
import os
import re
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import IO, Any, Final

from p2pgan.errors import P2PGanError
from p2pgan.system.locks import LOCK_FILE
from p2pgan.system.shell import quoted

_LEFT_THERE: Final = ("lost+found", ".new.*.part", LOCK_FILE)
"""What every new ext4 volume has, the hidden folder from which `made_whole` fills another, and a
lock, which counts only while it is held."""


def is_file(path: Path) -> bool:
    """Whether a stored file is there. Unlike `Path.is_file`, it never takes an error for a no.

    Raises:
        OSError: if the disk cannot tell. A run must not then begin anew, or forget spent privacy.
    """
    try:
        return stat.S_ISREG(path.stat().st_mode)
    except FileNotFoundError, NotADirectoryError:
        return False


def entries_of(folder: Path) -> list[Path]:
    """Returns the files and folders because of which a folder is not empty."""
    return [path for path in folder.iterdir() if not any(map(path.match, _LEFT_THERE))]


_ATTEMPTS: Final = 200
_AGAIN_S: Final = 0.05


def replace_file(source: Path, target: Path) -> None:
    """Renames `source` to `target` in one step, whether or not that exists.

    Windows refuses while a reader, such as the dashboard or a virus scanner, has either file open.
    It gets ten seconds to close it.

    Raises:
        OSError: if the file cannot be replaced.
    """
    for _ in range(_ATTEMPTS if sys.platform == "win32" else 0):
        try:
            source.replace(target)
        except PermissionError:
            time.sleep(_AGAIN_S)
        else:
            return
    source.replace(target)


_WINDOWS: Final[Any] = getattr(ctypes, "windll", None)

_ACCESS_LIST: Final = 4
"""`DACL_SECURITY_INFORMATION`, the part of a security descriptor that says who has access."""

_OWNER_ONLY: Final = "D:P(A;OICI;FA;;;OW)(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)"
"""Admits the owner, the system and administrators, and inherits nothing from the parent folder."""

_GROUPS: Final = {
    "WD": "Everyone",
    "AU": "Authenticated Users",
    "BU": "Users",
    "DU": "Domain Users",
    "IU": "Interactive",
    "BG": "Guests",
    "AN": "Anonymous",
}
"""The groups of Windows that hold other users, by their names in an access list."""


def keep_secret(path: Path) -> None:
    """Closes a file or folder to other users. Raises `OSError` if that fails."""
    if _WINDOWS is None:
        path.chmod(0o700 if path.is_dir() else 0o600)
        return
    api, descriptor = _WINDOWS.advapi32, ctypes.c_void_p()
    parse = api.ConvertStringSecurityDescriptorToSecurityDescriptorW
    _check(parse(_OWNER_ONLY, 1, ctypes.byref(descriptor), None))
    try:
        _check(api.SetFileSecurityW(str(path), _ACCESS_LIST, descriptor))
    finally:
        _WINDOWS.kernel32.LocalFree(descriptor)


def is_ours(status: os.stat_result) -> bool:
    """Returns whether this user owns a file. Windows does not tell, and relies on access lists."""
    return not hasattr(os, "getuid") or status.st_uid == os.getuid()


def exposure(path: Path) -> str:
    """Returns what lets other users access a file, such as `mode 0644`, or else an empty string.

    Raises:
        OSError: if the file is missing or cannot be examined.
    """
    status = path.stat()
    if _WINDOWS is None:
        # As in ssh, a file that another user mounts, as Kubernetes does, may be group-readable.
        others = status.st_mode & (0o077 if is_ours(status) else 0o007)
        return f"mode {status.st_mode & 0o777:04o}" if others else ""
    admitted = re.findall(r"\(A;[^)]*;([^;)]+)\)", _access_list(path))
    return ", ".join(f"group {name}" for group, name in _GROUPS.items() if group in admitted)


def closing_command(path: Path) -> str:
    """Returns the command with which a user closes a file to the others."""
    if _WINDOWS is None:
        return f"chmod 600 {quoted(str(path))}"
    return f"icacls {quoted(str(path))} /inheritance:r /grant:r *S-1-3-4:F"


def _access_list(path: Path) -> str:
    api, size, text = _WINDOWS.advapi32, ctypes.c_ulong(), ctypes.c_wchar_p()
    api.GetFileSecurityW(str(path), _ACCESS_LIST, None, 0, ctypes.byref(size))
    descriptor = ctypes.create_string_buffer(size.value)
    _check(api.GetFileSecurityW(str(path), _ACCESS_LIST, descriptor, size, ctypes.byref(size)))
    spell = api.ConvertSecurityDescriptorToStringSecurityDescriptorW
    _check(spell(descriptor, 1, _ACCESS_LIST, ctypes.byref(text), None))
    try:
        return text.value or ""
    finally:
        _WINDOWS.kernel32.LocalFree(text)


def _check(has_worked: int) -> None:
    if not has_worked:
        raise vars(ctypes)["WinError"]()


Reached = Callable[[str], None]
"""A callback that is called at each step of a write, so that tests can crash there."""

POINTS: Final = ("begun", "written", "synced", "linked", "kept", "renamed", "done")
"""The steps of a write, in order. `linked` and `kept` occur only if the old file is kept."""

WITHOUT_LINKS: Final = (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK, errno.EINVAL)
"""The errors of file systems that lack hard links or have run out of them."""


def unwatched(point: str) -> None:
    """Does nothing. It is the default for the `reached` test hook of `write_atomic`."""


NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT)

_ROOM_PATIENCE_S, _ROOM_AGAIN_S = 1800.0, 1.0
_waiting: Final[ContextVar[Callable[[str], None] | None]] = ContextVar("waiting", default=None)


@contextmanager
def waiting_for_room(say: Callable[[str], None]) -> Iterator[None]:
    """Makes writes inside the `with` block wait up to 30 minutes if the disk is full.

    It affects writes that go through `with_room`. `say` prints a warning when a wait begins.
    """
    token = _waiting.set(say)
    try:
        yield
    finally:
        _waiting.reset(token)


def with_room[Result](write: Callable[[], Result]) -> Result:
    """Calls `write` and returns its result.

    Inside a `waiting_for_room` block, the call is repeated every second while the disk is full.
    """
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
    """Writes a file atomically: to a temporary file, which is flushed and then renamed.

    Args:
        path: the file; its folder is made if it is missing.
        data: all of its content.
        error: class of the error to raise.
        previous: a path in the same folder at which to keep the old file. At every moment, at least
            one of the two paths holds a complete file.
        reached: called with each of `POINTS`.
    Raises:
        error: if the write fails; the old file is then unchanged.
    """
    with_room(lambda: _write_atomic(path, data, error, previous, reached))


def _write_atomic(
    path: Path, data: bytes, error: type[P2PGanError], previous: Path | None, reached: Reached
) -> None:
    part = _part_of(path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with part.open("wb") as file:
            inherit_privacy(part)
            reached("begun")
            file.write(data)
            file.flush()
            reached("written")
            os.fsync(file.fileno())
        reached("synced")
        if previous is not None and path.exists():
            _keep(path, previous, reached)
        replace_file(part, path)
        reached("renamed")
        _sync(path.parent)
        reached("done")
    except OSError as refusal:
        with suppress(OSError):
            part.unlink(missing_ok=True)
        raise error(
            message=f"cannot write {len(data)} bytes: {refusal.strerror or refusal}",
            got=refusal.strerror or str(refusal),
            at=str(path),
            hint="check free space and permissions, or choose another path",
        ) from None


@contextmanager
def made_whole(
    path: Path, error: type[P2PGanError], *, outlasts_power_cut: bool = True
) -> Iterator[Path]:
    """Yields a temporary path, to write a large file or a folder atomically.

    The temporary path is renamed to `path` when the block ends, and removed if the block raises.
    A folder that exists is filled and not replaced, since it may be a volume or a link, or lie in
    a folder that cannot be written. Its entries then appear one by one, each of them whole.

    Args:
        path: the file or folder to create; an empty folder may exist there. Its parent is created.
        error: class of the error to raise.
        outlasts_power_cut: whether to flush everything to disk. That takes milliseconds per file,
            which is too slow for thousands of files that can be regenerated.
    Raises:
        error: if a write fails, in the block or after it.
    """
    is_filled = os.path.isdir(path)
    part = _part_of(path.absolute() / "new" if is_filled else path.absolute())
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        yield part
        inherit_privacy(part)
        if outlasts_power_cut:
            for written in (*part.rglob("*"), part):
                _sync(written)
        if is_filled:
            _move_up(part)
        else:
            replace_file(part, path)
        if outlasts_power_cut:
            _sync(part.parent)
    except OSError as refusal:
        raise error(
            message=f"cannot write this file or folder: {refusal.strerror or refusal}",
            got=refusal.strerror or str(refusal),
            at=str(path),
            hint="check free space and permissions, or choose another path",
        ) from None
    finally:
        if part.is_dir():
            shutil.rmtree(part, ignore_errors=True)
        with suppress(OSError):
            part.unlink()


def _part_of(path: Path) -> Path:
    """Returns a temporary name. Hosts and containers that share a folder share process ids too."""
    return path.with_name(f".{path.name}.{os.urandom(4).hex()}.part")


def _move_up(part: Path) -> None:
    """Moves the entries of the folder `part` into its parent, which must hold nothing else."""
    if not part.is_dir():
        raise OSError(errno.EISDIR, os.strerror(errno.EISDIR))
    if entries_of(part.parent):
        raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY))
    for entry in [*part.iterdir()]:
        replace_file(entry, part.parent / entry.name)


_OF_OTHERS: Final = 0o077
"""The bits of a mode that let other users in."""


def make_private(folder: Path) -> None:
    """Closes a folder and all that it holds to other users, as far as its file system can.

    Raises:
        OSError: if it belongs to another user.
    """
    try:
        keep_secret(folder)
    except OSError:
        if not is_ours(folder.stat()):  # otherwise the file system has no permissions
            raise
    _close(folder.rglob("*"))


def inherit_privacy(path: Path) -> None:
    """Closes a new file or folder, and the folders that lead to it, if it lies in a private run.

    The run's folder keeps others out already. This protects what is later moved or copied from it.
    """
    folders = path.absolute().parents
    for depth, folder in enumerate(folders):
        if os.path.isfile(folder / "run.toml") and not folder.stat().st_mode & _OF_OTHERS:
            _close([*folders[:depth], path, *path.rglob("*")])
            return


def _close(paths: Iterable[Path]) -> None:
    for path in paths:
        with suppress(OSError):  # another node may just have removed it
            mode = path.lstat().st_mode
            if mode & _OF_OTHERS and not stat.S_ISLNK(mode):
                path.chmod(stat.S_IMODE(mode) & ~_OF_OTHERS)


def remove_parts(folder: Path) -> None:
    """Removes the temporary files that crashed writers left in a folder."""
    for part in folder.glob(".*.part"):
        with suppress(OSError):
            part.unlink()


def _keep(path: Path, previous: Path, reached: Reached) -> None:
    """Keeps the file at `path` under the name `previous`, before `path` is overwritten.

    It uses a hard link. Where the file system has none, it renames the file, so that for a moment
    only `previous` exists. `reached` is a test hook that is called after each step.
    """
    link = _part_of(previous)
    try:
        os.link(path, link)
        reached("linked")
        replace_file(link, previous)
    except OSError as refusal:
        if refusal.errno not in WITHOUT_LINKS:
            raise
        replace_file(path, previous)
    reached("kept")


def _sync(path: Path) -> None:
    """Flushes a file, or a folder's entries, to disk where the system supports it.

    Windows cannot open folders, and flushes only files that are open for writing. Some network and
    shared-folder file systems cannot flush folders.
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
    """Returns a sort key that puts `n2` before `n10`."""
    return [
        (int(part), "") if part.isascii() and part.isdigit() else (-1, part)
        for part in re.split(r"([0-9]+)", name)
    ]


def private(path: Path) -> IO[bytes]:
    """Creates a file that only its owner can read, and opens it for writing."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with suppress(OSError):  # Windows ignores the mode, and some file systems have no permissions
        keep_secret(path)
    return os.fdopen(descriptor, "wb")
