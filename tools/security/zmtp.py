"""ZeroMQ's own protocol by hand (ZMTP 3.1, https://rfc.zeromq.org/spec/37), to break its rules.

No library sends half a greeting, or a frame that is never whole.
"""

import random
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

MORE, LONG, COMMAND = 1, 2, 4
"""Bits of a frame's first byte."""

GREETING_BYTES: Final = 64

DRIP_S: Final = 0.3
"""Pause between the bytes of a slow sender."""

CONNECT_S: Final = 10.0


def greeting(mechanism: bytes = b"NULL") -> bytes:
    """What a client begins with."""
    return b"\xff" + bytes(8) + b"\x7f\x03\x01" + mechanism.ljust(20, b"\0") + bytes(32)


def frame(body: bytes, flags: int = 0, size: int | None = None) -> bytes:
    """A frame.

    Args:
        flags: of its first byte, but for `LONG`.
        size: that it says to have; `None`: its own.
    """
    told = len(body) if size is None else size
    if told < 256:
        return bytes([flags, told]) + body
    return bytes([flags | LONG]) + struct.pack(">Q", told) + body


def ready(kind: bytes = b"DEALER") -> bytes:
    """The end of a handshake without keys."""
    name = b"Socket-Type"
    said = bytes([len(name)]) + name + struct.pack(">I", len(kind)) + kind
    return frame(b"\x05READY" + said, COMMAND)


def place_of(address: str) -> tuple[str, int]:
    """Host and port of `tcp://HOST:PORT`."""
    host, _, port = address.removeprefix("tcp://").rpartition(":")
    return host, int(port)


@contextmanager
def line_to(address: str, said: bytes = b"") -> Iterator[socket.socket]:
    """A connection, on which something is said at once."""
    with socket.create_connection(place_of(address), CONNECT_S) as line:
        line.sendall(said)
        yield line


def greeted(line: socket.socket) -> None:
    """Comes through the handshake of a node without keys.

    Raises:
        OSError: if the node rejects the handshake.
    """
    line.sendall(greeting())
    heard = b""
    while len(heard) < GREETING_BYTES:
        part = line.recv(GREETING_BYTES - len(heard))
        if not part:
            raise ConnectionAbortedError("cut amid the greeting")
        heard += part
    line.sendall(ready())


GARBAGE: Final = random.Random(0).randbytes(4096)

HELLO: Final = greeting() + ready()

ABUSE: Final[Mapping[str, Sequence[bytes]]] = {
    "nothing at all": [],
    "garbage": [b"\xff" + GARBAGE],
    "garbage of an older version": [b"\x05" + GARBAGE],
    "http": [b"GET / HTTP/1.1\r\nHost: node\r\n\r\n"],
    "half a greeting": [greeting()[:12]],
    "a greeting, then nothing": [greeting()],
    "a greeting with keys, then nothing": [greeting(b"CURVE")],
    "a greeting with a password": [greeting(b"PLAIN") + frame(b"\x05HELLO\x01a\x01b", COMMAND)],
    "a dripped greeting": [bytes([byte]) for byte in greeting()],
    "a stalled frame": [HELLO, frame(bytes(100), size=1000)],
    "a dripped frame": [HELLO, *[frame(b"", size=100_000)], *[b"\0"] * 1000],
    "a frame that is too large": [HELLO, frame(bytes(1000), size=2**21)],
    "a frame of 200 MiB": [HELLO, frame(bytes(1000), size=200 * 2**20)],
    "a frame of 2^63 bytes": [HELLO, frame(bytes(1000), size=2**63)],
    "an unknown command": [HELLO, frame(b"\x05WHATS up", COMMAND)],
    "garbage after the handshake": [HELLO, GARBAGE],
}
"""Ways not to talk to a node: pieces, of which one is sent every `DRIP_S`."""


def ends_s(address: str, pieces: Sequence[bytes], patience_s: float, count: int = 1) -> list[float]:
    """For so many connections that all say the same, the seconds until the other side ends them;
    infinity: it does not."""
    with ExitStack() as stack:
        lines = {stack.enter_context(line_to(address)): 0 for _ in range(count)}
        begun_s = time.monotonic()
        found: list[float] = []
        waiting = [*pieces]
        while lines and time.monotonic() < begun_s + patience_s:
            if waiting:
                piece = waiting.pop(0)
                for line in lines:
                    with suppress(OSError):  # its end is read below
                        line.sendall(piece)
            readable, _, _ = select.select([*lines], [], [], DRIP_S)
            for line in readable:
                if _is_over(line):
                    del lines[line]
                    found.append(time.monotonic() - begun_s)
        return found + [float("inf")] * len(lines)


def _is_over(line: socket.socket) -> bool:
    try:
        return not line.recv(65_536)
    except OSError:
        return True


def endless(
    address: str, say: Callable[[socket.socket], None], part: bytes, until_s: float
) -> float:
    """Sends one endless message; returns the MiB taken before the connection was cut."""
    with line_to(address) as line:
        line.settimeout(5.0)
        sent, ends_at_s = 0, time.monotonic() + until_s
        with suppress(OSError):
            say(line)
            while time.monotonic() < ends_at_s:
                line.sendall(part)
                sent += len(part)
        return sent / 2**20
