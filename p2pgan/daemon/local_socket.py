"""Only its owner can reach a control socket.

The socket can stop the node, so it lies in a private folder: `p2pgan` under `$XDG_RUNTIME_DIR`,
or else under the temporary folder. A folder of another user is never used.
"""

import os
import secrets
import socket
import stat
import sys
import tempfile
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import platformdirs

from p2pgan.errors import TransportError

SCHEME: Final = "ipc://"

PATH_BYTES_MAX: Final = 107 if sys.platform == "linux" else 103
"""Size of `sun_path` less the terminator; it is shorter on macOS and BSD."""

OWNER_ONLY: Final = 0o700

CONNECT_S: Final = 1.0
"""A socket whose queue is full does not refuse; its node answers late, if at all."""


def new_address() -> str:
    """An unused address for this process's control socket.

    Raises:
        TransportError: if there is no private folder.
    """
    problems: list[str] = []
    for folder in _folders():
        name = folder / f"{os.getpid()}-{secrets.token_hex(4)}.sock"
        try:
            if len(os.fsencode(name)) > PATH_BYTES_MAX:
                raise OSError(f"`{folder}` is too long for a socket")
            _make_private(folder)
        except OSError as error:
            problems.append(str(error))
            continue
        _sweep(folder)
        return f"{SCHEME}{name}"
    raise TransportError(
        expected="a folder of our own for the control socket",
        got="; ".join(problems),
        at=tempfile.gettempdir(),
        hint="let XDG_RUNTIME_DIR name a folder that is yours alone",
    )


def path_of(address: str) -> str:
    return address.removeprefix(SCHEME)


def check_alive(address: str) -> None:
    """Checks that a node listens at a control address.

    Raises:
        TransportError: at once, if none does.
    """
    if not address.startswith(SCHEME):
        raise TransportError(
            expected=f"a control address of this machine, such as `{SCHEME}/run/user/1000/…`",
            got=f"`{address}`",
            at="--control",
            hint="control from elsewhere needs keys, and this socket has none: use `ssh`"
            if address.startswith("tcp://")
            else "as the node has printed it, or `--run DIR` for all nodes of a run",
        )
    problem = _problem(Path(path_of(address)))
    if problem is not None:
        raise TransportError(
            expected="a node that runs",
            got="one that is gone" if _is_gone(problem) else problem.strerror or str(problem),
            at=f"control socket `{address}`",
            hint="" if _is_gone(problem) else "ask as the user that it runs as",
        )


def remove(address: str) -> None:
    """Removes a socket's file."""
    with suppress(OSError):
        os.unlink(path_of(address))


def protect(address: str) -> None:
    """Restricts a bound socket to its owner, in addition to the private folder."""
    os.chmod(path_of(address), 0o600)


def _folders() -> Iterator[Path]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # a missing runtime folder is expected
        runtime = platformdirs.user_runtime_path()
    with suppress(OSError):
        if runtime.stat().st_uid == os.getuid():  # else its owner could exchange what lies in it
            yield runtime / "p2pgan"
    yield Path(tempfile.gettempdir()) / f"p2pgan-{os.getuid()}"


def _make_private(folder: Path) -> None:
    """Creates the folder with mode 0700, or verifies an existing one.

    Raises:
        OSError: if another user owns it, or it is no folder.
    """
    with suppress(FileExistsError):
        folder.mkdir(mode=OWNER_ONLY)
    found = folder.lstat()  # a link leads wherever its owner likes
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid():
        raise PermissionError(f"`{folder}` is not ours")
    if stat.S_IMODE(found.st_mode) != OWNER_ONLY:
        folder.chmod(OWNER_ONLY)


def _sweep(folder: Path) -> None:
    """Removes sockets of processes that were killed. One that is not listening yet has a process,
    and one of another process namespace listens."""
    for path in folder.glob("*-*.sock"):
        pid = path.name.partition("-")[0]
        problem = None if not pid.isdigit() or _is_process(int(pid)) else _problem(path)
        if problem is not None and _is_gone(problem):
            remove(str(path))


def _is_process(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except (PermissionError, OverflowError):
        return True
    return True


def _problem(path: Path) -> OSError | None:
    """The error of a connection attempt, if any."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking:
        asking.settimeout(CONNECT_S)
        try:
            asking.connect(os.fsencode(path))
        except OSError as error:
            return error
    return None


def _is_gone(problem: OSError) -> bool:
    return isinstance(problem, FileNotFoundError | ConnectionRefusedError)
