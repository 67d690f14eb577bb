"""One order for the records of several logs: by wall time, but no receipt before its sending.

Clocks of machines differ, so by wall time alone a vector may arrive before it was sent. A node
whose next record is such a receipt is held back until the sending has come, and its log is not read
on meanwhile. If the line of the sending is lost, the next one of the same sender tells: ids of
exchanges end with a number that grows as long as its process lives (`25.1f0c99ab.20`).

Of each log little more than a gulp is in memory, so memory does not grow with the logs.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import chain, pairwise
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, cast

from p2pgan.record.schema import (
    UNRECORDED,
    NodeStarted,
    Record,
    VectorDropped,
    VectorReceived,
    VectorSent,
    kind_of,
)

Gulps = Iterator[Iterable[Record]]
"""A log, some hundred records at a time."""

REMEMBERED: Final = 100_000
"""Sendings that are remembered one by one; of others, the next one of their sender tells."""

_SENT: Final = kind_of(VectorSent)
_STARTED: Final = kind_of(NodeStarted)
_TELLING: Final = frozenset(
    {_SENT, _STARTED, kind_of(VectorReceived), kind_of(VectorDropped)},
)
"""Kinds that begin a process, or with which an end of an exchange first speaks of it."""

_NEVER: Final = datetime.max.replace(tzinfo=UTC)
_wall: Final = attrgetter("wall")

AHEAD: Final = 256
"""Records of each log that are read ahead at least."""

_DIGITS_MAX: Final = 20
"""Of a number that we take for one; ids come from other nodes."""


def in_time(record: Record) -> tuple[datetime, str, int]:
    """Sort key: wall time, then node, then `seq`."""
    return record.wall, record.node, record.seq


@dataclass(eq=False, slots=True)
class _Log:
    """One log, and what was read of it and not told yet."""

    gulps: Gulps
    node: str = ""
    """Who writes it; of a log of several nodes, the first."""
    records: list[Record] = field(default_factory=list)
    walls: list[datetime] = field(default_factory=list)
    """Of the records, as long as they do not go back: what comes after is for later."""
    is_over: bool = False
    """Whether nothing is left to be read."""

    def fill(self) -> None:
        """Reads on, unless there is enough."""
        while not self.is_over and len(self.records) < AHEAD:
            gulp = list(next(self.gulps, ()))
            self.is_over = not gulp
            self.records += gulp
        if len(self.walls) < len(self.records):
            self.walls = list(map(_wall, self.records))
            if self.walls != sorted(self.walls):  # the clock was set back
                later = (n for n, (a, b) in enumerate(pairwise(self.walls), 1) if b < a)
                del self.walls[next(later) :]

    @property
    def until(self) -> datetime:
        """Up to when all of its records are at hand."""
        is_whole = self.is_over and len(self.walls) == len(self.records)
        return _NEVER if is_whole else self.walls[-1]

    def take(self, until: datetime) -> list[Record]:
        """The records up to then."""
        count = bisect_right(self.walls, until)
        taken = self.records[:count]
        del self.records[:count], self.walls[:count]
        return taken


class Order:
    """Merges several logs, all at once or, while they grow, look by look.

    Args:
        is_growing: whether there will be further looks. Then a receipt whose sending is not there
            yet is held back until the next one: the sending may have been written after its own log
            was read.
    """

    def __init__(self, *, is_growing: bool = False) -> None:
        self._is_growing = is_growing
        self._logs: dict[Path, _Log] = {}
        self._clock: dict[str, int] = {}
        """Of each node with a log, its Lamport clock where the log begins; 0: it begins whole."""
        self._over: set[str] = set()
        """Nodes all of whose records were told."""
        self._sent: set[str] = set()
        """Exchanges that were sent, and of which no receipt was told yet."""
        self._latest: dict[str, str] = {}
        """The latest exchange that each node has sent, of its present process."""
        self._ended: set[str] = set()
        """Processes that have ended."""
        self._held: dict[str, list[Record]] = {}
        """Records of nodes that are held back."""
        self._awaited: dict[str, str] = {}
        """For which exchange to be sent, and the node that waits for it."""

    def merge(self, logs: Mapping[Path, Gulps]) -> Iterator[list[Record]]:
        """The records of all logs, in order, many at a time; each node keeps its own order.

        Args:
            logs: by their place; with what is new in them, if they grow.
        """
        for path, new in logs.items():
            log = self._logs.setdefault(path, _Log(iter(())))
            log.gulps, log.is_over = chain(log.gulps, new), False
        overdue = list(self._awaited)  # since the last look
        while True:
            ready = self._ready()
            if vain := [one for one in self._awaited if self._is_in_vain(one)]:
                yield self._let_go(vain)
            elif ready:
                until = min(log.until for log in ready)
                batch = list(chain.from_iterable(log.take(until) for log in ready))
                batch.sort(key=_wall)
                yield self._checked(batch)
            elif overdue:
                yield self._let_go(overdue)
                overdue = []
            elif self._held and not self._is_growing:  # for each other, since lines are missing
                yield self._let_go(
                    [min(self._awaited, key=lambda one: in_time(self._waiting(one)))]
                )
            else:
                return

    def _ready(self) -> list[_Log]:
        """Logs with records that may be told, by node."""
        ready = []
        for log in self._logs.values():
            if log.node in self._held:
                continue
            log.fill()
            if log.records:
                ready.append(log)
                if not log.node:
                    head = log.records[0]
                    log.node = head.node
                    self._clock[head.node] = head.clock if head.seq else -1
            elif not self._is_growing:
                self._over.add(log.node)
        return sorted(ready, key=attrgetter("node"))

    def _checked(self, batch: list[Record]) -> list[Record]:
        """Records that are sorted by time, but for nodes that are held back meanwhile."""
        if not self._held:
            telling = [record for record in batch if record.kind in _TELLING]
            early = next((record for record in telling if not self._note(record)), None)
            if early is None:
                return batch
            place = next(place for place, record in enumerate(batch) if record is early)
            return batch[:place] + self._sifted(batch[place:])
        return self._sifted(batch)

    def _sifted(self, batch: list[Record]) -> list[Record]:
        told: list[Record] = []
        left = [iter(batch)]
        while left:
            for record in left[-1]:
                if record.node in self._held:
                    self._held[record.node].append(record)
                    continue
                body: Any = record.body
                if record.kind in _TELLING and not self._note(record):
                    self._held[record.node], self._awaited[body.exchange] = [record], record.node
                    continue
                told.append(record)
                if record.kind == _SENT and body.exchange in self._awaited:
                    left.append(iter(self._held.pop(self._awaited.pop(body.exchange))))
                    break
            else:
                left.pop()
        return told

    def _note(self, record: Record) -> bool:
        """Takes note of one of `_TELLING`; whether it may be told: it is no receipt that comes
        early."""
        kind, body = record.kind, cast("Any", record.body)
        if kind == _SENT:
            self._latest[record.node] = body.exchange
            self._sent.add(body.exchange)
            if len(self._sent) > REMEMBERED:
                self._sent.clear()
        elif kind == _STARTED:
            self._ended.add(_parts(self._latest.pop(record.node, ""))[0])
        elif body.exchange in self._sent:
            self._sent.remove(body.exchange)
        else:
            return body.exchange in self._awaited or not self._is_early(record)
        return True

    def _is_early(self, receipt: Record) -> bool:
        """Whether a vector has not been sent yet, and still may be."""
        body: Any = receipt.body
        process, number = _parts(body.exchange)
        if number < 0 or body.purpose in UNRECORDED or process in self._ended:
            return False
        if body.peer not in self._clock or body.peer in self._over:
            return False
        if receipt.clock <= self._clock[body.peer]:
            return False  # it was sent before the log of its sender begins
        latest, latest_number = _parts(self._latest.get(body.peer, ""))
        return process != latest or number > latest_number

    def _let_go(self, exchanges: list[str]) -> list[Record]:
        """What was held back until these were sent, which they will not be."""
        told = []
        for exchange in exchanges:
            if exchange in self._awaited:
                self._sent.add(exchange)
                told += self._sifted(self._held.pop(self._awaited.pop(exchange)))
        return told

    def _waiting(self, exchange: str) -> Record:
        """The receipt of an exchange that was not sent yet."""
        return self._held[self._awaited[exchange]][0]

    def _is_in_vain(self, exchange: str) -> bool:
        return not self._is_growing and not self._is_early(self._waiting(exchange))


def _parts(exchange: str) -> tuple[str, int]:
    """What names the sender's process in an id, and the number of the exchange; -1: it has none."""
    process, _, number = exchange.rpartition(".")
    return process, int(number) if number.isdecimal() and len(number) < _DIGITS_MAX else -1
