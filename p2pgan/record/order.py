"""Merges several logs by wall time, but never puts the receipt of a vector before its sending.

Clocks differ, so a vector may seem to arrive before it was sent. The receiver's log is then held
back until the sending appears. If that line is lost, the sender's next one releases it, since
exchange ids count up within a boot (`25.1f0c99ab.20`).

Only about one batch of each log is in memory.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, time
from itertools import chain, pairwise
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, cast

from p2pgan.record import schema
from p2pgan.record.schema import UNRECORDED, Record, RunStarted, kind_of

Gulps = Iterator[Iterable[Record]]
"""A log in batches of some hundred records."""

REMEMBERED: Final = 100_000
"""The most exchange ids to remember. Beyond it, the sender's latest counter decides."""

_SENT: Final = kind_of(schema.VectorSent)
_STARTED: Final = kind_of(schema.NodeStarted)
_TELLING: Final = frozenset(
    {_SENT, _STARTED, kind_of(schema.VectorReceived), kind_of(schema.VectorDropped)},
)
"""The kinds that affect the order."""

_NEVER: Final = datetime.max.replace(tzinfo=UTC)
_wall: Final = attrgetter("wall")

AHEAD: Final = 256
"""The minimum number of records to read ahead in each log."""

_DIGITS_MAX: Final = 20
"""The longest counter that is parsed; ids come from other nodes."""


def in_time(record: Record) -> tuple[datetime, str, int]:
    """Returns the sort key of a record: wall time, then node, then `seq`."""
    return record.wall, record.node, record.seq


@dataclass(eq=False, slots=True)
class _Log:
    """One of the logs being merged, with a buffer of records that were read but not yet merged."""

    gulps: Gulps
    node: str = ""
    """The node of its first record."""
    records: list[Record] = field(default_factory=list)
    walls: list[datetime] = field(default_factory=list)
    """The times of the buffered records, up to the first that goes backwards."""
    is_over: bool = False

    def fill(self) -> None:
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
        """The timestamp up to which this log's records can be merged without reading further."""
        is_whole = self.is_over and len(self.walls) == len(self.records)
        return _NEVER if is_whole else self.walls[-1]

    def take(self, until: datetime) -> list[Record]:
        count = bisect_right(self.walls, until)
        taken = self.records[:count]
        del self.records[:count], self.walls[:count]
        return taken


class LogMerger:
    """Merges the logs of several nodes into one stream, ordered by wall-clock time.

    Clocks differ, so a message may seem to arrive before it was sent. The receiver's records are
    then held back until the sender's `vector_sent` record has been emitted.

    Args:
        is_growing: whether the logs are still being written, so that `merge` will be called again.
            Held-back records then wait until the next call for the sender's record.
    """

    def __init__(self, *, is_growing: bool = False) -> None:
        self._is_growing = is_growing
        self._logs: dict[Path, _Log] = {}
        self._clock: dict[str, int] = {}
        """Each node's Lamport clock at the start of its log; -1 if the log is complete."""
        self._over: set[str] = set()
        """Nodes whose logs are exhausted."""
        self._sent: set[str] = set()
        """Exchanges sent and not yet received."""
        self._latest: dict[str, str] = {}
        """The id of the latest exchange that each node's current process has sent."""
        self._ended: set[str] = set()
        """Processes that have ended."""
        self._held: dict[str, list[Record]] = {}
        """Records of nodes that are held back."""
        self._awaited: dict[str, str] = {}
        """The node that waits for the sending of each exchange."""

    def merge(self, logs: Mapping[Path, Gulps]) -> Iterator[list[Record]]:
        """Yields the new records of all logs in batches. Each node keeps its own order."""
        for path, new in logs.items():
            log = self._logs.setdefault(path, _Log(iter(())))
            log.gulps, log.is_over = chain(log.gulps, new), False
        overdue = list(self._awaited)  # waiting since the last poll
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
            elif self._held and not self._is_growing:  # a cycle, since lines are missing
                yield self._let_go(
                    [min(self._awaited, key=lambda one: in_time(self._waiting(one)))]
                )
            else:
                return

    def _ready(self) -> list[_Log]:
        """Returns the logs that can be merged now, sorted by node id.

        It skips exhausted logs, and those that wait for a record from another node's log.
        """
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
        """Returns those records of a time-sorted batch that can be emitted now.

        If a node logs receiving a message whose send record has not appeared yet, that record and
        the node's later ones are held back.
        """
        if not self._held:
            telling = [record for record in batch if record.kind in _TELLING]
            early = next((record for record in telling if not self._note(record)), None)
            if early is None:
                return batch
            place = next(place for place, record in enumerate(batch) if record is early)
            return batch[:place] + self._sifted(batch[place:])
        return self._sifted(batch)

    def _sifted(self, batch: list[Record]) -> list[Record]:
        released: list[Record] = []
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
                released.append(record)
                if record.kind == _SENT and body.exchange in self._awaited:
                    left.append(iter(self._held.pop(self._awaited.pop(body.exchange))))
                    break
            else:
                left.pop()
        return released

    def _note(self, record: Record) -> bool:
        """Updates the bookkeeping of sent messages, and returns whether `record` can be emitted.

        It cannot if it reports the arrival of a message whose send record is still to come.
        """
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
        """Returns whether a receiver's record must wait for the matching record of the sender.

        It must if the sender's record has not been seen yet and can still appear in the sender's
        log.
        """
        body: Any = receipt.body
        process, number = _parts(body.exchange)
        if number < 0 or body.purpose in UNRECORDED or process in self._ended:
            return False
        if process == _parts(self._latest.get(receipt.node, ""))[0]:
            return False  # the node has dropped a vector of its own
        if body.peer not in self._clock or body.peer in self._over:
            return False
        if receipt.clock <= self._clock[body.peer]:
            return False  # it was sent before the log of its sender begins
        latest, latest_number = _parts(self._latest.get(body.peer, ""))
        return process != latest or number > latest_number

    def _let_go(self, exchanges: list[str]) -> list[Record]:
        """Stops waiting for the send records of the transfers whose ids are in `exchanges`.

        Returns the records that were held back for them and can now be emitted.
        """
        released = []
        for exchange in exchanges:
            if exchange in self._awaited:
                self._sent.add(exchange)
                released += self._sifted(self._held.pop(self._awaited.pop(exchange)))
        return released

    def _waiting(self, exchange: str) -> Record:
        """Returns the receiver's record that is held back for the transfer with id `exchange`."""
        return self._held[self._awaited[exchange]][0]

    def _is_in_vain(self, exchange: str) -> bool:
        return not self._is_growing and not self._is_early(self._waiting(exchange))


def _parts(exchange: str) -> tuple[str, int]:
    """Splits a transfer id such as `25.1f0c99ab.20` into (`25.1f0c99ab`, 20).

    The first part identifies the sending process, and the second counts its transfers. The count is
    -1 if the id does not end in a number.
    """
    process, _, number = exchange.rpartition(".")
    return process, int(number) if number.isdecimal() and len(number) < _DIGITS_MAX else -1


# --------------------------------------------------------------------------------------------------
# Formats the time of a record for display.


class RecordClock:
    """Converts the timestamps of log records to times for display.

    Real runs show the time of day (UTC), and simulations with a virtual clock show simulated
    seconds. Lockstep's time stands still between a stop and a resume. Call `see` with each record.
    """

    def __init__(self) -> None:
        self.is_virtual = self.is_lockstep = False
        self._first: datetime | None = None
        self._last: datetime | None = None
        self._paused_s = 0.0

    def see(self, record: Record) -> None:
        if self._first is None:
            self._first = record.wall
        if record.kind == "run_started" and isinstance(record.body, RunStarted):
            self.is_virtual |= record.body.time == "virtual"
            self.is_lockstep = not (record.node or self.is_virtual)
            if self.is_lockstep and self._last:
                self._paused_s += (record.wall - self._last).total_seconds()
        self._last = record.wall

    @property
    def is_simulated(self) -> bool:
        """Whether one process plays all nodes, and so knows the truth about each."""
        return self.is_virtual or self.is_lockstep

    @property
    def has_begun(self) -> bool:
        return self._first is not None

    def since_s(self, record: Record) -> float:
        """Returns the seconds from the start of the run to `record`."""
        if self.is_virtual:
            return record.time_s
        return (record.wall - self._first).total_seconds() - self._paused_s if self._first else 0.0

    def at_s(self, unix_s: float) -> float:
        """Returns a moment of real time as seconds from the start of the run."""
        return unix_s - self._first.timestamp() - self._paused_s if self._first else 0.0

    def on_first_day(self, of_day: time) -> datetime:
        """Combines a time of day (UTC) with the date on which the run began."""
        assert self._first is not None, "it has seen no record yet"
        return datetime.combine(self._first.astimezone(UTC).date(), of_day, UTC)

    def text(self, record: Record) -> str:
        """Returns a record's time, at least twelve characters wide."""
        if self.is_virtual:
            return f"{record.time_s:>10.3f} s"
        return record.wall.astimezone(UTC).strftime("%H:%M:%S.%f")[:-3]
