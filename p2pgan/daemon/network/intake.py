"""How much of what came over each connection is still in memory, and who fills it.

Theory of operation. ZeroMQ keeps all parts of a message until its last one has come, however many
there are: its limits are of one part, and of messages that are whole. Until then the application
hears nothing, and a message without an end fills the memory. But the kernel counts what has come
over a connection (`tcp.received_bytes`), and we know what was read of it: the difference is in
queues, or part of a message that is still coming. What may be there is known: vectors are sent no
faster than they are acknowledged (`node.flow`), and all else is short. Who has more there is cut,
and ZeroMQ lets go of it all.

Headers of ZeroMQ's own and heartbeats are in the difference as well: a few bytes that would add up
in days. They are left out whenever a message has been read and next to nothing is there.

Whoever opens a connection and says nothing is cut after a while, and so is who sends rubbish.
Strangers are never left so many descriptors that none would be there for neighbors and files.

Looking costs a few microseconds for each connection, so it is done once a second; but a loop that
waits looks up `WATCH_S` after `WATCH_S` whether the process has grown, and if so, then.
"""

import math
import resource
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from p2pgan.daemon.network.sockets import cut, descriptors, received_bytes
from p2pgan.node.sending import HIGH_WATER_MARK

HELD_BYTES: Final = HIGH_WATER_MARK * 262_144
"""Of one connection, 16 MiB: a full queue of chunks of the usual size. What an honest peer has on
its way is half of it at most: a window of 4 MiB, and what it has given up (`node.flow`)."""

TRUNK_SHARES: Final = 3
"""A connection with several circuits may hold so many times that: their windows together can fill
ZeroMQ's queue with the largest chunks, and the kernel's buffer behind it."""

LEAST_PEERS: Final = 4
"""All connections together may hold that for every neighbor, or for so many if there are fewer. So
it does not help to open more of them."""

DRIFT_BYTES: Final = 65_536
"""So little is headers and heartbeats, or will be read in a moment."""

LOOK_S: Final = 1.0
"""Between two looks at all connections while the process does not grow."""

STRANGERS: Final = 0.25
"""Of all descriptors, for callers that have said nothing yet. Neighbors are a fifth of them at most
(`descriptors.has_room`), so that all of them may call at once."""

SILENT_S: Final = 30.0
"""How long a caller may say nothing at first. ZeroMQ cuts those that do not greet in its own way;
honest ones say who they are as soon as they have."""

RUBBISH_MAX: Final = 64
"""Messages of one caller that cannot be read. Machines refuse a neighbor after eight, but as long
as its connection stands, more of them cost as much time as before. Honest ones send none."""

WATCH_S: Final = 0.1
"""Between two looks at the size of the process. At 500 MB/s 50 MB come in the meantime; but to wake
up fifty times a second took a hundredth of a processor for every node that did nothing else."""

GROWTH_BYTES: Final = 4_194_304
"""By how much the process may grow until connections are looked at."""

STATUS: Final = "/proc/self/statm"
"""Where Linux says how large a process is; in pages, the second number being what is in memory."""


@dataclass(slots=True)
class Source:
    """What is known of a connection."""

    peer: str = ""
    """Whom we have called; empty: somebody has called us."""
    route: bytes = b""
    """What stands for a caller, once it has said something."""
    read: int = 0
    """Bytes that were read, and those that need not be."""
    is_stranger: bool = False
    """Whether it is a caller that has said nothing yet, and may have no key."""
    since_s: float = math.inf
    """When it was first looked at."""
    has_spoken: bool = False
    """Whether a message was read since the last look."""
    rubbish: int = 0
    """Messages that could not be read."""
    shares: int = 1
    """How many times `HELD_BYTES` it may hold."""


class Intake:
    """All connections of a node, by their descriptors. Where the system does not count what they
    bring, nobody is cut."""

    def __init__(self) -> None:
        self._connections: dict[int, Source] = {}
        self._early: set[int] = set()
        """Callers whose first message was read before anybody told that they are there."""
        self._size = resident_bytes()
        """Of the process when connections were looked at last."""
        self.watch_s = WATCH_S if self._size else LOOK_S
        """How often `look` wants to be called."""
        self._watched_s = self._looked_s = -math.inf

    def opened(self, descriptor: int, peer: str = "") -> None:
        """A connection is there; an earlier one of that descriptor is gone."""
        is_known = bool(peer) or descriptor in self._early
        self._early.discard(descriptor)
        self._connections[descriptor] = Source(peer, is_stranger=not is_known)

    def closed(self, descriptor: int) -> None:
        """A connection is gone."""
        self._connections.pop(descriptor, None)

    def read(self, descriptor: int | None, size: int, route: bytes = b"") -> None:
        """A message of so many bytes was read."""
        if descriptor is None:
            return
        found = self._connections.get(descriptor)
        if found is None:
            self._early.add(descriptor)
            return
        found.read += size
        found.has_spoken, found.is_stranger, found.route = True, False, route

    def widen(self, descriptor: int | None) -> None:
        """A connection carries several circuits."""
        if descriptor is not None and descriptor in self._connections:
            self._connections[descriptor].shares = TRUNK_SHARES

    def spoilt(self, descriptor: int | None) -> dict[int, Source]:
        """A message could not be read; with one too many its sender is cut, and returned as those
        of `look`."""
        found = self._connections.get(descriptor) if descriptor is not None else None
        if descriptor is None or found is None:
            return {}
        found.rubbish += 1
        if found.rubbish <= RUBBISH_MAX:
            return {}
        cut(descriptor)
        return {descriptor: self._connections.pop(descriptor)}

    def _is_due(self, now: float) -> bool:
        if now < self._watched_s + self.watch_s:
            return False
        self._watched_s = now
        return now >= self._looked_s + LOOK_S or resident_bytes() > self._size + GROWTH_BYTES

    def look(self, now: float, neighbors: int) -> dict[int, Source]:
        """Cuts who has too much there, if it is time to look; and strangers that are silent for too
        long, or too many, the oldest first.

        Where all together have too much, strangers go first, and then the largest: else somebody
        without a key could have members cut, and shut out, by many small connections.

        Args:
            now: seconds, on a clock that never goes back.
            neighbors: of this node.
        Returns:
            Who had too much, by descriptors that are about to be closed.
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
    """What this process has in memory; 0 where the system does not say so."""
    with suppress(OSError), open(STATUS, "rb", buffering=0) as status:
        return int(status.read().split()[1]) * resource.getpagesize()
    return 0


def _held(descriptor: int, connection: Source) -> int:
    """Bytes that have come over a connection and were not read."""
    came, spoke = received_bytes(descriptor), connection.has_spoken
    if came is None:
        return 0
    held, connection.has_spoken = came - connection.read, False
    # Less than nothing: the messages of whoever had the descriptor before were read a moment ago.
    if held < 0 or (spoke and held <= DRIFT_BYTES):
        connection.read = came
        return 0
    return held
