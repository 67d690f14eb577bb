"""Stream sockets that have a path, and that only their owner can use.

These are Unix sockets where Python has them. Under Windows, the path is a secret file that names a
loopback port and a password. Any user can connect to that port, so a client begins with the
password. The listener locks the file, by which clients know that the port is still its own.
"""

import errno
import os
import secrets
import socket
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from p2pgan.files import keep_secret
from p2pgan.system import locks

_LOOPBACK: Final = "127.0.0.1"


def has_unix_sockets() -> bool:
    return hasattr(socket, "AF_UNIX")


class Listener:
    """Listens at `path`, which must lie in a private folder.

    Raises:
        OSError: if the socket or its file cannot be made.
    """

    def __init__(self, path: Path) -> None:
        self.password = b"" if has_unix_sockets() else secrets.token_hex(32).encode()
        """The bytes with which each client must begin."""
        with ExitStack() as stack:
            stack.callback(_remove, path)
            family = socket.AF_INET if self.password else socket.AF_UNIX
            self.socket = stack.enter_context(socket.socket(family, socket.SOCK_STREAM))
            if self.password:
                self._bind_port(path, stack)
            else:
                self.socket.bind(str(path))
                keep_secret(path)
            self.socket.listen()
            self.close = stack.pop_all().close

    def _bind_port(self, path: Path, stack: ExitStack) -> None:
        if exclusive := getattr(socket, "SO_EXCLUSIVEADDRUSE", None):  # or others could bind it too
            self.socket.setsockopt(socket.SOL_SOCKET, exclusive, 1)
        self.socket.bind((_LOOPBACK, 0))
        file = stack.enter_context(path.open("xb", buffering=0))
        locks.wait_for(file.fileno())
        keep_secret(path)
        file.write(b"%d %b" % (self.socket.getsockname()[1], self.password))


def connect(path: Path, timeout_s: float) -> socket.socket:
    """Returns a connection to the `Listener` at `path`, with any password sent.

    Raises:
        OSError: `FileNotFoundError` or `ConnectionRefusedError` if the listener is gone.
    """
    place: bytes | tuple[str, int]
    if has_unix_sockets():
        family, place, password = socket.AF_UNIX, os.fsencode(path), b""
    else:
        port, _, password = path.read_bytes().partition(b" ")
        if not (port.isdigit() and locks.is_held(path)):
            raise ConnectionRefusedError(errno.ECONNREFUSED, "nothing listens there")
        family, place = socket.AF_INET, (_LOOPBACK, int(port))
    with ExitStack() as stack:
        connection = stack.enter_context(socket.socket(family, socket.SOCK_STREAM))
        connection.settimeout(timeout_s)
        connection.connect(place)
        if password:
            connection.sendall(password)
        stack.pop_all()
    return connection


def may_listen(pid: int) -> bool:
    """Returns whether a process that has made a socket's file could still be about to listen."""
    if not has_unix_sockets():  # it would have the file open, which Windows then does not remove
        return False
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError, OverflowError:
        return True
    return True


def _remove(path: Path) -> None:
    with suppress(OSError):
        path.unlink()
