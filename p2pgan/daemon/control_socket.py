"""A node's control socket, server and client: a local socket with one request per connection.

The client sends its request, shuts down its side, and reads to the end. These are plain sockets,
because ZeroMQ's IPC listener aborts the process when it runs out of descriptors (libzmq 4.3.5,
`ipc_listener.cpp`).

The socket can stop the node, so it is kept in a private folder: `p2pgan` under `$XDG_RUNTIME_DIR`,
or else under the temporary folder. Another user's folder is never used.
"""

import contextlib
import getpass
import os
import secrets
import selectors
import socket
import stat
import sys
import tempfile
import time
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import platformdirs

from p2pgan.errors import TransportError
from p2pgan.files import is_ours, keep_secret
from p2pgan.system import local_sockets

SCHEME: Final = "ipc://"

PATH_BYTES_MAX: Final = 107 if sys.platform == "linux" else 103
"""Maximum length of a socket path: the size of `sun_path` without its terminating zero."""

OWNER_ONLY: Final = 0o700

CONNECT_S: Final = 1.0
"""Connection timeout. A socket with a full queue blocks a connection instead of refusing it."""


def new_address() -> str:
    """Returns an unused address for this process's control socket.

    Raises:
        TransportError: if there is no private folder.
    """
    problems: list[str] = []
    for folder in _folders():
        name = folder / f"{os.getpid()}-{secrets.token_hex(4)}.sock"
        try:
            if local_sockets.has_unix_sockets() and len(os.fsencode(name)) > PATH_BYTES_MAX:
                raise OSError(f"the path `{folder}` is too long for a socket")
            _make_private(folder)
        except OSError as error:
            problems.append(str(error))
            continue
        _sweep(folder)
        return f"{SCHEME}{name}"
    raise TransportError(
        message=f"cannot create a private folder for the control socket: {'; '.join(problems)}",
        got="; ".join(problems),
        at=tempfile.gettempdir(),
        hint="set XDG_RUNTIME_DIR to a folder with a short path that only you can access",
    )


def path_of(address: str) -> str:
    return address.removeprefix(SCHEME)


def check_alive(address: str) -> None:
    """Checks that a node listens at a control address.

    Raises:
        TransportError: if no node listens there; the check does not wait for one.
    """
    if not address.startswith(SCHEME):
        raise TransportError(
            expected=f"the address of a node's local control socket, such as `{SCHEME}/run/…`",
            got=f"`{address}`",
            at="--control",
            hint="log in to the node's machine with `ssh` and run the command there"
            if address.startswith("tcp://")
            else "use the address that the node printed, or `--run DIR` for all nodes of a run",
        )
    problem = _problem(Path(path_of(address)))
    if problem is not None:
        raise TransportError(
            message="the node is no longer running"
            if _is_gone(problem)
            else f"cannot reach the node: {problem.strerror or problem}",
            at=f"control socket `{address}`",
            hint="" if _is_gone(problem) else "run this command as the user who started it",
        )


def remove(address: str) -> None:
    """Removes a socket's file."""
    with suppress(OSError):
        os.unlink(path_of(address))


def _folders() -> Iterator[Path]:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # a missing runtime folder is expected
        runtime = platformdirs.user_runtime_path()
    with suppress(OSError):
        if is_ours(runtime.stat()):  # another owner could swap the folder's contents
            yield runtime / "p2pgan"
    user = os.getuid() if hasattr(os, "getuid") else getpass.getuser()
    yield Path(tempfile.gettempdir()) / f"p2pgan-{user}"


def _make_private(folder: Path) -> None:
    """Creates the folder with mode 0700, or verifies an existing one.

    Raises:
        OSError: if another user owns it or it is not a folder.
    """
    with suppress(FileExistsError):
        folder.mkdir(mode=OWNER_ONLY)
    status = folder.lstat()  # a symbolic link could point anywhere
    if not stat.S_ISDIR(status.st_mode) or not is_ours(status):
        raise PermissionError(f"`{folder}` is not a folder that belongs to you")
    if stat.S_IMODE(status.st_mode) != OWNER_ONLY:
        keep_secret(folder)


def _sweep(folder: Path) -> None:
    """Removes the sockets of killed processes.

    A socket is removed only if its process is gone and nothing listens on it. A new socket does not
    listen yet, and the owner of a live one may be in another process namespace.
    """
    for path in folder.glob("*-*.sock"):
        pid = path.name.partition("-")[0]
        is_spared = not pid.isdigit() or local_sockets.may_listen(int(pid))
        problem = None if is_spared else _problem(path)
        if problem is not None and _is_gone(problem):
            remove(str(path))


def _problem(path: Path) -> OSError | None:
    """Tries to connect to the socket at `path`; returns the error, or `None` on success."""
    try:
        local_sockets.connect(path, CONNECT_S).close()
    except OSError as error:
        return error
    return None


def _is_gone(problem: OSError) -> bool:
    return isinstance(problem, FileNotFoundError | ConnectionRefusedError)


MAX_BYTES: Final = 65_536
"""Maximum size of a request."""

ANSWER_BYTES: Final = 16 << 20
"""Maximum size of an answer, enough for one row each for several thousand peers."""

ASKERS_MAX: Final = 16
"""Maximum number of concurrent clients; one more evicts the oldest."""

DEAF_S: Final = 1.0
"""Time for which no clients are accepted after the process has run out of descriptors."""

READ_BYTES: Final = 4096


class ControlSocket:
    """The server at which a node receives local commands, such as status or stop.

    It never blocks, handles one request at a time, and is not thread-safe.

    Raises:
        TransportError: if the socket cannot be created.
    """

    def __init__(self) -> None:
        self.address = new_address()
        self._askers: dict[socket.socket, bytearray] = {}
        """Bytes received from each client, oldest client first."""
        self._asker: socket.socket | None = None
        """The client whose complete request awaits its answer."""
        self._unsent: dict[socket.socket, memoryview] = {}
        """Unsent remainders of answers."""
        self._deaf_until_s: float | None = None
        try:
            self._listener = local_sockets.Listener(Path(path_of(self.address)))
        except OSError as error:
            raise TransportError(
                message=f"cannot create the control socket: {error.strerror or error}",
                at=f"`{self.address}`",
            ) from None
        self._listening, self._selector = self._listener.socket, selectors.DefaultSelector()
        self._listening.setblocking(False)
        self._selector.register(self._listening, selectors.EVENT_READ)

    def awaited(self) -> dict[Any, bool]:
        """Returns the sockets for which `look` has work once they are ready, on any system.

        The value says whether a socket must be ready for writing, rather than for reading.
        """
        keys = self._selector.get_map().values()
        return {key.fileobj: key.events == selectors.EVENT_WRITE for key in keys}

    def look(self) -> bytes | None:
        """Does pending socket I/O, and returns a client's request if one has fully arrived.

        After receiving a request, call `answer` before calling this method again.
        """
        for key, _ in self._selector.select(0):
            source = key.fileobj
            assert isinstance(source, socket.socket)
            if source is self._listening:
                self._accept()
            elif source in self._unsent:
                self._send(source)
            elif source in self._askers and self._asker is None and self._is_whole(source):
                self._asker = source
                return bytes(self._askers[source][len(self._listener.password) :])
        return None

    def wake(self) -> None:
        """Starts accepting clients again if the pause after a failed `accept` is over."""
        if self._deaf_until_s is not None and time.monotonic() >= self._deaf_until_s:
            self._deaf_until_s = None
            self._selector.register(self._listening, selectors.EVENT_READ)

    def answer(self, body: bytes) -> None:
        """Answers the latest request, if its client is still connected."""
        if self._asker is not None:
            asker, self._asker = self._asker, None
            self._unsent[asker] = memoryview(body)
            self._selector.modify(asker, selectors.EVENT_WRITE)
            self._send(asker)

    def _send(self, asker: socket.socket) -> None:
        rest = self._unsent[asker]
        try:
            sent = asker.send(rest)
        except OSError as error:
            sent = 0 if isinstance(error, BlockingIOError) else len(rest)
        self._unsent[asker] = rest[sent:]
        if sent == len(rest):
            self._forget(asker)

    def close(self) -> None:
        for asker in [*self._askers]:
            self._forget(asker)
        self._selector.close()
        self._listener.close()

    def _accept(self) -> None:
        try:
            asker, _ = self._listening.accept()
        except OSError:  # the client has left, or no descriptor is free
            self._selector.unregister(self._listening)
            self._deaf_until_s = time.monotonic() + DEAF_S
            return
        asker.setblocking(False)
        if len(self._askers) >= ASKERS_MAX:
            self._forget(next(one for one in self._askers if one is not self._asker))
        self._askers[asker] = bytearray()
        self._selector.register(asker, selectors.EVENT_READ)

    def _is_whole(self, asker: socket.socket) -> bool:
        request = self._askers[asker]
        try:
            part = asker.recv(READ_BYTES)
        except OSError:
            self._forget(asker)
            return False
        request += part
        password = self._listener.password
        size = len(request) - len(password)
        is_stranger = size >= 0 and not secrets.compare_digest(request[: len(password)], password)
        is_probe = size <= 0 and not part
        if is_stranger or is_probe or size > MAX_BYTES:
            self._forget(asker)
            return False
        return not part

    def _forget(self, asker: socket.socket) -> None:
        del self._askers[asker]
        self._unsent.pop(asker, None)
        self._selector.unregister(asker)
        asker.close()


def ask(address: str, body: bytes, timeout_s: float) -> bytes:
    """Sends one request to a control socket and returns the answer.

    Raises:
        TransportError: if the node is gone or does not answer in time.
    """
    check_alive(address)
    until_s = time.monotonic() + timeout_s
    answer = bytearray()
    path = Path(path_of(address))
    with _told(address, timeout_s), local_sockets.connect(path, timeout_s) as asking:
        asking.sendall(body)
        asking.shutdown(socket.SHUT_WR)
        while len(answer) <= ANSWER_BYTES:
            asking.settimeout(max(0.001, until_s - time.monotonic()))
            part = asking.recv(READ_BYTES)
            if not part:
                break
            answer += part
    if answer:
        return bytes(answer)
    raise _unanswered(address, timeout_s)


@contextlib.contextmanager
def _told(address: str, timeout_s: float) -> Iterator[None]:
    """Translates socket errors into `TransportError`."""
    try:
        yield
    except TimeoutError:
        raise _unanswered(address, timeout_s) from None
    except OSError as error:
        raise TransportError(
            message=f"cannot talk to the node's control socket: {error.strerror or error}",
            hint="use the control address that the node printed",
            at=f"`{address}`",
        ) from None


def _unanswered(address: str, timeout_s: float) -> TransportError:
    return TransportError(
        message=f"the node did not answer within {timeout_s:g} s",
        at=f"control socket `{address}`",
        hint="check that its process is not suspended or overloaded, and try again",
    )
