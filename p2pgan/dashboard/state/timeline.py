"""Stores a run's log as compact tables of numbers.

Any frame can be rebuilt from them. A vector event takes some 40 bytes here and 300 in the log.
"""

import math
from array import array
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.config.scorers import metrics_of, networks_of, scorer_of
from p2pgan.dashboard.state.news import UNTOLD, Chronicle
from p2pgan.overlay.graph import Overlay
from p2pgan.record import schema
from p2pgan.record.rundir import Log
from p2pgan.record.schema import VECTORS, NodeState, Record
from p2pgan.record.scores import KINDS as OF_SCORES
from p2pgan.record.traffic import COUNTED, counted_in
from p2pgan.record.verdict import VERDICTS, RunVerdict
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import has_partial_views, traits_of
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.accounts import Drop

# --------------------------------------------------------------------------------------------------
# An append-only table of numbers, a few bytes per row.

BEFORE: Final = -1
"""The record number of rows that precede the log."""

_AT_FIRST = 1024


class Rows:
    """An append-only NumPy table whose rows are ordered by the log record that they came from.

    The first column, `record`, is that record's number. `columns` maps the other columns' names to
    NumPy types. Queries may return views, which are valid only until more rows are added.
    """

    def __init__(self, **columns: str) -> None:
        self._table = np.empty(_AT_FIRST, [("record", "i8"), *columns.items()])
        self._count = 0
        self._new: list[tuple[Any, ...]] = []
        self.add = self._new.append
        """Appends one row, given as a tuple."""

    def between(self, first: int, end: int) -> npt.NDArray[Any]:
        """Returns the rows that came from the log records with numbers in `[first, end)`."""
        self.settle()
        numbers = self._table["record"][: self._count]
        low, high = np.searchsorted(numbers, (first, end))
        return self._table[low:high]

    def latest(self, end: int, nodes: int) -> npt.NDArray[Any]:
        """Returns each of the first `nodes` nodes' last row before log record number
        `end`.

        A node without one gets a row of NaNs and zeros.
        """
        rows = self.between(0, end)
        latest = np.zeros(nodes, rows.dtype)
        for name in rows.dtype.names or ():
            if latest[name].dtype.kind == "f":
                latest[name] = np.nan
        last = np.full(nodes, -1)
        last[rows["node"]] = np.arange(len(rows))
        latest[last >= 0] = rows[last[last >= 0]]
        return latest

    def settle(self) -> None:
        """Moves the buffered new rows into the NumPy table; this is ten times faster in bulk."""
        if not self._new:
            return
        count = self._count + len(self._new)
        if count > len(self._table):
            larger = np.empty(max(count, 2 * len(self._table)), self._table.dtype)
            larger[: self._count] = self._table[: self._count]
            self._table = larger
        with np.errstate(over="ignore"):  # the loss of a diverging node becomes infinite
            self._table[self._count : count] = self._new
        self._count = count
        self._new.clear()


def thinned(count: int, most: int) -> Sequence[int]:
    """At most `most` evenly spaced indices below `count`."""
    if count <= most:
        return range(count)
    return [index * count // most for index in range(most)]


# --------------------------------------------------------------------------------------------------
# The tables of a run.

SENT, RECEIVED, MIXED, JUDGED, DROPPED, DISCARDED, FOUND = STEPS = range(7)
"""The events of a vector. `FOUND`: given up by its sender, yet received."""

_STEP_OF: Final[Mapping[object, int]] = {
    "vector_sent": SENT,
    "vector_received": RECEIVED,
    "vector_mixed": MIXED,
    "vector_judged": JUDGED,
    Drop.GIVEN_UP: DROPPED,
    Drop.REFUSED: DROPPED,
    Drop.DISCARDED: DISCARDED,
    Drop.UNDONE: FOUND,
}

NETS: Final = ("", "G", "D", "GD")
"""The networks that a vector carries, indexed by bit mask: 1 generator, 2 discriminator."""

TICK_S: Final = 1e-9
"""Offset between records with equal times."""

WHOLE_MAX: Final = 2**31 - 1
"""The range of the tables' integers; larger values, which a peer may claim, are clipped."""

SETTLED_EVERY: Final = 8192
"""Records after which new rows are packed into their tables."""


_VERDICTS: Final = 50
"""A new verdict is stored once the records behind it have grown by `1 / _VERDICTS`."""

_NAN: Final = float("nan")


SavedSamples = tuple[int, schema.SamplesSaved]
"""A PNG grid of generated images that a node saved, after the number of its record."""


class Timeline:
    """A run's log as compact NumPy tables, from which its state at any moment can be rebuilt.

    It notes what `state`, the reading that all views share, says after each record. `overlay`
    is the graph of nodes with which the run began.
    """

    def __init__(self, log: Log, overlay: Overlay | None = None) -> None:
        self.state = RunState(log)
        self.history, self.clock = self.state.history, self.state.clock
        self.count = BEFORE
        """Records so far."""
        self.end_s = 0.0
        self.scorer = ""
        self.starts: list[tuple[int, schema.RunStarted]] = []
        """The first records of the logs, with their numbers."""
        self.births = Rows()
        """A row for each node: the record that named it first."""
        self.vectors = Rows(sender="i4", receiver="i4", step="i1", nets="i1", bytes="i8")
        self.messages = Rows(node="i4", kind="i1", is_sent="?", count="f8", bytes="f8")
        """Messages that are only counted; `kind` is an index into `COUNTED`."""
        self.rounds = Rows(
            **dict.fromkeys(("node", "round", "iterations", "first"), "i4"),
            **dict.fromkeys(("loss_d", "loss_g", "spent_s", "used_s", "told"), "f4"),
        )
        """A row per finished round, or per account. `first` is the iteration count after the node's
        first round since it started, and `spent_s` the time since then. `used_s` is what has passed
        of the run's time limit, and `told` the vectors that an account has received."""
        self.scores = Rows(node="i4", fid="f8", ms="f8", scored="f8")
        """A row per score. `scored` is the iteration count at which it was taken."""
        self.divergences = Rows(node="i4", diverged="?")
        self.costs = Rows(spent_s="f8", other_bytes="f8")
        """The time so far, and the payload that `vectors` lacks, after each other record."""
        self.pictures = Rows(node="i4", pictured="i8", iterations="i4", sampled="?")
        """A row whenever a node saves samples (`sampled`), or networks that can generate them.
        `pictured` is the record count at that moment."""
        self.consensus = Rows(g="f8", d="f8", iterations="i4")
        self.distances = Rows(node="i4", distance="f8")
        self.links = Rows(one="i4", other="i4")
        """The overlay's edges, dated before the first record, and the pairs that met later."""
        self.unlinks = Rows(link="i4")
        """The rows of `links` that have ended, where partial views replace neighbors."""
        self.chronicle = Chronicle()
        self.samples: dict[str, dict[int, SavedSamples]] = {}
        """Saved samples by node and iterations."""
        self._tables = [table for table in vars(self).values() if isinstance(table, Rows)]
        self._times = array("d")
        self._index = _Index(lambda: self.births.add((self.count,)))
        self._linked: dict[tuple[int, int], int] = {}
        """The row in `links` of each link that is still active."""
        self._links_made = self._told_bytes = 0
        self._scores: dict[str, schema.Scores | None] = {}
        self._verdicts: list[tuple[int, RunVerdict]] = [
            (0, RunVerdict(standing="running", title=VERDICTS["unknown"][0]))
        ]
        """Past verdicts of the live run, each with the record count from which it holds."""
        self._unjudged = self._judged_in_all = 0
        self._first_rounds: dict[str, tuple[int, float]] = {}
        """The iterations and the time of each node's first round since it started."""
        self._diverged: set[str] = set()
        self._handlers = self._handlers_by_kind()
        if overlay is not None:
            ends = [self._index[node] for node in overlay.nodes]
            for one, peers in zip(ends, overlay.neighbor_indices(), strict=True):
                for other in peers:
                    self._link(one, other)
        self.count = 0

    # -- queries -----------------------------------------------------------------------------------

    @property
    def nodes(self) -> list[str]:
        """The node ids in order of first appearance; a node's index is its position here."""
        return list(self._index)

    def index(self, node: str) -> int | None:
        """Returns the index of a node; `None` if unknown."""
        return self._index.get(node)

    def known(self, count: int) -> int:
        """Returns how many nodes are known from the initial graph and the first `count` records."""
        return len(self.births.between(BEFORE, count))

    def number_at(self, at_s: float) -> int:
        """Returns the number of log records written in the first `at_s` seconds of the run."""
        return bisect_right(self._times, at_s)

    def at_s(self, record: int) -> float:
        """Returns the time of record number `record`, or 0 for a negative number."""
        return self._times[record] if record >= 0 else 0.0

    def verdict(self, end: int, *, is_live: bool = True, real_fid: float = 0) -> RunVerdict:
        """Assesses how well the run was training after its first `end` log
        records.

        `is_live` (the log may still grow) and `real_fid` (the FID of real images) matter only if
        `end` covers the whole log. At any earlier point, the run is assessed as still running.
        """
        if end >= self.count:
            return self.history.verdict(is_live=is_live, real_fid=real_fid)
        return self._verdicts[bisect_right(self._verdicts, end, key=itemgetter(0)) - 1][1]

    def samples_of(self, node: str, end: int) -> list[SavedSamples]:
        """Returns the samples that a node saved within the first `end` records, oldest first."""
        saved = (one for one in self.samples.get(node, {}).values() if one[0] < end)
        return sorted(saved, key=itemgetter(0))

    def states(self, end: int) -> list[NodeState]:
        """Returns each node's state after the first `end` records, by all that is known now."""
        at_s = math.inf if end >= self.count else self.at_s(end - 1) if end else -math.inf
        return [self.state.presence.state(node, at_s) for node in self.nodes[: self.known(end)]]

    # -- records -----------------------------------------------------------------------------------

    def add(self, *records: Record) -> None:
        """Takes the next records of the log."""
        drops = self.state.count(records)
        for place, record in enumerate(records):
            self._add(record, drops.get(place))

    def _add(self, record: Record, drop: Drop | None) -> None:
        self.clock.see(record)
        at_s = self.clock.since_s(record)
        if at_s <= self.end_s or record.kind == "run_outcome":  # the history does not time it
            # Keep times strictly increasing, so that a moment identifies its records exactly.
            at_s = self.end_s + max(math.ulp(self.end_s), TICK_S)
        self.end_s = at_s
        self._times.append(at_s)
        kind, node, history = record.kind, record.node, self.history
        is_due = self._unjudged > self._judged_in_all // _VERDICTS
        if is_due and kind not in ("scores", "evaluated"):
            self._verdicts.append((self.count, history.verdict(is_live=True)))
            self._unjudged, self._judged_in_all = 0, self._judged_in_all + self._unjudged
        self.state.follow(record)
        if kind in VECTORS:
            self._vector(kind, node, record.body, drop)
        else:
            if (take := self._handlers.get(kind)) is not None:
                take(node, record.body)
            other_bytes = self.state.messages.other_bytes + self._told_bytes
            self.costs.add((self.count, history.spent_s, other_bytes))
        if kind in OF_SCORES:
            self._scored(node)
        if (node in history.diverged) != (node in self._diverged):
            self._diverge(node)
        self._unjudged += kind in OF_SCORES or kind in ("peer_lost", "run_started")
        if node and node not in self._index and kind != "run_started":
            self._index.__missing__(node)
        if kind not in UNTOLD or self.chronicle.misses(node):
            self.chronicle.tell(record, self.count, self.end_s)
        self.count += 1
        if self.count % SETTLED_EVERY == 0:
            for table in self._tables:
                table.settle()

    def _handlers_by_kind(self) -> Mapping[str, Callable[[str, Any], object]]:
        """Handlers by record kind; a lookup is faster than `match` over millions of records."""
        return {
            "round_finished": self._round_finished,
            "consensus": self._consensus,
            "samples_saved": self._samples_saved,
            "peer_joined": self._peer_joined,
            "peer_lost": self._peer_lost,
            "run_started": self._run_started,
            "node_started": lambda node, _: self._first_rounds.pop(node, None),
            "account": self._account,
            "checkpoint_saved": self._networks_saved,
            "scores": self._networks_saved,
            "evaluated": self._networks_saved,
            "traffic": self._traffic,
        }

    def _link(self, one: int, other: int) -> None:
        pair = (min(one, other), max(one, other))
        if pair not in self._linked:
            self._linked[pair] = self._links_made
            self._links_made += 1
            self.links.add((self.count, *pair))

    # -- vectors -----------------------------------------------------------------------------------

    def _vector(self, kind: str, node: str, body: Any, drop: Drop | None) -> None:
        """Adds a row for each event of a vector. A drop has one, even if both ends log it."""
        is_own = kind == "vector_sent" or drop is Drop.GIVEN_UP
        way = (node, body.peer) if is_own else (body.peer, node)
        nets = ("G" in body.nets) + 2 * ("D" in body.nets)  # a refused one may have any list
        for step in (_STEP_OF.get(drop), _STEP_OF.get(kind)):
            if step is not None:
                ends = self._index[way[0]], self._index[way[1]]
                self.vectors.add((self.count, *ends, step, nets, _whole(body.bytes or 0)))

    def _traffic(self, node: str, body: schema.Traffic) -> None:
        for kind, is_sent, tally in counted_in(body):
            what = COUNTED.index(kind), is_sent, tally.messages, tally.payload_bytes
            self.messages.add((self.count, self._index[node], *what))

    # -- the rest ----------------------------------------------------------------------------------

    def _round_finished(self, node: str, body: schema.RoundFinished, told: float = _NAN) -> None:
        losses = _number(body.loss_d), _number(body.loss_g)
        done = body.iterations
        if self.clock.is_lockstep:  # its coordinator may log no rounds
            done = self.state.course.iterations_of(body)
        round_, done = _whole(body.round), _whole(done)
        first, first_s = self._first_rounds.setdefault(node, (done, self.end_s))
        figures = *losses, self.end_s - first_s, _number(body.used_s), told
        self.rounds.add((self.count, self._index[node], round_, done, first, *figures))

    def _account(self, _: str, body: schema.Account) -> None:
        self._told_bytes = self.state.told_bytes
        if body.site in self.state.presence.accounts and body.iterations:
            made = schema.RoundFinished(round=body.round, iterations=body.iterations)
            self._round_finished(body.site, made, sum(link[2] for link in body.links.values()))

    def _diverge(self, node: str) -> None:
        """Notes that a node has diverged, or has recovered."""
        self._diverged ^= {node}
        self._unjudged += 1
        self.divergences.add((self.count, self._index[node], node in self._diverged))
        if node in self._diverged and node not in self.history.hostile:
            self.chronicle.tell_divergence(node, self.count, self.end_s)

    def _networks_saved(self, node: str, body: schema.CheckpointSaved | schema.Scores) -> None:
        """Notes that sample images can now be generated from a checkpoint of this node's generator.

        It is also called for score records, because a node saves its best networks when it is
        scored.
        """
        traits = traits_of(self.history.settings.get("algorithm"))
        has_generator = node == COORDINATOR or traits.workers_generate
        has_generator = has_generator and "d" in networks_of(self.scorer)
        if has_generator and node not in self.samples and not self.history.has_stand_ins:
            self._picture(node, body.iterations, is_sampled=False)

    def _picture(self, node: str, iterations: int, *, is_sampled: bool) -> None:
        what = self.count + 1, _whole(iterations), is_sampled
        self.pictures.add((self.count, self._index[node], *what))

    def _scored(self, node: str) -> None:
        """Adds a row to `scores` if a node's current scores have changed.

        They change when the node is scored, and when a crash or restart undoes some of its
        training.
        """
        body = self.history.latest.current.get(node)
        if body is self._scores.get(node):
            return
        self._scores[node] = body
        fid, ms = (None, None) if body is None else (body.fid, body.ms)
        ms = ms if "ms" in metrics_of(self.scorer) else None
        scored = _NAN if body is None else _whole(body.iterations)
        self.scores.add((self.count, self._index[node], _number(fid), _number(ms), scored))

    def _consensus(self, _: str, body: schema.Consensus) -> None:
        iterations = _whole(body.iterations or 0)
        self.consensus.add((self.count, _number(body.g), _number(body.d), iterations))
        for node, distance in (body.distances or {}).items():
            self.distances.add((self.count, self._index[node], _number(distance)))

    def _samples_saved(self, node: str, body: schema.SamplesSaved) -> None:
        self._picture(node, body.iterations, is_sampled=True)
        self.samples.setdefault(node, {})[body.iterations] = self.count, body
        is_matrix = self.state.has_matrix_coordinator and COORDINATOR in self._index
        if is_matrix and COORDINATOR != node == next(iter(self.samples)):
            self._samples_saved(COORDINATOR, body)  # FL-GAN's workers hold its generator

    def _peer_joined(self, node: str, body: schema.PeerJoined) -> None:
        self._link(self._index[node], self._index[body.peer])

    def _peer_lost(self, node: str, body: schema.PeerLost) -> None:
        """Removes the edge to a lost peer, in runs where nodes replace their neighbors over time.

        Edges to nodes that left cleanly stay, or a finished run would be drawn without any edges.
        """
        has_views = has_partial_views(self.history.settings, len(self._index))
        if body.reason in ("detached", "silent") and has_views:
            one, other = self._index.get(node, -1), self._index.get(body.peer, -1)
            link = self._linked.pop((min(one, other), max(one, other)), None)
            if link is not None:
                self.unlinks.add((self.count, link))

    def _run_started(self, _: str, body: schema.RunStarted) -> None:
        self.starts.append((self.count, body))
        self.scorer = scorer_of(self.history.settings)


class _Index(dict[str, int]):
    """Maps node ids to consecutive indices. An unknown id gets the next index on first lookup.

    The callback `is_born` is called for each new id.
    """

    def __init__(self, is_born: Callable[[], None]) -> None:
        super().__init__()
        self._is_born = is_born

    def __missing__(self, node: str) -> int:
        self._is_born()
        index = self[node] = len(self)
        return index


def _whole(value: int) -> int:
    return max(-WHOLE_MAX, min(value, WHOLE_MAX))


def _number(value: float | None) -> float:
    return _NAN if value is None else value
