"""Streams a growing log to a tracker, in this process or a separate one (`serve`)."""

import hashlib
import json
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.config.toml import flat
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import GrowingLog, Log, RunDirectory
from p2pgan.record.schema import Record
from p2pgan.temporary import exit_at_once
from p2pgan.text.escaping import printable
from p2pgan.views.exports.series import MetricPoint, Series
from p2pgan.views.exports.trackers import End, Target, Tracked, Tracker
from p2pgan.views.site_names import shared_settings

LOOK_S: Final = 1.0
"""Polling interval of the log."""

RETRY_S: Final = 60.0
"""Delay before a failed tracker is tried again."""

PATIENCE_S: Final = 60.0
"""Time a tracker gets to finish after the training."""

POINTS_AT_ONCE: Final = 1000


Say = Callable[[str], None]


class Source(NamedTuple):
    """The log whose metrics are sent to an experiment tracker."""

    log: Log
    folder: Path
    """The folder in which trackers keep their files."""
    node: str = ""
    """The daemon whose log is read; empty to read all logs."""


class Feed:
    """Sends the metrics of one log to one experiment tracker, such as MLflow, as the log grows.

    The run is created in the tracker only when there is a first value to send.
    """

    def __init__(self, source: Source, target: Target, say: Say) -> None:
        self._source, self._target, self._say = source, target, say
        self._series = Series(source.log, has_samples=target.has_samples)
        self._growing = GrowingLog(source.log, source.node)
        self._tracker: Tracker | None = None
        self._first: Record | None = None
        self._history = self._series.history

    @property
    def is_over(self) -> bool:
        """Whether the run has ended, judging by the records read so far.

        A simulation counts as ended only once it has written `summary.json`, since it may still
        score nodes after they have stopped.
        """
        log = self._source.log
        if isinstance(log, RunDirectory) and "" in self._history.seen:
            return log.summary.is_file()
        return bool(self._history.ends) and not self._series.living

    def look(self) -> None:
        """Reads the records added to the log since the last call, and sends their metrics.

        Raises:
            P2PGanError: if the log cannot be read, or the tracker fails.
        """
        self._send(self._series.points(self._records()))
        self._send(self._series.over_nodes(is_last=False))

    def close(self, *, is_over: bool) -> None:
        """Sends the remaining metrics and closes the run in the tracker.

        If training has ended (`is_over`), it also sends the one-line assessment of the run.

        Raises:
            P2PGanError: if the log cannot be read, or the tracker fails.
        """
        self.look()
        self._send(self._series.over_nodes(is_last=is_over))
        if self._tracker is None and self._first is not None:
            self._say(f"{self._target.name}: the log has no round or score to send")
        verdict = self._history.verdict()
        if is_over and self._tracker is not None and verdict.fid:
            with self._client():
                self._tracker.note(str(verdict))
        self.leave(
            "running"
            if not is_over
            else "finished"
            if verdict.standing == "finished"
            else "stopped"
        )

    def leave(self, end: End = "running") -> None:
        """Closes the run in the tracker with the status `end`, if it is open.

        Raises:
            P2PGanError: if the tracker fails.
        """
        tracker, self._tracker = self._tracker, None
        if tracker is not None:
            with self._client():
                tracker.close(end)

    def _records(self) -> Iterator[Record]:
        for record in self._growing.news():
            if self._first is None or record.wall < self._first.wall:
                self._first = record
            yield record

    def _send(self, points: Iterator[MetricPoint]) -> None:
        while some := list(islice(points, POINTS_AT_ONCE)):
            with self._client():
                if self._tracker is None:
                    self._tracker = self._target.open(self._tracked())
                    self._say(printable(f"{self._target.name}: {self._tracker.where}"))
                self._tracker.write(some)

    def _tracked(self) -> Tracked:
        assert self._first is not None
        name = "-".join(filter(None, [self._first.run, self._source.node]))
        digest = hashlib.sha256(f"{name} {self._first.wall}".encode()).hexdigest()
        config = flat(shared_settings(self._history.settings))
        return Tracked(digest[:16], name, config, self._source.folder)

    @contextmanager
    def _client(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # clients raise classes of their own and of their libraries
            got = printable(" ".join(f"{type(error).__name__}: {error}".split())[:500])
            message = f"cannot send the run to the experiment tracker: {got}"
            raise P2PGanError(message=message, at=self._target.name) from error


def send(source: Source, targets: Sequence[Target], say: Say, *, follow: bool) -> None:
    """Sends a log to trackers. With `follow`, it keeps sending until the run has ended.

    Raises:
        P2PGanError: if the log cannot be read, or a tracker fails.
    """
    feeds = [Feed(source, target, say) for target in targets]
    try:
        while True:
            for feed in feeds:
                feed.look()
            if not follow or all(feed.is_over for feed in feeds):
                break
            time.sleep(LOOK_S)
        for feed in feeds:
            feed.close(is_over=feed.is_over)
    finally:
        for feed in feeds:
            with suppress(P2PGanError):
                feed.leave()


def keep_sending(source: Source, target: Target, say: Say, over: threading.Event) -> None:
    """Sends a growing log's metrics to the tracker `target` until the event `over` is set.

    Failures are reported through `say` instead of being raised. After a failure it retries
    periodically, and once more at the end.
    """
    has_failed = False
    while True:
        feed, is_last = Feed(source, target, say), over.is_set()
        try:
            while not over.wait(LOOK_S):
                feed.look()
            feed.close(is_over=True)
            return
        except (P2PGanError, OSError) as error:
            with suppress(P2PGanError):
                feed.leave()
            if is_last:
                say(f"warning: {error}; send the run later with `p2pgan logs track`")
                return
            if not has_failed:
                say(f"warning: {error}; training continues, and the tracker will be retried")
            has_failed = True
            over.wait(RETRY_S)


def serve(name: str, place: str, has_samples: bool) -> None:
    """Runs the child process that forwards metrics to the experiment tracker `name`.

    Each line on stdin is a JSON list (run directory, folder for tracker files, node id) that starts
    forwarding that run and ends the previous one. An empty line or the end of stdin ends the last
    run. `place` is the tracker's project or folder, and `has_samples` says whether to send images.
    """
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a scheduler signals all; let the run save first
    if name == "tensorboard":  # its writer would import torch, which takes seconds
        sys.modules.setdefault("torch", None)  # type: ignore[arg-type]
    runs: queue.Queue[tuple[Source, threading.Event] | None] = queue.Queue()

    def listen() -> None:
        over = threading.Event()
        while line := sys.stdin.readline().strip():
            over.set()
            (log, folder, node), over = json.loads(line), threading.Event()
            runs.put((Source(RunDirectory(Path(log)), Path(folder), node), over))
        over.set()
        runs.put(None)
        time.sleep(2 * PATIENCE_S)
        exit_at_once(1)  # the client hangs, and no parent is left to end it

    threading.Thread(target=listen, daemon=True).start()
    while run := runs.get():
        keep_sending(run[0], Target(name, place, has_samples), to_stderr, run[1])


def to_stderr(line: str) -> None:
    """Prints a line, ignoring a closed stream."""
    with suppress(OSError, ValueError):
        sys.stderr.write(f"{line}\n")
        sys.stderr.flush()
