"""Bounds the memory that incoming data may hold, and cuts connections that exceed it.

ZeroMQ buffers all parts of a message until the last one arrives, and its limit on unread messages
is unsafe beside heartbeats. Unchecked, a flood would fill the memory. The kernel counts the bytes
of each connection, and this module counts those that were read: the difference is buffered. Flow
control bounds it for honest peers. A connection above the bound is cut, which frees its buffers.
`RLIMIT_AS` is no substitute: it counts address space, of which PyTorch reserves far more than it
uses.

ZeroMQ's headers and heartbeats would add up in the difference over days, so a small difference is
reset after each read.

Callers that stay silent or send garbage are cut too. Strangers never get the descriptors that
neighbors and files need.

A check costs microseconds per connection. It runs once a second, and earlier if the process has
grown.
"""

import math
import mmap
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from p2pgan.daemon.network.sockets import cut, descriptors, received_bytes
from p2pgan.node.wire import HIGH_WATER_MARK

HELD_BYTES: Final = HIGH_WATER_MARK * 262_144
"""Maximum buffered bytes per connection (16 MiB), a full queue of default-sized chunks.

An honest peer has at most half of that in flight: its 4 MiB window, plus one earlier window that it
has given up on.
"""

TRUNK_SHARES: Final = 3
"""Multiple of `HELD_BYTES` allowed for a connection with several circuits.

It holds more than a relay ever queues for one connection (`switch.TRUNK_BYTES`).
"""

LEAST_PEERS: Final = 4
"""Minimum neighbor count used for the total limit, which is `HELD_BYTES` per neighbor.

An attacker therefore gains nothing by opening more connections.
"""

DRIFT_BYTES: Final = 65_536
"""Unread bytes up to this size are taken to be headers, heartbeats or data about to be read."""

LOOK_S: Final = 1.0
"""Interval between checks while the process does not grow."""

STRANGERS: Final = 0.25
"""Fraction of all descriptors allowed for callers that have not sent a message yet.

Neighbors take at most a fifth (`sockets.has_room`), so all of them can connect at once.
"""

SILENT_S: Final = 30.0
"""Timeout for a caller's first message. Honest callers send `Hello` right after the handshake."""

RUBBISH_MAX: Final = 64
"""Number of malformed messages after which a caller is disconnected.

State machines refuse a neighbor after eight, but further messages still cost time.
"""

WATCH_S: Final = 0.1
"""Interval between checks of the process's size. At 500 MB/s it lets 50 MB in; fifty checks a
second cost an idle node 1 % of a processor."""

GROWTH_BYTES: Final = 4_194_304
"""Growth of the process that triggers an early check."""

STATUS: Final = "/proc/self/statm"
"""The Linux file with this process's memory sizes in pages; the second is the resident size."""


@dataclass(slots=True)
class ConnectionCounts:
    """The counts of bytes read and of malformed messages for one connection."""

    peer: str = ""
    """The peer that we called; empty for an incoming connection."""
    route: bytes = b""
    """A caller's route, known from its first message."""
    read: int = 0
    """Bytes read so far, plus protocol overhead that is no longer counted as buffered."""
    is_stranger: bool = False
    """Whether this is a caller that has not sent a message yet and may have no key."""
    since_s: float = math.inf
    """The time of the first check that saw this connection."""
    has_spoken: bool = False
    """Whether a message has been read since the last check."""
    rubbish: int = 0
    """Number of malformed messages."""
    shares: int = 1
    """The multiple of `HELD_BYTES` that the connection may buffer."""


class Intake:
    """Limits the memory that unread incoming data can take, by closing connections that flood.

    Connections are identified by their file descriptors. The limit is enforced only on systems
    whose kernel reports the bytes received per connection.
    """

    def __init__(self) -> None:
        self._connections: dict[int, ConnectionCounts] = {}
        self._early: set[int] = set()
        """Callers whose first message was read before the monitor reported them."""
        self._size = resident_bytes()
        """Resident size of the process at the latest check."""
        self.watch_s = WATCH_S if self._size else LOOK_S
        """The interval at which `look` should be called."""
        self._watched_s = self._looked_s = -math.inf

    def opened(self, descriptor: int, peer: str = "") -> None:
        """Starts tracking the connection with this file descriptor.

        `peer` is the node that we connected to, or empty for an incoming connection.
        """
        is_known = bool(peer) or descriptor in self._early
        self._early.discard(descriptor)
        self._connections[descriptor] = ConnectionCounts(peer, is_stranger=not is_known)

    def closed(self, descriptor: int) -> None:
        self._connections.pop(descriptor, None)

    def read(self, descriptor: int | None, size: int, route: bytes = b"") -> None:
        """Records that a message of `size` bytes was read from the connection `descriptor`.

        `route` is the sender's ZeroMQ routing id if the connection is an incoming one.
        """
        if descriptor is None:
            return
        source = self._connections.get(descriptor)
        if source is None:
            self._early.add(descriptor)
            return
        source.read += size
        source.has_spoken, source.is_stranger, source.route = True, False, route

    def widen(self, descriptor: int | None) -> None:
        """Raises the limit on unread data for a connection that carries several virtual ones."""
        if descriptor is not None and descriptor in self._connections:
            self._connections[descriptor].shares = TRUNK_SHARES

    def spoilt(self, descriptor: int | None) -> dict[int, ConnectionCounts]:
        """Counts a malformed message, and closes its connection after more than `RUBBISH_MAX`.

        Returns `{descriptor: counters}` if the connection was closed, and an empty dict otherwise.
        """
        source = self._connections.get(descriptor) if descriptor is not None else None
        if descriptor is None or source is None:
            return {}
        source.rubbish += 1
        if source.rubbish <= RUBBISH_MAX:
            return {}
        cut(descriptor)
        return {descriptor: self._connections.pop(descriptor)}

    def _is_due(self, now: float) -> bool:
        if now < self._watched_s + self.watch_s:
            return False
        self._watched_s = now
        return now >= self._looked_s + LOOK_S or resident_bytes() > self._size + GROWTH_BYTES

    def look(self, now: float, neighbors: int) -> dict[int, ConnectionCounts]:
        """Closes connections that hold too much unread data, if a periodic check is due.

        Incoming connections that have not sent a message yet are also closed, oldest first, if
        there are too many or they stay silent for too long.

        If all connections together hold too much, those without a message are closed first and then
        the largest. Otherwise an outsider could get real neighbors banned by opening many small
        connections.

        Args:
            neighbors: the number of neighbors, with which the total limit grows.

        Returns:
            The counters of the connections closed for holding too much, by file descriptor.
        """
        if not self._is_due(now):
            return {}
        self._looked_s = now
        self._cut_strangers(now)
        held = {fd: _held(fd, c) // c.shares for fd, c in self._connections.items()}
        total, floods = sum(held.values()), {}

        def harm(descriptor: int) -> tuple[bool, bool, int]:
            size = held[descriptor]
            is_stranger = self._connections[descriptor].is_stranger
            return size > HELD_BYTES, is_stranger and size > DRIFT_BYTES, size

        for descriptor in sorted(held, key=harm, reverse=True):
            if max(held[descriptor], total / max(neighbors, LEAST_PEERS)) <= HELD_BYTES:
                break
            total -= held[descriptor]
            floods[descriptor] = self._connections.pop(descriptor)
            cut(descriptor)
        self._size = resident_bytes()
        return floods

    def _cut_strangers(self, now: float) -> None:
        strangers = [(fd, source) for fd, source in self._connections.items() if source.is_stranger]
        left = len(strangers)
        for descriptor, source in strangers:
            source.since_s = min(source.since_s, now)
            if left > STRANGERS * descriptors() or now - source.since_s > SILENT_S:
                left -= 1
                del self._connections[descriptor]
                cut(descriptor)


def resident_bytes() -> int:
    """Returns the process's resident size, or 0 if the system does not report it."""
    with suppress(OSError), open(STATUS, "rb", buffering=0) as status:
        return int(status.read().split()[1]) * mmap.PAGESIZE
    return 0


def _held(descriptor: int, connection: ConnectionCounts) -> int:
    """Returns the number of bytes that a connection has received but we have not read."""
    came, spoke = received_bytes(descriptor), connection.has_spoken
    if came is None:
        return 0
    held, connection.has_spoken = came - connection.read, False
    # The difference is negative if we just read messages from an earlier connection that had the
    # same descriptor.
    if held < 0 or (spoke and held <= DRIFT_BYTES):
        connection.read = came
        return 0
    return held
