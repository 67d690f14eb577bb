"""Frames: a run's state after some of its records, and the changes between two of them.

The page advances by differences, both live and in playback, so a slow page loses nothing.
"""

from collections.abc import Mapping
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.config.scorers import metrics_of
from p2pgan.dashboard.state.timeline import (
    DISCARDED,
    DROPPED,
    FOUND,
    MIXED,
    NETS,
    RECEIVED,
    SENT,
    Timeline,
    thinned,
)
from p2pgan.record.presence import STATES
from p2pgan.record.traffic import COUNTED
from p2pgan.types import COORDINATOR

FIGURES: Final[Mapping[str, Any]] = {
    "status": 0,
    "diverged": False,
    "round": 0,
    "iterations": 0,
    "scored": np.nan,
    "pictured": 0,
    "sampled": False,
    "fid": np.nan,
    "ms": np.nan,
    "distance": np.nan,
    "loss_d": np.nan,
    "loss_g": np.nan,
    "received": 0,
    "told": np.nan,
    "discarded": 0,
    "dropped": 0,
}
"""The per-node values, with their defaults."""

TOTALS: Final = {
    "sent": SENT,
    "received": RECEIVED,
    "mixed": MIXED,
    "discarded": DISCARDED,
    "dropped": DROPPED,
}
"""The step code of each total, counted as in `views.vectors.exchanges.Edge`."""

SPREAD: Final = ("fid", "ms")
"""The curves that have a mean, a minimum and a maximum."""

MEANS: Final = ("loss_d", "loss_g")

AXES: Final = ("scored", "trained", "compared")
"""The curves that give the iterations at each point of the scores, losses and consensus."""

FLIGHTS_MAX: Final = 200
"""The most vectors, and the most other messages, that are animated in one frame."""

POINTS_MAX: Final = 200
"""The most points in a curve."""


class Frame:
    """A snapshot of all nodes' status, scores and counts after the first `record` log records."""

    def __init__(self, timeline: Timeline, record: int = 0) -> None:
        self._timeline = timeline
        self.record = 0
        self.figures: dict[str, npt.NDArray[Any]] = {
            name: np.full(0, value) for name, value in FIGURES.items()
        }
        """The values of the known nodes by name, each of shape (N,)."""
        self.totals = dict.fromkeys([*TOTALS, "bytes"], 0)
        self.advance(record)

    @property
    def at_s(self) -> float:
        """The time of the last log record in this snapshot, in seconds since the run began."""
        return self._timeline.at_s(self.record - 1) if self.record else 0.0

    def advance(self, end: int) -> None:
        """Moves the snapshot forward, so that it covers the first `end` log records."""
        run, first = self._timeline, self.record
        count = run.known(end)
        self._grow(count)
        for table, names in (
            (run.rounds, ("round", "iterations", "loss_d", "loss_g", "told")),
            (run.scores, ("fid", "ms", "scored")),
            (run.divergences, ("diverged",)),
            (run.pictures, ("pictured", "sampled")),
            (run.distances, ("distance",)),
        ):
            rows = table.between(first, end)
            for name in names:
                # If a node has several rows, its last value wins.
                self.figures[name][rows["node"]] = rows[name]
        self.figures["status"] = np.array([*map(STATES.index, run.states(end))], dtype=int)
        vectors = run.vectors.between(first, end)
        for name, step in TOTALS.items():
            counts = counted(vectors["step"], step, vectors["receiver"], count)
            self.totals[name] += int(counts.sum())
            if name in self.figures:
                self.figures[name] += counts
        others = run.messages.between(first, end)
        others = others[~others["is_sent"]]  # images and feedback, as the table of peers has them
        received_N = np.bincount(others["node"], others["count"], minlength=count)
        self.figures["received"] += received_N.astype(np.int64)
        self.totals["bytes"] += int(vectors["bytes"][vectors["step"] == SENT].sum())
        self.record = end

    @property
    def known(self) -> int:
        """The number of nodes that are known at this point of the log."""
        return len(self.figures["status"])

    def _grow(self, count: int) -> None:
        for name, values in self.figures.items():
            if len(values) < count:
                more = np.full(count - len(values), FIGURES[name])
                self.figures[name] = np.concatenate([values, more])

    def copy(self) -> Frame:
        other = Frame(self._timeline)
        other.record, other.totals = self.record, dict(self.totals)
        other.figures = {name: values.copy() for name, values in self.figures.items()}
        return other

    def changes(self, before: Frame) -> dict[int, dict[str, Any]]:
        """Returns the values that differ from the earlier snapshot `before`, by node
        index."""
        changed: dict[int, dict[str, Any]] = {}
        before._grow(self.known)
        for name, values in self.figures.items():
            old = before.figures[name]
            is_new = (values != old) & ~((values != values) & (old != old))
            for index in np.flatnonzero(is_new).tolist():
                changed.setdefault(index, {})[name] = plain(name, values[index].item())
        return changed

    @property
    def iterations(self) -> float:
        """The run's progress."""
        return self._timeline.state.course.iterations_at(self.at_s)

    def point(self, name: str) -> list[float]:
        """Returns the mean, minimum and maximum of the metric `name` over the living nodes.

        For scores, simulated attackers are left out too.
        """
        values, run = self.figures[name], self._timeline
        counts_N = ~np.isnan(values) & (self.figures["status"] != STATES.index("dead"))
        if run.history.hostile and name in SPREAD:
            counts_N &= ~np.isin(run.nodes[: self.known], [*run.history.hostile])
        values = values[counts_N]
        if not len(values):
            return [np.nan] * 3
        return [float(values.mean()), float(values.min()), float(values.max())]


def counted(
    steps: npt.NDArray[Any], step: int, places: npt.NDArray[Any], size: int
) -> npt.NDArray[np.int64]:
    """Counts the weight-transfer events of one type, such as "sent", per node or pair of nodes.

    A transfer that was logged as dropped but arrived after all does not count as dropped.

    Args:
        steps: the type code of each event.
        step: the type code to count.
        places: for each event, the index of the node or pair that it is counted for.
        size: the length of the result.
    """
    counts = np.bincount(places[steps == step], minlength=size)
    return counts - np.bincount(places[steps == FOUND], minlength=size) * (step == DROPPED)


def plain(name: str, value: Any) -> Any:
    """Converts a node's value for JSON: a `status` code becomes its name; others are unchanged."""
    return STATES[value] if name == "status" else value


def points(timeline: Timeline, moment: Frame, first: int) -> dict[str, list[float]]:
    """Returns the newest point of each curve that has changed since log record number `first`.

    `moment` is the snapshot of the run from which the points are taken.
    """
    added: dict[str, list[float]] = {}
    scores = timeline.scores.between(first, moment.record)
    if len(scores):
        at_s = timeline.at_s(int(scores["record"][-1]))
        verdict = timeline.verdict(moment.record)
        for name in SPREAD:
            of = getattr(verdict, name) if name in metrics_of(timeline.scorer) else None
            added[name] = [at_s, *((of.mean, of.min, of.max) if of else [np.nan] * 3)]
        added["scored"] = [at_s, moment.point("scored")[2]]
    rounds = timeline.rounds.between(first, moment.record)
    if len(rounds):
        at_s = timeline.at_s(int(rounds["record"][-1]))
        added |= {name: [at_s, moment.point(name)[0]] for name in MEANS}
        added["trained"] = [at_s, moment.iterations]
    consensus = timeline.consensus.between(first, moment.record)
    if len(consensus):
        record, g, d, iterations = consensus[-1].item()
        at_s = timeline.at_s(record)
        added |= {"consensus_g": [at_s, g], "consensus_d": [at_s, d]}
        added["compared"] = [at_s, iterations or moment.iterations]
    return added


def curves(timeline: Timeline, end: int) -> dict[str, list[list[float]]]:
    """Returns a run's score, loss and consensus curves from its first `end` log records.

    Each curve has at most `POINTS_MAX` points.
    """
    lines: dict[str, list[list[float]]] = {
        name: [] for name in (*SPREAD, *MEANS, *AXES, "consensus_g", "consensus_d")
    }
    moment = Frame(timeline)
    end_s = timeline.at_s(end - 1) if end else 0.0
    for step in range(1, POINTS_MAX + 1):
        first = moment.record
        upto = timeline.number_at(end_s * step / POINTS_MAX) if step < POINTS_MAX else end
        moment.advance(min(end, upto))
        for name, point in points(timeline, moment, first).items():
            lines[name].append(point)
    return lines


def flights(timeline: Timeline, first: int, end: int) -> tuple[list[list[Any]], int]:
    """Returns the weight transfers to animate for the log records `[first, end)`, and their total.

    At most `FLIGHTS_MAX` are returned, dropped ones first. Each is `[sender index, receiver index,
    networks, "sent" or "dropped"]`.
    """
    vectors = timeline.vectors.between(first, end)
    sent = vectors[vectors["step"] == SENT]
    dropped = vectors[np.isin(vectors["step"], (DROPPED, DISCARDED))]
    shown: list[list[Any]] = []
    for rows, what in ((dropped, "dropped"), (sent, "sent")):
        for place in thinned(len(rows), FLIGHTS_MAX - len(shown)):
            row = rows[place]
            ends = int(row["sender"]), int(row["receiver"])
            shown.append([*ends, NETS[row["nets"]], what])
    return shown, len(sent) + len(dropped)


# Images, feedback and keys: messages that a log counts but does not record one by one.
#
# Shape letters: N nodes.


def message_totals(timeline: Timeline, end: int) -> dict[str, list[int]]:
    """Returns `[count, bytes]` for each kind of message that the log has only as totals.

    These are coordinator-worker messages such as image batches, within the first `end` records.
    """
    rows = timeline.messages.between(0, end)
    sent = rows[rows["is_sent"]]
    counts, sizes = (np.bincount(sent["kind"], sent[column]) for column in ("count", "bytes"))
    return {COUNTED[kind]: [int(counts[kind]), int(sizes[kind])] for kind in np.flatnonzero(counts)}


def message_flights(timeline: Timeline, first: int, end: int) -> list[list[Any]]:
    """Returns the coordinator-worker messages to animate for the log records `[first, end)`.

    The log has only totals of these, so one `[sender, receiver, kind, "sent"]` entry stands for all
    messages of that kind between the two nodes.
    """
    rows, senders, receivers = spokes(timeline, first, end)
    ways = np.unique(np.column_stack([senders, receivers, rows["kind"]]), axis=0)
    shown = ways[thinned(len(ways), FLIGHTS_MAX)].tolist()
    return [[sender, receiver, COUNTED[kind], "sent"] for sender, receiver, kind in shown]


def spokes(timeline: Timeline, first: int, end: int) -> tuple[npt.NDArray[Any], ...]:
    """Returns the coordinator-worker message totals in the log records `[first, end)`.

    The result is (rows of totals, sender index of each row, receiver index of each row). All three
    are empty if the run has no coordinator.
    """
    rows, hub = timeline.messages.between(first, end), timeline.index(COORDINATOR)
    if hub is None or hub >= timeline.known(end):
        rows, hub = rows[:0], 0
    rows = rows[rows["node"] != hub]
    workers, is_sent = rows["node"].astype(np.int64), rows["is_sent"]
    return rows, np.where(is_sent, workers, hub), np.where(is_sent, hub, workers)
