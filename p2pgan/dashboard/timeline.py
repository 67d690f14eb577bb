"""A run as tables of numbers: what happened to whom, record by record.

Any moment of the run can be made from them without the log (`moment.py`). A vector on its way costs
some 40 bytes here and 300 in the log.
"""

import math
from array import array
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

import msgspec
import numpy as np
import numpy.typing as npt

from p2pgan.config.scorers import WITHOUT_CLASSES, scorer_of
from p2pgan.dashboard.news import UNTOLD, Chronicle
from p2pgan.dashboard.standing import STATUSES, Standing
from p2pgan.inspect.accounts import Accounts, Drop
from p2pgan.inspect.latest_scores import KINDS as OF_SCORES
from p2pgan.inspect.latest_scores import LatestScores
from p2pgan.overlay.graph import Overlay
from p2pgan.record.schema import (
    UNRECORDED,
    Consensus,
    PeerJoined,
    Record,
    RoundFinished,
    RunStarted,
    SamplesSaved,
    VectorDropped,
    VectorJudged,
    VectorMixed,
    VectorReceived,
    VectorSent,
)

# --------------------------------------------------------------------------------------------------
# A table that only grows: plain numbers in columns, a few bytes a row.

_AT_FIRST = 1024


class Rows:
    """Rows of numbers, in the order of the records that they are of.

    What `between` gives are views: good until the next `between` after more was added.

    Args:
        columns: name and numpy type of each; `record`, the number of its record in the log, comes
            first by itself.
    """

    def __init__(self, **columns: str) -> None:
        self._table = np.empty(_AT_FIRST, [("record", "i8"), *columns.items()])
        self._count = 0
        self._new: list[tuple[Any, ...]] = []
        self.add = self._new.append
        """Takes one row, as a tuple."""

    def between(self, first: int, end: int) -> npt.NDArray[Any]:
        """The rows of the records from number `first` on, and before `end`."""
        self.settle()
        numbers = self._table["record"][: self._count]
        low, high = np.searchsorted(numbers, (first, end))
        return self._table[low:high]

    def settle(self) -> None:
        """Moves new rows into the table; one by one would cost ten times as much."""
        if not self._new:
            return
        count = self._count + len(self._new)
        if count > len(self._table):
            larger = np.empty(max(count, 2 * len(self._table)), self._table.dtype)
            larger[: self._count] = self._table[: self._count]
            self._table = larger
        self._table[self._count : count] = self._new
        self._count = count
        self._new.clear()


def thinned(count: int, most: int) -> Sequence[int]:
    """So many places of `count` at most, evenly apart."""
    if count <= most:
        return range(count)
    return [index * count // most for index in range(most)]


STEPS: Final = ("sent", "received", "mixed", "judged", "dropped", "discarded", "found")
"""What happens to a vector, in the order of their numbers, as `inspect.exchanges.Edge` has it. One
is `found` that was `dropped`, since its sender gave it up, and has come all the same."""

SENT, RECEIVED, MIXED, JUDGED, DROPPED, DISCARDED, FOUND = range(len(STEPS))

NETS: Final = ("", "G", "D", "GD")
"""Networks that a vector carries, by number: 1 for the generator, 2 for the discriminator."""

BEFORE: Final = -1
"""Number for what was there before the first record."""

TICK_S: Final = 1e-9
"""Between two records that were written at once."""

UNKNOWN: Final = -(2**31)
"""Staleness of vectors that say none."""

WHOLE_MAX: Final = 2**31 - 1
"""The tables have no room for larger numbers. Nobody gets so far, but peers may say so."""

SETTLED_EVERY: Final = 8192
"""Records after which new rows are packed into their tables."""

_NAN: Final = float("nan")


class Samples(msgspec.Struct, frozen=True, kw_only=True):
    """A picture that a node saved."""

    record: int
    path: str
    iterations: int
    count: int
    columns: int


class Timeline:
    """Takes records in order and keeps what the page shows of them.

    Args:
        overlay: whose nodes and edges are known before the first record.
    """

    def __init__(self, overlay: Overlay | None = None) -> None:
        self.count = BEFORE
        """Records so far."""
        self.end_s = 0.0
        self.settings: dict[str, object] = {}
        """The configuration of the run, as its log says it."""
        self.scorer = ""
        """By which generators are scored; empty: the log does not say."""
        self.births = Rows()
        """A row for each node: the record that named it first."""
        self.vectors = Rows(
            sender="i4", receiver="i4", step="i1", nets="i1", bytes="i8", staleness="i4"
        )
        self.rounds = Rows(node="i4", round="i4", loss_d="f4", loss_g="f4")
        self.scores = Rows(node="i4", fid="f8", ms="f8")
        self.consensus = Rows(g="f8", d="f8")
        self.distances = Rows(node="i4", distance="f8")
        self.statuses = Rows(node="i4", status="i1")
        self.links = Rows(one="i4", other="i4")
        """Pairs that the overlay joins, before the first record, and those that have met since."""
        self.chronicle = Chronicle()
        self.samples: dict[str, dict[int, Samples]] = {}
        """Of each node, by iterations."""
        self._tables = [table for table in vars(self).values() if isinstance(table, Rows)]
        self._times = array("d")
        self._clock = _Clock()
        self._index = _Index(self._is_born)
        self._linked: set[tuple[int, int]] = set()
        self._standing = Standing()
        self._shown: dict[str, str] = {}
        self._accounts = Accounts()
        self._latest = LatestScores()
        self._takers = self._all_takers()
        if overlay is not None:
            self._begin(overlay)
        self.count = 0

    def _begin(self, overlay: Overlay) -> None:
        ends = [self._index[node] for node in overlay.nodes]
        for one, peers in zip(ends, overlay.neighbor_indices(), strict=True):
            for other in peers:
                self._link(one, other)

    # -- questions ---------------------------------------------------------------------------------

    @property
    def nodes(self) -> list[str]:
        """Ids by index, in the order in which they became known."""
        return list(self._index)

    def index(self, node: str) -> int | None:
        """Index of a node; `None`: nobody has named it."""
        return self._index.get(node)

    def known(self, count: int) -> int:
        """How many nodes the overlay and the first `count` records name."""
        return len(self.births.between(BEFORE, count))

    def number_at(self, at_s: float) -> int:
        """How many records there are up to a moment."""
        return bisect_right(self._times, at_s)

    def at_s(self, record: int) -> float:
        """When a record was written; before the first one: 0."""
        return self._times[record] if record >= 0 else 0.0

    # -- records -----------------------------------------------------------------------------------

    def add(self, record: Record) -> None:
        """Takes the next record."""
        at_s = self._clock.at_s(record)
        if at_s <= self.end_s:
            # Always later than the one before, so that a moment says exactly which records it has.
            at_s = self.end_s + max(math.ulp(self.end_s), TICK_S)
        self.end_s = at_s
        self._times.append(at_s)
        kind = record.kind
        if (take := self._takers.get(kind)) is not None:
            take(record.node, record.body)
        elif kind in OF_SCORES:
            self._scored(record)
        if kind not in UNTOLD:
            is_turn = self._stand(record)
            self.chronicle.tell(record, self.count, self.end_s, is_turn=is_turn)
        elif record.node in self._standing.doubts:
            self._stand(record)
        self.count += 1
        if self.count % SETTLED_EVERY == 0:
            for table in self._tables:
                table.settle()

    def _all_takers(self) -> Mapping[str, Callable[[str, Any], None]]:
        """By kind of record. Looked up rather than matched, since there are millions."""
        return {
            "vector_sent": self._sent,
            "vector_received": self._received,
            "vector_mixed": self._mixed,
            "vector_judged": self._judged,
            "vector_dropped": self._dropped,
            "round_finished": self._finished,
            "consensus": self._agreed,
            "samples_saved": self._saved,
            "peer_joined": self._met,
            "run_started": self._started,
        }

    def _is_born(self) -> None:
        self.births.add((self.count,))

    def _link(self, one: int, other: int) -> None:
        """Joins two nodes; again: nothing."""
        pair = (min(one, other), max(one, other))
        if pair not in self._linked:
            self._linked.add(pair)
            self.links.add((self.count, *pair))

    def _stand(self, record: Record) -> bool:
        """Notes who stands otherwise now; whether anybody does."""
        changed = False
        for node in self._standing.add(record):
            status = self._standing.status(node)
            if self._shown.get(node, "waiting") != status:
                self._shown[node] = status
                self.statuses.add((self.count, self._index[node], STATUSES.index(status)))
                changed = True
        return changed

    # -- vectors -----------------------------------------------------------------------------------

    def _sent(self, node: str, body: VectorSent) -> None:
        self._accounts.sent(node, body)
        self._note(node, body.peer, SENT, body)

    def _received(self, node: str, body: VectorReceived) -> None:
        if self._accounts.received(node, body):
            self._note(body.peer, node, FOUND, body)
        self._note(body.peer, node, RECEIVED, body)

    def _mixed(self, node: str, body: VectorMixed) -> None:
        self._accounts.used(node, body)
        self._note(body.peer, node, MIXED, body)

    def _judged(self, node: str, body: VectorJudged) -> None:
        self._accounts.used(node, body)
        self._note(body.peer, node, JUDGED, body)

    def _dropped(self, node: str, body: VectorDropped) -> None:
        """Both ends may tell of one, and copies are refused as well: each vector counts once."""
        if body.purpose in UNRECORDED:
            return
        match self._accounts.dropped(node, body):
            case Drop.GIVEN_UP:
                self._note(node, body.peer, DROPPED, body)
            case Drop.REFUSED:
                self._note(body.peer, node, DROPPED, body)
            case Drop.DISCARDED:
                self._note(body.peer, node, DISCARDED, body)
            case Drop.KNOWN | Drop.COPY:
                pass

    def _note(
        self,
        sender: str,
        receiver: str,
        step: int,
        body: VectorSent | VectorReceived | VectorMixed | VectorJudged | VectorDropped,
    ) -> None:
        ends = self._index[sender], self._index[receiver]
        nets = ("G" in body.nets) + 2 * ("D" in body.nets)  # of a refused one, in any order
        staleness = UNKNOWN
        if body.staleness_rounds is not None:
            staleness = _whole(body.staleness_rounds)
        self.vectors.add((self.count, *ends, step, nets, _whole(body.bytes or 0), staleness))

    # -- the rest ----------------------------------------------------------------------------------

    def _finished(self, node: str, body: RoundFinished) -> None:
        losses = _number(body.loss_d), _number(body.loss_g)
        self.rounds.add((self.count, self._index[node], _whole(body.round), *losses))

    def _scored(self, record: Record) -> None:
        """Notes new scores, and those that are left after a crash or a restart."""
        before = self._latest.current.get(record.node)
        self._latest.add(record)
        body = self._latest.current.get(record.node)
        if body is before:
            return
        fid, ms = (None, None) if body is None else (body.fid, body.ms)
        ms = None if self.scorer in WITHOUT_CLASSES else ms
        self.scores.add((self.count, self._index[record.node], _number(fid), _number(ms)))

    def _agreed(self, _: str, body: Consensus) -> None:
        self.consensus.add((self.count, _number(body.g), _number(body.d)))
        for node, distance in (body.distances or {}).items():
            self.distances.add((self.count, self._index[node], _number(distance)))

    def _saved(self, node: str, body: SamplesSaved) -> None:
        self.samples.setdefault(node, {})[body.iterations] = Samples(
            record=self.count,
            path=body.path,
            iterations=body.iterations,
            count=body.count,
            columns=body.columns,
        )

    def _met(self, node: str, body: PeerJoined) -> None:
        self._link(self._index[node], self._index[body.peer])

    def _started(self, _: str, body: RunStarted) -> None:
        self.settings = self.settings or body.config
        self.scorer = scorer_of(self.settings)


class _Index(dict[str, int]):
    """Nodes by id; one that is asked for is there.

    Args:
        is_born: is called before a new one comes.
    """

    def __init__(self, is_born: Callable[[], None]) -> None:
        super().__init__()
        self._is_born = is_born

    def __missing__(self, node: str) -> int:
        self._is_born()
        index = self[node] = len(self)
        return index


class _Clock:
    """Seconds since the first record: on the wall for daemons, whose own clocks begin each at its
    start; on the run's clock for simulators, which goes on where a run is taken up again."""

    def __init__(self) -> None:
        self._first: datetime | None = None
        self._is_wall = False
        self._first_s = self._last_s = 0.0

    def at_s(self, record: Record) -> float:
        if self._first is None:
            self._first, self._first_s = record.wall, record.time_s
            self._is_wall = record.node != ""
        if self._is_wall:
            return (record.wall - self._first).total_seconds()
        if record.kind == "run_started":
            self._first_s = record.time_s - self._last_s
        self._last_s = record.time_s - self._first_s
        return self._last_s


def _whole(value: int) -> int:
    return max(-WHOLE_MAX, min(value, WHOLE_MAX))


def _number(value: float | None) -> float:
    return _NAN if value is None else value
