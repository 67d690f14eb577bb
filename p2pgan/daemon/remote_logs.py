"""Reading logs over the network: the server in a node, and the client that mirrors a run.

The server reads and compresses in its own thread, so neither a slow disk nor an eager reader delays
the node. Readers name an offset; the server only caches the latest few positions.
"""

import queue
import threading
import zlib
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Message, ReadLog, Refuse
from p2pgan.record.parts import Lines

EVERYBODY: Final = "*"

WAITING_MAX: Final = 16
"""Queued requests; a reader without an answer asks again."""

READERS_MAX: Final = 16
"""Cached positions; other readers cost a scan from the start."""

PLAIN_BYTES: Final = 32_768
"""Log bytes per answer, which compress to a tenth."""


@dataclass(frozen=True)
class Question:
    """A request for the log from an offset."""

    route: bytes
    caller: str | None
    """The authenticated node; `None` without keys."""
    begin: int


class Librarian:
    """Serves one node's log.

    Args:
        readers: the nodes that may read it, or `*`.
        wake: is called when there is an answer, in another thread.
    """

    def __init__(
        self, log: Path, node: str, run: str, readers: Collection[str], wake: Callable[[], None]
    ) -> None:
        self._log, self._node, self._run = log, node, run
        self._readers, self._wake = frozenset(readers), wake
        self._asked: queue.Queue[Question | None] = queue.Queue(WAITING_MAX)
        self._answers: queue.SimpleQueue[tuple[bytes, Message]] = queue.SimpleQueue()
        self._places: list[_Place] = []
        """Cached positions, most recent last."""
        if self._readers:
            threading.Thread(target=self._work, name="librarian", daemon=True).start()

    def ask(self, route: bytes, caller: str | None, asked: ReadLog) -> None:
        """Queues a request, or drops it if the queue is full."""
        if not self._may_read(caller):
            text = "its owner lends its log to others only (`daemon.readers`)"
            refusal = Refuse(clock=0, node=self._node, code="log", text=text)
            self._answers.put((route, refusal))
            return
        try:
            self._asked.put_nowait(Question(route, caller, asked.begin))
        except queue.Full:
            return

    def answers(self) -> Iterator[tuple[bytes, Message]]:
        """The finished answers with their routes."""
        while not self._answers.empty():
            yield self._answers.get()

    def close(self) -> None:
        self._readers = frozenset()
        try:
            self._asked.put_nowait(None)
        except queue.Full:  # the thread ends with the process
            return

    def _may_read(self, caller: str | None) -> bool:
        return EVERYBODY in self._readers or caller in self._readers

    def _work(self) -> None:
        while (question := self._asked.get()) is not None:
            try:
                begin, data = self.part(question.begin)
            except (OSError, zlib.error):  # the disk may come back
                begin, data = question.begin, b""
            part = LogPart(clock=0, node=self._node, run=self._run, begin=begin, data=data)
            self._answers.put((question.route, part))
            self._wake()

    def part(self, begin: int) -> tuple[int, bytes]:
        """An offset and the compressed bytes there; the log's end if `begin` lies beyond it.

        Raises:
            OSError, zlib.error: if it cannot be read.
        """
        place = self._place_at(begin)
        data = place.take(begin)
        if place.end < begin:
            return place.end, b""
        packed = zlib.compress(data)
        while len(packed) > MAX_LOG_BYTES:
            data = data[: len(data) // 2]
            packed = zlib.compress(data)
        return begin, packed if data else b""

    def _place_at(self, begin: int) -> "_Place":
        """A cached position that covers `begin`, or a new one at the start."""
        there = (place for place in self._places if place.begin <= begin <= place.end)
        place = next(there, None) or _Place(Lines(self._log))
        self._places = [other for other in self._places if other is not place][1 - READERS_MAX :]
        self._places.append(place)
        return place


class _Place:
    """A position in a log, with the latest bytes kept for retries."""

    def __init__(self, lines: Lines) -> None:
        self._lines = lines
        self.begin = 0
        """Bytes of the log before those that are held."""
        self._held = b""

    @property
    def end(self) -> int:
        """How much of the log was read."""
        return self.begin + len(self._held)

    def take(self, begin: int) -> bytes:
        """Bytes from there on; empty: there are none yet. `begin` is not before `self.begin`."""
        while self.end < begin + PLAIN_BYTES:
            chunk = self._lines.take()
            if chunk is None:
                break
            self._held += chunk.lines
            self._let_go(begin)
        self._let_go(begin)
        return self._held[begin - self.begin :][:PLAIN_BYTES]

    def _let_go(self, begin: int) -> None:
        """Keeps as much before `begin` as may be asked for again."""
        gone = min(max(0, begin - self.begin - PLAIN_BYTES), len(self._held))
        self._held, self.begin = self._held[gone:], self.begin + gone
