"""Serves a node's log to remote readers.

The server reads and compresses in its own thread, so neither a slow disk nor an eager reader delays
the node. Readers name an offset; the server only caches the latest few positions.
"""

import math
import queue
import threading
import time
import zlib
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from p2pgan.daemon.remote_logs import ANSWER_S
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Message, ReadLog, Refuse
from p2pgan.record.parts import LogLines

EVERYBODY: Final = "*"

WAITING_MAX: Final = 16
"""Maximum number of queued requests; a reader whose request is dropped asks again."""

READERS_MAX: Final = 16
"""Maximum number of cached read positions; any other reader costs a scan from the start."""

PLAIN_BYTES: Final = 32_768
"""Uncompressed log bytes per answer; they compress to about a tenth."""


LINGER_S, LINGER_MAX_S = 2.0, 15.0
"""A node that has ended stays until its readers have got nothing new for the first of these
times, and at most for the second."""


@dataclass(frozen=True)
class Question:
    """A remote reader's request for this node's log, starting at the byte offset `begin`."""

    route: bytes
    begin: int
    clock: int


def is_of_log(message: Message) -> bool:
    """Returns whether a message answers a `ReadLog`."""
    return isinstance(message, LogPart) or (isinstance(message, Refuse) and message.code == "log")


class LogServer:
    """Sends a node's log to remote readers, reading and compressing it in a background thread.

    Args:
        readers: the ids of the nodes that may read the log; `*` allows everyone who can connect.
        wake: called from the background thread when an answer is ready.
    """

    def __init__(
        self, log: Path, node: str, run: str, readers: Collection[str], wake: Callable[[], None]
    ) -> None:
        self._log, self._node, self._run = log, node, run
        self._readers, self._wake = frozenset(readers), wake
        self._asked: queue.Queue[Question | None] = queue.Queue(WAITING_MAX)
        self._orders: queue.SimpleQueue[Send | Reply] = queue.SimpleQueue()
        self._places: list[_Cursor] = []
        """Cached positions, most recent last."""
        self._passed: dict[tuple[str, int], bytes] = {}
        """The reader's route for each request that was passed on, by neighbor and number."""
        self._count = 0
        self._asked_s = self._given_s = -math.inf
        self._thread = threading.Thread(target=self._work, name="librarian", daemon=True)

    def ask(self, route: bytes, caller: str | None, asked: ReadLog) -> None:
        """Queues a request for a piece of the log, or drops it if the queue is full.

        `caller` is the authenticated reader, who gets a refusal unless it is allowed to read.
        `route` identifies the connection to reply on.
        """
        if not (self._may_read(caller) and self._may_read(asked.reader or caller)):
            whose = (
                f"the key of `{caller}`"
                if asked.reader and self._may_read(asked.reader)
                else "your key"
            )
            text = f"{whose} is not listed in its setting `daemon.readers`"
            refusal = Refuse(clock=asked.clock, node=self._node, code="log", text=text)
            self._orders.put(Reply(route=route, message=refusal))
            return
        self._asked_s = time.monotonic()
        if asked.node in (None, self._node):
            if self._thread.ident is None:
                self._thread.start()
            with suppress(queue.Full):
                self._asked.put_nowait(Question(route, asked.begin, asked.clock))
        elif asked.node and not asked.reader:
            self._count += 1
            self._passed = dict([*self._passed.items()][1 - WAITING_MAX :])
            self._passed[asked.node, self._count] = route
            onward = ReadLog(clock=self._count, begin=asked.begin, reader=caller)
            self._orders.put(Send(peer=asked.node, message=onward))

    def pass_back(self, peer: str, answer: Message) -> None:
        """Takes a neighbor's answer to a request that was passed on to it."""
        if (route := self._passed.pop((peer, answer.clock), None)) is not None:
            self._give(route, answer)

    def _give(self, route: bytes, answer: Message) -> None:
        if isinstance(answer, LogPart) and answer.data:
            self._given_s = time.monotonic()
        self._orders.put(Reply(route=route, message=answer))

    def orders(self) -> Iterator[Send | Reply]:
        """Yields each message that is ready."""
        while not self._orders.empty():
            yield self._orders.get()

    def is_read(self, ended_s: float) -> bool:
        """Returns whether a reader may lack records of a node that has ended at that time."""
        until_s = min(max(ended_s, self._given_s) + LINGER_S, ended_s + LINGER_MAX_S)
        return self._asked_s > ended_s - ANSWER_S and time.monotonic() < until_s

    def close(self) -> None:
        self._readers = frozenset()
        try:
            self._asked.put_nowait(None)
        except queue.Full:  # the thread ends with the process
            return

    def _may_read(self, caller: str | None) -> bool:
        return EVERYBODY in self._readers or caller in (self._node, *self._readers)

    def _work(self) -> None:
        while (question := self._asked.get()) is not None:
            try:
                begin, data = self.part(question.begin)
            except OSError, zlib.error:  # the read error may be temporary
                begin, data = question.begin, b""
            part = LogPart(
                clock=question.clock, node=self._node, run=self._run, begin=begin, data=data
            )
            self._give(question.route, part)
            self._wake()

    def part(self, begin: int) -> tuple[int, bytes]:
        """Returns the offset `begin` and a compressed piece of the log that starts at that offset.

        If the log is shorter than `begin`, it returns the log's length and empty bytes.

        Raises:
            OSError, zlib.error: if the log cannot be read.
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

    def _place_at(self, begin: int) -> _Cursor:
        """Returns a cached position that covers `begin`, or a new one at the start of the log."""
        there = (place for place in self._places if place.begin <= begin <= place.end)
        place = next(there, None) or _Cursor(LogLines(self._log))
        self._places = [other for other in self._places if other is not place][1 - READERS_MAX :]
        self._places.append(place)
        return place


class _Cursor:
    """A read cursor in a log, which keeps the latest bytes in case a reader requests them again."""

    def __init__(self, lines: LogLines) -> None:
        self._lines = lines
        self.begin = 0
        """Offset in the log of the first buffered byte."""
        self._held = b""

    @property
    def end(self) -> int:
        """Offset in the log after the last byte that was read."""
        return self.begin + len(self._held)

    def take(self, begin: int) -> bytes:
        """Returns up to `PLAIN_BYTES` of the log from the offset `begin`.

        The cursor cannot move backward, so `begin` must be at least `self.begin`.
        """
        while self.end < begin + PLAIN_BYTES:
            chunk = self._lines.take()
            if chunk is None:
                break
            self._held += chunk.lines
            self._let_go(begin)
        self._let_go(begin)
        return self._held[begin - self.begin :][:PLAIN_BYTES]

    def _let_go(self, begin: int) -> None:
        """Drops old bytes, but keeps `PLAIN_BYTES` before `begin` in case a reader retries."""
        gone = min(max(0, begin - self.begin - PLAIN_BYTES), len(self._held))
        self._held, self.begin = self._held[gone:], self.begin + gone
