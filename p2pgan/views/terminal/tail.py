"""`p2pgan logs tail`: filters, formats and follows records."""

import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import time
from itertools import chain, islice
from typing import Any, Self

import msgspec

from p2pgan.errors import RecordError, unknown_name
from p2pgan.files import natural
from p2pgan.record.order import RecordClock
from p2pgan.record.rundir import GrowingLog, Log, records_of
from p2pgan.record.schema import KINDS, Envelope, Record, RoundFinished
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, number_text

_ENVELOPE = set(Envelope.__struct_fields__)

FOLLOW_EVERY_S = 0.5
"""Polling interval of a followed log."""

Retell = Callable[[Record], Record | None]
"""Maps each record to the one to show, or to `None`."""


def _as_it_is(record: Record) -> Record:
    return record


def line_of(record: Record, clock: RecordClock | None = None) -> str:
    """Returns one line: time, node, kind, and the kind's own fields."""
    return f"{head_of(record, clock)} {plain(record.kind, fields_of(record))}".rstrip()


def head_of(record: Record, clock: RecordClock | None = None) -> str:
    """Returns the timestamp and node id with which a record's printed line begins.

    Without `clock`, the timestamp is the time of day in UTC.
    """
    return f"{(clock or RecordClock()).text(record)} {printable(record.node) or '-':<8}"


def fields_of(record: Record) -> dict[str, Any]:
    """Returns the fields that are specific to a record's kind, leaving out unset ones."""
    return {name: value for name, value in record.to_dict().items() if name not in _ENVELOPE}


def plain(kind: str, fields: Mapping[str, Any]) -> str:
    """Formats a record as its kind followed by `name=value` for each field."""
    pairs = [f"{printable(name)}={_text(name, value)}" for name, value in fields.items()]
    return " ".join([f"{printable(kind):<16}", *pairs]).rstrip()


class Since(msgspec.Struct, frozen=True, kw_only=True):
    """The value of `--since`: the time or round from which records are shown. One field is set."""

    time_s: float | None = None
    """Seconds since the run began."""
    round: int | None = None
    """The first round shown, by each node's own count."""
    of_day: time | None = None
    """Time of day, UTC, of the day on which the run began."""

    @classmethod
    def parsed(cls, text: str) -> Self:
        """Parses `round:20`, `90s`, `5m`, `1.5h`, `14:05` or `14:05:30.5`.

        Raises:
            RecordError: for anything else.
        """
        if found := _ROUND.fullmatch(text):
            return cls(round=int(found[1]))
        if found := _SECONDS.fullmatch(text):
            return cls(time_s=float(found[1]) * _UNITS_S[found[2]])
        try:
            of_day = time.fromisoformat(text) if ":" in text else None
        except ValueError:
            of_day = None
        if of_day is None or of_day.tzinfo is not None:
            raise RecordError(
                expected="a round (`round:20`), a time since the run began (`90s`, `5m`, `1.5h`) "
                "or a time of day in UTC (`14:05:30`)",
                got=f"`{printable(text)}`",
                at="--since",
            )
        return cls(of_day=of_day)


_ROUND = re.compile(r"round[: ]?([0-9]{1,9})")
_SECONDS = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,9})?)([smh])")
_UNITS_S = {"s": 1, "m": 60, "h": 3600}


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """The criteria for showing a record. An empty criterion matches all records."""

    nodes: frozenset[str] = frozenset()
    kinds: frozenset[str] = frozenset()
    peers: frozenset[str] = frozenset()
    """The values of `peer` to show."""
    exchange: str = ""
    since: Since | None = None

    def __post_init__(self) -> None:
        for kind in sorted(self.kinds - set(KINDS)):
            raise unknown_name(RecordError, "a kind of record", kind, KINDS, "--kind")

    def passes(self, record: Record) -> bool:
        """Returns whether a record matches, ignoring `since`."""
        return (
            (not self.nodes or record.node in self.nodes)
            and (not self.kinds or record.kind in self.kinds)
            and (not self.peers or getattr(record.body, "peer", None) in self.peers)
            and (not self.exchange or getattr(record.body, "exchange", None) == self.exchange)
        )


class Sieve:
    """Applies a `Filter` to a stream of log records, including its `since` condition.

    Pass every record to `passes`, in order, so that it can keep track of time and rounds.
    """

    def __init__(self, wanted: Filter) -> None:
        self.clock = RecordClock()
        self.writers: set[str] = set()
        """Nodes with a record so far."""
        self._wanted = wanted
        self._is_due = wanted.since is None
        self._rounds: dict[str, int] = {}
        """The last finished round of each node."""

    def passes(self, record: Record) -> bool:
        """Returns whether to show the next record."""
        self.clock.see(record)
        self.writers.add(record.node)
        return self._has_begun(record) and self._wanted.passes(record)

    def last(self, records: Iterable[Record], count: int, retell: Retell) -> list[Record]:
        """Returns the last `count` of the records to show, or all of them for 0."""
        retold = ((retell(record), self.passes(record)) for record in records)
        return [*deque((one for one, passes in retold if one and passes), maxlen=count or None)]

    def _has_begun(self, record: Record) -> bool:
        since = self._wanted.since
        if since is None or self._is_due:
            return True
        if since.round is not None:
            finished = self._rounds.get(record.node, 0)
            if isinstance(record.body, RoundFinished):
                self._rounds[record.node] = record.body.round
            return finished + 1 >= since.round
        if since.of_day is not None:
            self._is_due = record.wall >= self.clock.on_first_day(since.of_day)
        else:
            self._is_due = self.clock.since_s(record) >= (since.time_s or 0.0)
        return self._is_due


def last_records(
    log: Log, wanted: Filter, last: int, retell: Retell = _as_it_is
) -> tuple[list[Record], RecordClock]:
    """Returns the last `last` records that match `wanted` (0 for all), and a clock to format them.

    `retell` may replace each record by another one to show, or hide it by returning `None`.

    Raises:
        RecordError: if the log cannot be read, or has no record of a node that is asked for.
    """
    sieve = Sieve(wanted)
    kept = sieve.last(records_of(log), last, retell)
    check_nodes(wanted.nodes, sieve.writers, "--node")
    return kept, sieve.clock


def check_nodes(asked: Iterable[str], writers: set[str], at: str) -> None:
    """Checks that every node in `asked` is among `writers`, the nodes that have log records.

    Raises:
        RecordError: if one is not. The message names the option `at` and lists the known nodes.
    """
    for node in sorted(set(asked) - writers):
        known = sorted(writers - {""}, key=natural)
        raise unknown_name(RecordError, "a node with records in this log", node, known, at)


def follow(
    log: Log,
    wanted: Filter,
    sleep: Callable[[float], None],
    last: int = 0,
    retell: Retell = _as_it_is,
) -> Iterator[tuple[list[Record], RecordClock]]:
    """Follows a run's logs forever, like `tail -f`, yielding (matching records, clock) per poll.

    The first batch is limited to the last `last` records (0 for all). Logs of nodes that start
    later are picked up. `sleep` is called after a poll that found nothing. `retell` may replace
    each record by another one to show, or hide it by returning `None`.

    Raises:
        RecordError: if a line is not a record.
    """
    growing, sieve = GrowingLog(log), Sieve(wanted)
    while True:
        news = growing.news()
        first = [*islice(news, 1)]
        yield sieve.last(chain(first, news), last, retell), sieve.clock
        last = 0
        if not first:
            sleep(FOLLOW_EVERY_S)


def _text(name: str, value: Any) -> str:
    match value:
        case dict():
            return f"{{{len(value)} keys}}"
        case list():
            return "+".join(_text(name, item) for item in value)
        case float():
            return number_text(value)
        case int() if name == "bytes":
            return bytes_text(value).replace(" ", "")
        case str() if not value or " " in value:
            return f'"{printable(value)}"'
        case None:
            return "-"
        case _:
            return printable(str(value))
