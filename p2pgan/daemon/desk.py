"""A node's control socket, server and client: a Unix socket with one request per connection.

The client sends its request, shuts down its side, and reads to the end. These are plain sockets,
because ZeroMQ's IPC listener aborts the process when it runs out of descriptors (libzmq 4.3.5,
`ipc_listener.cpp`).
"""

import contextlib
import selectors
import socket
import time
from collections.abc import Iterator
from typing import Final

from p2pgan.daemon.local_socket import check_alive, new_address, path_of, protect, remove
from p2pgan.errors import TransportError

MAX_BYTES: Final = 65_536
"""Largest request."""

ANSWER_BYTES: Final = 16 << 20
"""Largest answer: a row for each of some thousand peers."""

ASKERS_MAX: Final = 16
"""Concurrent clients; a further one evicts the oldest."""

DEAF_S: Final = 1.0
"""Pause in accepting after the process ran out of descriptors."""

READ_BYTES: Final = 4096


class Desk:
    """The non-blocking server. It handles one request at a time and is not thread-safe.

    Raises:
        TransportError: on construction, if there is no place for the socket.
    """

    def __init__(self) -> None:
        self.address = new_address()
        self._listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._selector = selectors.DefaultSelector()
        self._askers: dict[socket.socket, bytearray] = {}
        """Bytes received from each client, oldest client first."""
        self._asker: socket.socket | None = None
        """The client whose complete request awaits its answer."""
        self._unsent: dict[socket.socket, memoryview] = {}
        """Unsent remainders of answers."""
        self._deaf_until_s: float | None = None
        try:
            self._listening.bind(path_of(self.address))
            protect(self.address)
            self._listening.listen()
        except OSError as error:
            self.close()
            raise TransportError(
                expected="a place for the control socket",
                got=error.strerror or str(error),
                at=f"`{self.address}`",
            ) from None
        self._listening.setblocking(False)
        self._selector.register(self._listening, selectors.EVENT_READ)

    def fileno(self) -> int:
        """A descriptor that is readable when `look` has work (Linux and BSD)."""
        found = self._selector.fileno()  # not all systems have one
        assert isinstance(found, int)
        return found

    def look(self) -> bytes | None:
        """Returns a complete request, if there is one. `answer` must follow."""
        for key, _ in self._selector.select(0):
            source = key.fileobj
            assert isinstance(source, socket.socket)
            if source is self._listening:
                self._accept()
            elif source in self._unsent:
                self._send(source)
            elif source in self._askers and self._asker is None and self._is_whole(source):
                self._asker = source
                return bytes(self._askers[source])
        return None

    def wake(self) -> None:
        """Resumes accepting once `DEAF_S` has passed."""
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
        self._listening.close()
        remove(self.address)

    def _accept(self) -> None:
        try:
            asker, _ = self._listening.accept()
        except OSError:  # gone already, or no descriptor is left
            self._selector.unregister(self._listening)
            self._deaf_until_s = time.monotonic() + DEAF_S
            return
        asker.setblocking(False)
        if len(self._askers) >= ASKERS_MAX:
            self._forget(next(one for one in self._askers if one is not self._asker))
        self._askers[asker] = bytearray()
        self._selector.register(asker, selectors.EVENT_READ)

    def _is_whole(self, asker: socket.socket) -> bool:
        said = self._askers[asker]
        try:
            part = asker.recv(READ_BYTES)
        except OSError:
            self._forget(asker)
            return False
        said += part
        if len(said) > MAX_BYTES or not (said or part):  # too long, or a liveness probe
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
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking, _told(address, timeout_s):
        asking.settimeout(timeout_s)
        asking.connect(path_of(address))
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
            expected="a control address, as a node has printed it",
            got=error.strerror or str(error),
            at=f"`{address}`",
        ) from None


def _unanswered(address: str, timeout_s: float) -> TransportError:
    return TransportError(
        expected=f"an answer within {timeout_s:g} s", got="none", at=f"control socket `{address}`"
    )
