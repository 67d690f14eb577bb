"""A watched run: follows its log, and builds the states and frames that the page receives."""

import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.config.scorers import shown_metrics
from p2pgan.dashboard.state.frames import (
    FIGURES,
    Frame,
    curves,
    flights,
    message_flights,
    message_totals,
    plain,
    points,
)
from p2pgan.dashboard.state.news import NewsLine
from p2pgan.dashboard.state.timeline import BEFORE, Timeline, thinned
from p2pgan.errors import OverlayError, P2PGanError, RecordError
from p2pgan.overlay.files import read
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import NODE_SHARE, Form, bends, form_of, positions, star_around
from p2pgan.record.problems import with_names
from p2pgan.record.rundir import GrowingLog, Log, RunDirectory, processes_of, retold
from p2pgan.record.schema import Record
from p2pgan.stored.settings import current
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import as_used, edition_text, in_words, setup_of, stored_tables
from p2pgan.views.diagnosis.findings import Finding
from p2pgan.views.pictures import file_inside
from p2pgan.views.site_names import named, shared_settings, site_names
from p2pgan.views.summary import RunState

# --------------------------------------------------------------------------------------------------
# Node positions on the page: x and y in [0, 1], y downwards.

MARGIN = 0.04
"""Room between the outermost nodes and the border."""

_SIDE = 24
"""Side of the grid of candidate positions for late nodes."""


class MapPositions:
    """The positions of the nodes on the dashboard's map, by node index.

    Nodes of the initial graph `overlay` follow its layout. Later ones go where there is most room.
    """

    def __init__(self, overlay: Overlay | None) -> None:
        self._overlay = overlay
        self._xy_N2 = np.zeros((0, 2))
        self.form: Form = "free" if overlay is None else form_of(overlay)
        self._drawn: tuple[object, dict[str, Any]] = None, {}

    def upto(self, count: int) -> npt.NDArray[np.float64]:
        """Returns the positions of the first `count` nodes, shape (count, 2)."""
        if self._overlay is not None:
            self._xy_N2, self._overlay = _fitted(positions(self._overlay), self.form), None
        while len(self._xy_N2) < count:
            self._xy_N2 = np.vstack([self._xy_N2, self._emptiest()])
        return self._xy_N2[:count]

    def surround(self, hub: int, count: int) -> None:
        """Places `count` nodes in a star around the node at index `hub`, unless a layout exists."""
        if self._overlay is None and not len(self._xy_N2):
            star_N2 = _fitted(positions(star_around(map(str, range(count - 1)))), "star")
            self._xy_N2, self.form = np.insert(star_N2[1:], hub, star_N2[0], axis=0), "star"

    def drawing(self, count: int, edges: list[list[int]]) -> dict[str, Any]:
        """Returns the shape, node size and edge curves for a map of the first `count` nodes.

        The latest result is cached.
        """
        if self._drawn[0] != (count, edges):
            self._drawn = (count, edges), drawing_of(self.form, self.upto(count), edges)
        return self._drawn[1]

    def _emptiest(self) -> npt.NDArray[np.float64]:
        line = np.linspace(MARGIN, 1 - MARGIN, _SIDE)
        free_K2 = np.stack(np.meshgrid(line, line), axis=-1).reshape(-1, 2)
        if not len(self._xy_N2):
            return np.array([[0.5, 0.5]])
        away_KN = np.linalg.norm(free_K2[:, None] - self._xy_N2[None], axis=2)
        return free_K2[[int(away_KN.min(axis=1).argmax())]]


def drawing_of(
    form: Form, xy_N2: npt.NDArray[np.float64], edges: list[list[int]]
) -> dict[str, Any]:
    """Returns what the browser needs to draw the graph: its shape, node size and edge curves.

    `form` is the shape of the layout, such as `circle`, and `xy_N2` holds the nodes' positions.
    """
    points = bends(form, xy_N2, xy_N2[np.array(edges, dtype=np.intp)], center=0.5)
    rounded = [[[round(x, 4), round(y, 4)] for x, y in bend] for bend in points]
    return {"form": form, "node_share": NODE_SHARE[form], "bends": rounded}


def _fitted(where_N2: npt.NDArray[np.float64], form: Form) -> npt.NDArray[np.float64]:
    """Scales positions into the unit square, keeping proportions and flipping `y`."""
    low, high = where_N2.min(axis=0), where_N2.max(axis=0)
    if form in ("circle", "star"):  # their center lies in the middle
        low, high = -np.ones(2), np.ones(2)
    extent = max(float((high - low).max()), 1e-9)
    middle = (where_N2 - (low + high) / 2) / extent
    placed_N2: npt.NDArray[np.float64] = 0.5 + (1 - 2 * MARGIN) * middle * [1.0, -1.0]
    return placed_N2


NEWS_MAX: Final = 200

EDGES_MAX: Final = 10_000

SETTINGS: Final = (
    "algorithm",
    "dataset",
    "partition",
    "model",
    "nodes",
    "overlay",
    "clock",
    "iterations",
    "minutes",
    "seed",
)
"""Keys of the configuration that the page shows."""

AT_ONCE: Final = 1000
"""The records to read before yielding to other requests, which takes a few milliseconds."""


class WatchedRun:
    """A run that the dashboard has open: it follows the log and builds the data for the browser.

    `name` identifies the run in URLs, and `clock` returns the current Unix time.
    """

    def __init__(self, name: str, log: Log, clock: Callable[[], float] = time.time) -> None:
        self.name, self.log, self.clock = name, log, clock
        overlay = _overlay_of(log)
        self.timeline, self.places = Timeline(log, overlay), MapPositions(overlay)
        self.sites = self.timeline.chronicle.names = site_names(log)
        self.whole = RunState(named(log)) if self.sites else self.timeline.state
        """The reading whose sentences call the sites by name, while the page knows them by id."""
        self._growing = GrowingLog(log)
        self._reading: Iterator[Record] | None = None
        self._first_count: int | None = None
        """The number of records that the first look has found."""
        self._failure: RecordError | None = None
        self._made = 0, curves(self.timeline, 0)
        """The number of records that the cached curves cover, and those curves."""

    def advice(self) -> list[Finding]:
        """Returns the summary's advice, with its warnings only once the run is over."""
        if not self.has_ended:
            return self.whole.advice(self.timeline.verdict(self.timeline.count))
        outcome = self.timeline.state.outcome()
        return self.whole.summary(outcome and with_names(outcome, self.sites)).advice

    @property
    def is_live(self) -> bool:
        """Whether the log may still grow. The nodes' states are brought up to date too."""
        has_grown = self._first_count is not None and self.timeline.count > self._first_count
        if self.sites:
            self.whole.settle(self.clock(), has_grown=has_grown)
        return self.timeline.state.settle(self.clock(), has_grown=has_grown)

    @property
    def has_ended(self) -> bool:
        """Whether its log has stopped growing, or says that every node has stopped or died."""
        if not self.is_live:
            return True
        is_summing_up = processes_of(self.log).get("")  # which may find further problems
        standing = self.timeline.history.standing(is_live=True)
        return standing in ("finished", "stopped") and not is_summing_up

    def look(self) -> Iterator[None]:
        """Reads the log's new records, pausing after every `AT_ONCE` to let other requests run.

        It is a generator, and must be iterated to its end to read them all.

        Raises:
            RecordError: if a line is not a record.
        """
        if self._failure is not None:
            raise self._failure.with_traceback(None)  # or the traceback would grow each time
        # A request may be cancelled midway; the next one continues the iterator.
        self._reading = self._reading or self._growing.news()
        try:
            while records := [*islice(self._reading, AT_ONCE)]:
                self.timeline.add(*records)
                if self.sites:
                    self.whole.add([*retold(self.whole.log, iter(records))])
                if len(records) == AT_ONCE:
                    yield
        except RecordError as error:
            self._failure = error
            raise
        self._reading = None
        self._first_count = self._first_count or self.timeline.count

    def state(self, at_s: float | None) -> dict[str, Any]:
        """Returns all data that the dashboard shows for the moment `at_s` seconds into the run.

        With `at_s=None`, it returns the data for the latest moment.
        """
        run, is_live = self.timeline, self.is_live
        record = run.count if at_s is None else run.number_at(at_s)
        moment = Frame(run, record)
        if (hub := run.index(COORDINATOR)) is not None:
            self.places.surround(hub, len(run.nodes))
        x_N, y_N = self.places.upto(moment.known).round(4).T
        figures = {
            name: [plain(name, value) for value in moment.figures[name].tolist()]
            for name in FIGURES
        }
        return {
            "run": self.name,
            "settings": self._shown_settings(),
            "is_live": is_live,
            "end_s": run.end_s,
            "at_s": run.end_s if at_s is None else min(at_s, run.end_s),
            "nodes": {
                "ids": run.nodes[: moment.known],
                "x": x_N.tolist(),
                "y": y_N.tolist(),
                **figures,
            },
            **self._network(moment),
            "messages": message_totals(run, record),
            "totals": moment.totals,
            "curves": self._curves(record),
            "news": self.news(0, record),
        }

    def settings(self) -> dict[str, Any]:
        """Returns all settings with the overlay and the clock, also before anything is logged."""
        settings = self.timeline.history.settings
        if not settings and (stored := stored_tables(self.log)):
            with suppress(P2PGanError):
                settings = current(stored)
        return settings | setup_of(self.log, self.timeline.history)

    def _shown_settings(self) -> dict[str, Any]:
        """Returns the settings for the page, with the names of sites and of a task's metric."""
        run, settings = self.timeline, self.settings()
        shown = shared_settings({key: settings[key] for key in SETTINGS if key in settings})
        if run.scorer:
            shown["scorer"] = run.scorer
        if edition := edition_text(self.log, settings):
            shown["edition"] = edition
        if metrics := run.history.task_metrics():
            shown["metric"] = shown_metrics(run.scorer, metrics)["fid"].title
        return in_words(shown) | ({"sites": self.sites} if self.sites else {})

    def _curves(self, record: int) -> dict[str, list[list[float]]]:
        """Returns the run's score, loss and consensus curves over its first `record` log records.

        They are cut from cached curves of the whole log, so that jumping to another moment is fast.
        """
        cached, whole = self._made
        if record > cached:
            cached = self.timeline.count
            whole = curves(self.timeline, cached)
            self._made = cached, whole
        at_s = self.timeline.at_s(record - 1)
        return {
            name: line[: bisect_right(line, at_s, key=lambda point: point[0])]
            for name, line in whole.items()
        }

    def edges(self, record: int) -> list[list[int]]:
        """Returns the graph's edges after the first `record` log records, as pairs of node indices.

        If there are more than `EDGES_MAX`, an evenly spaced subset is returned.
        """
        pairs_E2 = self._pairs(record)
        edges: list[list[int]] = pairs_E2[thinned(len(pairs_E2), EDGES_MAX)].tolist()
        return edges

    def _pairs(self, record: int) -> npt.NDArray[Any]:
        """Returns all edges after the first `record` log records, as an array of node index pairs.

        A run with a coordinator is always drawn as a star, even if workers also talk to each other.
        """
        hub, count = self.timeline.index(COORDINATOR), self.timeline.known(record)
        if hub is not None and hub < count:
            return np.array([sorted((hub, node)) for node in range(count) if node != hub])
        links = self.timeline.links.between(BEFORE, record)
        links = np.delete(links, self.timeline.unlinks.between(BEFORE, record)["link"])
        return np.column_stack([links["one"], links["other"]])

    def _network(self, moment: Frame) -> dict[str, Any]:
        edges = self.edges(moment.record)
        left_out = {"left_out": len(self._pairs(moment.record)) - len(edges)}
        return {"edges": edges, "drawing": self.places.drawing(moment.known, edges) | left_out}

    def news(self, first: int, end: int) -> list[NewsLine]:
        """Returns about the last `NEWS_MAX` feed events from the log records `[first, end)`.

        Equal news of several nodes make one line that counts them, so they are kept together.
        """
        lines = self.timeline.chronicle.run
        low = bisect_left(lines, first, key=lambda news: news.id)
        high = bisect_left(lines, end, key=lambda news: news.id)
        begin = max(low, high - NEWS_MAX)
        while begin > low and lines[begin - 1].predicate == lines[begin].predicate != "":
            begin -= 1
        return lines[begin:high]

    def frame(self, before: Frame, after: Frame) -> dict[str, Any]:
        """Returns the update that takes the browser from the snapshot `before` to the one `after`.

        It has the changed values, new curve points and events, and the transfers to animate.
        """
        run, first, end = self.timeline, before.record, after.record
        shown, flown = flights(run, first, end)
        frame: dict[str, Any] = {"end_s": run.end_s}
        known, count = before.known, after.known
        frame["nodes"] = {str(index): new for index, new in after.changes(before).items()}
        if count > known:
            x_N, y_N = self.places.upto(count)[known:].round(4).T
            frame["joined"] = {"ids": run.nodes[known:count], "x": x_N.tolist(), "y": y_N.tolist()}
        if count > known or any(len(rows.between(first, end)) for rows in (run.links, run.unlinks)):
            frame |= self._network(after)
        if any(first <= record < end for record, _ in run.starts[:1]):
            frame["settings"] = self._shown_settings()
        if len(run.messages.between(first, end)):
            frame["messages"] = message_totals(run, end)
            shown += message_flights(run, first, end)
        added = points(run, after, first)
        return frame | {
            "flights": shown,
            "flown": flown,
            "totals": after.totals,
            "points": {name: [point] for name, point in added.items()},
            "news": self.news(first, end),
        }

    def picture(self, node: str, iterations: int) -> Path | None:
        """Returns the PNG file of saved samples; `None` if it is missing or outside the run."""
        _, saved = self.timeline.samples.get(node, {}).get(iterations, (0, None))
        if saved is None or not isinstance(self.log, RunDirectory):
            return None
        path = file_inside(self.log.path, self.log.path / saved.path)
        return path if path and path.suffix == ".png" else None


def _overlay_of(log: Log) -> Overlay | None:
    with suppress(OverlayError):
        if isinstance(log, RunDirectory):
            return as_used(read(log.overlay_json), stored_tables(log).get("algorithm"))
    return None


# --------------------------------------------------------------------------------------------------
# Playback from any moment and at any speed, then live.
#
# A frame is built when the page is ready for it. A slow page gets fewer and larger frames, so
# nothing is queued.

FRAME_S: Final = 0.1
"""Interval between frames."""


class Playback:
    """Replays a run for one browser at `speed` times real time, and then follows it live.

    Playback begins after the first `record` log records, at the monotonic time `now_s`.
    """

    def __init__(self, run: WatchedRun, record: int, speed: float, now_s: float) -> None:
        self._run, self._speed = run, speed
        self._moment = Frame(run.timeline, min(record, run.timeline.count))
        self._from_s, self._begun_s = self._moment.at_s, now_s
        self._is_past = record < run.timeline.count

    @property
    def record(self) -> int:
        """The number of log records that have been played to the browser so far."""
        return self._moment.record

    @property
    def is_over(self) -> bool:
        """Whether all log records have been played and the run is no longer training."""
        return self.record >= self._run.timeline.count and not self._run.is_live

    def frame(self, now_s: float) -> dict[str, Any] | None:
        """Returns the next update for the browser, given the current monotonic time `now_s`.

        Returns `None` only if playback has caught up with the log and nothing has changed.
        """
        timeline = self._run.timeline
        end, at_s = timeline.count, timeline.end_s
        if self._is_past:
            at_s = min(at_s, self._from_s + (now_s - self._begun_s) * self._speed)
            end = max(self.record, timeline.number_at(at_s))
            self._is_past = end < timeline.count
        elif not self._run.is_live and end == self.record:
            return None
        before, self._moment = self._moment, self._moment.copy()
        self._moment.advance(end)
        if not (self._is_past or end > before.record or self._moment.changes(before)):
            return None
        return {"at_s": at_s, **self._run.frame(before, self._moment)}


Stamp = tuple[tuple[int, int, int], ...]


def stamp_of(*files: Path) -> Stamp:
    """Returns the modification time (ns), size and inode of each file that exists."""
    stamps = []
    for file in files:
        with suppress(OSError):
            status = file.stat()
            stamps.append((status.st_mtime_ns, status.st_size, status.st_ino))
    return tuple(stamps)


def edition_of(log: Log) -> Stamp:
    """Returns a fingerprint of a run's files that changes if the run is deleted or recreated."""
    return stamp_of(log.run_toml, log.overlay_json) if isinstance(log, RunDirectory) else ()
