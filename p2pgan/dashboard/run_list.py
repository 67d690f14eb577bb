"""The list of runs, and the progress of comparisons.

A finished run is described by its summary. Logs are read only for other runs and for the curves of
a comparison, a little with each request.
"""

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from p2pgan.comparison.contests import COPIES, contests, winners
from p2pgan.comparison.curves import Point, RunCurve, iterations, over_seeds, scorings, seconds
from p2pgan.comparison.directory import RUNS, ComparisonDirectory, search
from p2pgan.comparison.pools import is_pool, with_pools
from p2pgan.comparison.read import Arm, read
from p2pgan.config.scorers import networks_of, scorer_of
from p2pgan.dashboard.cards.glance import Glance, glance
from p2pgan.dashboard.state.watched import Stamp, WatchedRun, edition_of, stamp_of
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.files import natural
from p2pgan.record.rundir import (
    Log,
    RunDirectory,
    earlier_runs,
    event_files,
    is_live,
    is_summed_up,
    open_log,
    waiting_in,
)
from p2pgan.record.schema import RunOutcome
from p2pgan.record.verdict import RunVerdict
from p2pgan.text.wording import count_text
from p2pgan.views.algorithms import in_words
from p2pgan.views.diagnosis.findings import nodes_text
from p2pgan.views.pictures import file_inside
from p2pgan.views.summary import outcome_of

# --------------------------------------------------------------------------------------------------
# Finds the runs and comparisons below some paths, without reading their logs.

OPEN_MAX: Final = 6
"""The number of most recently used runs that stay in memory."""


class Catalog(Mapping[str, WatchedRun]):
    """The runs that the dashboard can show, by name. Each is opened on first access.

    A run's name is its path relative to the given folder, with `:` in place of `/`, so it does not
    depend on the other runs in that folder.

    Args:
        paths: runs, single logs, archives, comparisons, or folders of runs and comparisons.

    Raises:
        RecordError: if a path is none of these.
    """

    def __init__(self, paths: Iterable[Path]) -> None:
        self._roots = [(path, None if _is_folder(path) else open_log(path)) for path in paths]
        self._open: dict[str, tuple[Stamp, WatchedRun]] = {}
        self._names: dict[tuple[int, Path], str] = {}
        self.logs: dict[str, Log] = {}
        self.comparisons: dict[str, ComparisonDirectory] = {}
        self.search()

    def __iter__(self) -> Iterator[str]:
        return iter(self.logs)

    def __len__(self) -> int:
        return len(self.logs)

    def __getitem__(self, name: str) -> WatchedRun:
        log = self.logs[name]
        edition, kept = edition_of(log), self._open.pop(name, None)
        if isinstance(log, RunDirectory) and not edition:
            raise KeyError(name)
        run = kept[1] if kept and kept[0] == edition else WatchedRun(name, log)
        self._open[name] = edition, run
        if len(self._open) > OPEN_MAX:
            del self._open[next(iter(self._open))]
        return run

    def waiting(self) -> list[str]:
        """Returns for whom the nodes wait whose runs have not begun."""
        return [note for root, _ in self._roots for note in waiting_in(root)]

    def search(self) -> None:
        """Rescans the paths for added and removed runs.

        Raises:
            RecordError: if a folder has too many entries to be searched for runs.
        """
        logs, comparisons, taken = {}, {}, {*self._names.values()}
        for number, (root, log) in enumerate(self._roots):
            for parts, path, found in search(root) if log is None else [((), root, log)]:
                if (number, path) not in self._names:
                    self._names[number, path] = _free(":".join(parts) or _name_of(root), taken)
                name = self._names[number, path]
                taken.add(name)
                if isinstance(found, ComparisonDirectory):
                    comparisons[name] = found
                else:
                    logs[name] = found
                    for earlier in earlier_runs(found) if isinstance(found, RunDirectory) else ():
                        logs[f"{name}:{earlier.path.name}"] = earlier
        self.logs, self.comparisons = logs, comparisons


def _is_folder(path: Path) -> bool:
    return (path.is_dir() or path == RUNS) and not any(path.glob("run.toml*"))


def _name_of(path: Path) -> str:
    return path.resolve().parent.name if path.is_file() else path.resolve().name


def _free(wanted: str, taken: set[str]) -> str:
    base = wanted.encode(errors="replace").decode()
    names = (base if number == 1 else f"{base}-{number}" for number in count(1))
    return next(name for name in names if name not in taken)


def thumbnail_of(log: Log) -> Path | None:
    """Returns the samples PNG of the latest iteration, or `None`, without reading the log."""
    if not isinstance(log, RunDirectory):
        return None
    files = log.path.glob("nodes/*/samples/*.png")  # of all nodes, since some may have died
    last = max(files, key=lambda file: (natural(file.name), file), default=None)
    return last and file_inside(log.path, last)


# --------------------------------------------------------------------------------------------------
# The rows of the list.


READING_S: Final = 0.3
"""Time that one request may spend reading logs."""

SCORES: Final = ("fid", "ms")


class RunRow(msgspec.Struct, kw_only=True):
    """One row of the list of runs. `None` means unknown."""

    name: str
    state: str = "unread"
    """A `RunStatus`, or `failed`, `incomplete`, `diverged`, `unread` or `unreadable`."""
    note: str = ""
    """Time left, nodes in trouble, or why it is unreadable."""
    begun_s: float = 0.0
    """When its settings were written, in seconds since 1970."""
    about: str = ""
    nodes: int = 0
    iterations: int | None = None
    total: int = 0
    fid: float | None = None
    scorer: str = ""
    is_single: bool = False
    """Whether `fid` is the loss of a single network."""
    verdict: str = ""
    tone: str = ""
    picture: str = ""
    """The name of its latest samples, if it has saved any."""


class _Settings(msgspec.Struct):
    algorithm: str = ""
    dataset: str = ""
    partition: str = ""
    nodes: int = 0
    iterations: int = 0
    score: dict[str, Any] = {}


class _Spread(msgspec.Struct):
    mean: float | None = None


class _Virtual(msgspec.Struct):
    faults: dict[str, int] = {}


class _Summary(msgspec.Struct):
    virtual: _Virtual | None = None
    verdict: RunVerdict | None = None
    failed: dict[str, Any] = {}
    iterations: int | None = None
    interrupted: bool = False
    scores: dict[str, _Spread | None] | None = None


@dataclass
class _Entry:
    """The cached row and scores of one run in the run list, refreshed when its files change."""

    log: Log
    edition: Stamp
    row: RunRow
    stamp: Stamp | None = None
    has_summary: bool = False
    is_read: bool = False
    run: WatchedRun | None = None
    """Kept while there is more to read."""
    points: Sequence[Point] = ()

    def refresh(self) -> None:
        """Updates the run's row from `run.toml` and `summary.json`, if the run has
        changed."""
        log, row = self.log, self.row
        stamp = _written(log)
        if stamp == self.stamp and row.state != "running":
            return
        self.stamp, self.is_read, self.has_summary = stamp, False, False
        row.begun_s = (self.edition or stamp or [(0,)])[0][0] / 1e9
        try:
            row.state = "running" if is_live(log, time.time()) else "unread"
            if isinstance(log, RunDirectory):
                stored, is_over = log.read_run_toml(), is_summed_up(log)
                self._take_settings(stored, log.run_toml)
                row.picture = file.name if (file := thumbnail_of(log)) else ""
                if is_over:
                    self._take_summary(_as(_Summary, log.read_summary(), log.summary))
                    self._take_outcome(outcome_of(log))
        except (P2PGanError, OSError) as error:
            self._fail(error)

    def read(self, until_s: float) -> None:
        """Reads more of the run's log, and updates its row in the list once the end is reached.

        It stops early when `time.monotonic()` passes `until_s`; the next call continues from there.
        """
        row = self.row
        try:
            run = self.run = self.run or WatchedRun(row.name, self.log)
            if any(time.monotonic() > until_s for _ in run.look()):
                return
            self.points, self.is_read = _points_of(run), True
            seen = glance(run, None)
            row.verdict, row.tone = seen.verdict, seen.tone
            if not self.has_summary:
                self._take_log(run, seen)
            self.run = run if row.state == "running" else None
        except (P2PGanError, OSError) as error:
            self._fail(error)

    def _take_settings(self, settings: Mapping[str, Any], at: Path) -> None:
        row, told = self.row, _as(_Settings, settings, at)
        words = in_words(msgspec.structs.asdict(told))
        row.about = " · ".join(filter(None, map(words.get, ("algorithm", "dataset", "partition"))))
        row.nodes, row.total = told.nodes, told.iterations
        row.scorer = scorer_of(settings)
        row.is_single = "d" not in networks_of(row.scorer)

    def _take_summary(self, summary: _Summary) -> None:
        row, fid = self.row, (summary.scores or {}).get("fid")
        row.iterations, row.fid = summary.iterations, fid.mean if fid else None
        crashes = summary.virtual.faults.get("crash") if summary.virtual else 0
        troubles = {"crashes": crashes, "failed nodes": len(summary.failed)}
        row.note = " · ".join(f"{name}: {count}" for name, count in troubles.items() if count)
        ended = "stopped" if summary.interrupted else "finished"
        row.state = "diverged" if fid and fid.mean is None else ended
        if summary.verdict is not None:  # otherwise it comes from the log
            row.verdict, row.tone = summary.verdict.title, summary.verdict.tone
        self.has_summary, self.run = True, None

    def _take_log(self, run: WatchedRun, seen: Glance) -> None:
        row = self.row
        if not isinstance(self.log, RunDirectory):
            self._take_settings(run.timeline.history.settings, Path(str(self.log)))
        row.state, row.iterations, row.fid = seen.standing, seen.iterations, seen.fid
        if seen.trend == "diverged" and seen.standing != "running":
            row.state = "diverged"
        notes = [
            f"{count_text(len(nodes), 'node')} {trouble}"
            for trouble, nodes in seen.troubles.items()
        ]
        row.note = " · ".join([seen.time, *notes] if seen.left_s else notes)
        self._take_outcome(seen.outcome)

    def _take_outcome(self, outcome: RunOutcome | None) -> None:
        if outcome and outcome.missing and not self.row.note:
            self.row.note = f"without {nodes_text(outcome.missing).replace('`', '')}"
        if outcome and outcome.state in ("failed", "incomplete") and self.row.state != "diverged":
            self.row.state = outcome.state

    def _fail(self, error: Exception) -> None:
        self.row.state, self.row.note = "unreadable", str(error)
        self.is_read, self.run = True, None


class Overview:
    """Builds the dashboard's list of runs and its views of comparisons. Not thread-safe."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._entries: dict[str, _Entry] = {}

    def rows(self) -> list[RunRow]:
        """Returns all runs, the newest first."""
        entries = []
        for name, log in self._catalog.logs.items():
            entry, edition = self._entries.get(name), edition_of(log)
            if entry is None or entry.edition != edition:
                entry = _Entry(log, edition, RunRow(name=name))
            entry.refresh()
            entries.append(entry)
        entries.sort(key=lambda entry: -entry.row.begun_s)
        self._entries = {entry.row.name: entry for entry in entries}
        return [entry.row for entry in entries]

    def everything(self) -> dict[str, Any]:
        """Returns the rows of all runs and the names of all comparisons, for the dashboard's list.

        Each call reads logs only briefly. In the result, `is_whole` says whether none remain
        unread.
        """
        rows = self.rows()
        is_whole = _read(
            entry
            for entry in self._entries.values()
            if not (entry.has_summary and entry.row.verdict)
        )
        listed = {"runs": rows, "comparisons": [*self._catalog.comparisons], "is_whole": is_whole}
        return listed | ({"waiting": notes} if (notes := self._catalog.waiting()) else {})

    def comparison(self, name: str) -> dict[str, Any] | None:
        """Returns the results of the `p2pgan compare` experiment `name`, as medians over seeds.

        Returns `None` if there is no such experiment.

        Raises:
            P2PGanError: if its `compare.toml` cannot be read.
        """
        directory = self._catalog.comparisons.get(name)
        if directory is None:
            return None
        self.rows()
        comparison = read(directory)
        at = {str(entry.log): entry for entry in self._entries.values()}
        places = {row.cell.run: str(directory.run(row.cell)) for row in comparison.rows}
        begun = {cell: at[place] for cell, place in places.items() if place in at}
        is_whole = _read(begun.values())
        pooled = with_pools(comparison)
        best = winners(contests(pooled))
        groups = [
            _group(group, begun, comparison.judged) | {"is_winner": group.key in best}
            for group in pooled.arms
        ]
        return {"groups": groups, "is_whole": is_whole}


def _as[T](kind: type[T], tables: Mapping[str, Any], file: Path) -> T:
    try:
        return msgspec.convert(tables, kind)
    except msgspec.ValidationError as error:
        raise RecordError(
            message=f"the run's settings or summary are malformed: {error}", at=str(file)
        ) from None


def _written(log: Log) -> Stamp:
    if not isinstance(log, RunDirectory):
        return stamp_of(log)
    return stamp_of(log.summary) + (stamp_of(log.events) or stamp_of(*event_files(log)))


def _read(entries: Iterable[_Entry]) -> bool:
    """Reads the runs' logs for about `READING_S` seconds, starting with those still training.

    Returns whether all of them have now been read to the end.
    """
    until_s = time.monotonic() + READING_S
    unread = sorted((e for e in entries if not e.is_read), key=lambda e: e.row.state != "running")
    for entry in unread:
        entry.read(until_s)
        if entry.row.state != "running" and time.monotonic() > until_s:
            break
    return all(entry.is_read for entry in unread)


def _points_of(run: WatchedRun) -> list[Point]:
    """Returns a run's mean scores, each with the second of its playback at which they came."""
    timeline = run.timeline
    rows = timeline.scores.between(0, timeline.count)[["scored", "record"]].tolist()
    at_s = {scored: timeline.at_s(record) for scored, record in reversed(rows)}
    return [
        replace(one, time_s=one.time_s or at_s.get(one.iterations, timeline.end_s))
        for one in scorings(timeline.state, is_over=run.has_ended)
    ]


def _group(group: Arm, begun: Mapping[str, _Entry], judged: str) -> dict[str, Any]:
    entries = {row.cell.seed: begun.get(row.cell.run) for row in group.rows}
    return {
        "method": group.name,
        "nodes": group.nodes,
        "vary": group.vary,
        "runs": [{"seed": seed, "run": entry and entry.row} for seed, entry in entries.items()],
        **{score: group.median(f"{judged}.{score}.mean") for score in SCORES},
        "bytes": group.median("traffic.bytes_per_node"),
        "time_s": group.median("virtual.duration_s") or group.median("speed.processor_s"),
        "is_pool": is_pool(group),
        "copies": group.median(COPIES),
        "curves": _over_seeds(
            [RunCurve(points=(*one.points,), at_end={}) for one in entries.values() if one]
        ),
    }


def _over_seeds(runs: list[RunCurve]) -> dict[str, list[list[float]]]:
    """Returns the median, minimum and maximum over seeds of each score, as the figures do."""
    at_s: dict[float, float] = {}
    for made in over_seeds(runs, iterations, seconds):  # the page needs times that rise
        at_s[made.x] = max(max(at_s.values(), default=0.0) + 1e-3, made.middle)
    curves = {"scored": [[time_s, made] for made, time_s in at_s.items()]}
    for score in SCORES:
        seen = {one.x: one for one in over_seeds(runs, iterations, attrgetter(score))}
        curves[score] = [
            [time_s, one.middle, one.low, one.high]
            for made, time_s in at_s.items()
            if (one := seen.get(made))
        ]
    return {name: points for name, points in curves.items() if points}
