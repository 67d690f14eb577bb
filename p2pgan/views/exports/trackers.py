"""Streams a growing log to an experiment tracker: TensorBoard, Weights & Biases or MLflow.

Each client finds its server and credentials in its own files and environment variables.
"""

import hashlib
import json
import queue
import re
import signal
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, Literal, NamedTuple, Protocol, Self

from p2pgan.config.toml import flat
from p2pgan.errors import ConfigError, P2PGanError, unknown_name
from p2pgan.record.rundir import GrowingLog, Log, RunDirectory
from p2pgan.record.schema import Record
from p2pgan.temporary import exit_at_once
from p2pgan.text.escaping import printable, shell_word
from p2pgan.views.exports.series import OVER_NODES, EventFiles, MetricPoint, TrackedSeries
from p2pgan.views.site_names import shared_settings

NODES_MAX: Final = 32
"""The most nodes that get their own curves at a tracking service, which draws a chart for each."""

PROJECT: Final = "p2pgan"

End = Literal["finished", "stopped", "running"]


class Tracked(NamedTuple):
    """The id, name and settings under which a run is registered with an experiment tracker."""

    id: str
    """Stable for a log, so that sending again resumes the tracker's run."""
    name: str
    config: Mapping[str, Any]
    folder: Path
    """The folder in which the client keeps its files."""


class Tracker(Protocol):
    """The interface for logging one run to an experiment tracker, such as MLflow."""

    where: str
    """Tells the user where to find the run."""

    def write(self, points: Sequence[MetricPoint]) -> None:
        """Writes the next metric values.

        A log is always sent from its beginning, so values from an earlier attempt may come again.
        """

    def note(self, verdict: str) -> None:
        """Stores `verdict`, the one-line assessment of a run that has ended."""

    def close(self, end: End) -> None:
        """Flushes and ends the run."""


class TensorBoard:
    """Writes TensorBoard event files, replacing those written earlier for the same run."""

    def __init__(self, run: Tracked, place: str) -> None:
        root = Path(place).expanduser() if place else run.folder / "tensorboard"
        folder = root / f"{_word(run.name)[:100]}-{run.id[:6]}"
        folder.mkdir(parents=True, exist_ok=True)
        for earlier in list(folder.rglob(EventFiles.PATTERN)):
            earlier.unlink()
        self._files = EventFiles(folder)
        self.where = f"view with: tensorboard --logdir {shell_word(root)}"

    def write(self, points: Sequence[MetricPoint]) -> None:
        self._files.write(points)

    def note(self, verdict: str) -> None:
        self._files.write([MetricPoint("mean", "verdict", 0, time.time(), verdict)])

    def close(self, end: End) -> None:
        """Does nothing, since nothing is buffered."""


class WeightsAndBiases:
    """Logs a run to Weights & Biases, with a custom `iterations` metric as the x-axis.

    The built-in step must never decrease, but slow nodes report earlier iterations late.
    """

    STEPS: Final = "p2pgan_last_steps"
    """Summary key for the last step sent of each curve."""

    def __init__(self, run: Tracked, place: str) -> None:
        import wandb

        # Console output, code and machine data would describe this process, not the run.
        settings = wandb.Settings(
            console="off",
            silent=True,
            disable_git=True,
            save_code=False,
            x_save_requirements=False,
            x_disable_meta=True,
            x_disable_stats=True,
        )
        entity, _, project = place.rpartition("/")
        self._run = wandb.init(
            entity=entity or None,
            project=project or wandb.setup().settings.project or PROJECT,
            id=run.id,
            name=run.name,
            config=dict(run.config),
            dir=run.folder,
            resume="allow",
            allow_val_change=True,
            reinit="create_new",
            settings=settings,
        )
        self._run.define_metric("*", step_metric="iterations")
        self._steps = json.loads(self._run.summary.get(self.STEPS, "{}"))
        self._keys = _Keys(lambda key: self._steps.get(key, -1))
        sync = f"offline; upload it later with: wandb sync {shell_word(Path(self._run.dir).parent)}"
        self.where = sync if self._run.offline else str(self._run.url)

    def write(self, points: Sequence[MetricPoint]) -> None:
        import wandb

        rows: defaultdict[int, dict[str, Any]] = defaultdict(dict)
        for key, point in self._keys.unsent(points):
            self._steps[key] = point.step
            if isinstance(point.value, bytes):
                with _file(point.step, point.value) as file:
                    self._run.log({"iterations": point.step, key: wandb.Image(file)})
            else:
                rows[point.step][key] = point.value
        for step in sorted(rows):
            self._run.log({"iterations": step, **rows[step]})
        self._run.summary[self.STEPS] = json.dumps(self._steps)

    def note(self, verdict: str) -> None:
        self._run.summary["verdict"] = verdict

    def close(self, end: End) -> None:
        self._run.finish(exit_code=255 if end == "stopped" else 0)  # its own code for Ctrl-C


class MLflow:
    """Logs to MLflow: settings as parameters, which cannot change, and samples as artifacts."""

    STATUSES: Final = {"finished": "FINISHED", "stopped": "KILLED"}

    def __init__(self, run: Tracked, place: str) -> None:
        from mlflow import MlflowClient, entities, environment_variables

        client = self._client = MlflowClient()
        name = place or environment_variables.MLFLOW_EXPERIMENT_NAME.get() or PROJECT
        known = client.get_experiment_by_name(name)
        experiment = known.experiment_id if known else client.create_experiment(name)
        if existing := client.search_runs([experiment], f"tags.p2pgan_id = '{run.id}'"):
            self._id = existing[0].info.run_id
            client.update_run(self._id, status="RUNNING")
        else:
            created = client.create_run(experiment, tags={"p2pgan_id": run.id}, run_name=run.name)
            self._id = created.info.run_id
            params = [entities.Param(key, str(value)) for key, value in run.config.items()]
            client.log_batch(self._id, params=params)
        self._keys = _Keys(self._last_step if existing else lambda key: -1)
        self.where = f"experiment `{name}`, run {self._id}"

    def _last_step(self, key: str) -> int:
        return max((one.step for one in self._client.get_metric_history(self._id, key)), default=-1)

    def write(self, points: Sequence[MetricPoint]) -> None:
        from mlflow.entities import Metric

        metrics = []
        for key, point in self._keys.unsent(points):
            if isinstance(point.value, bytes):
                with _file(point.step, point.value) as file:
                    self._client.log_artifact(self._id, file, key)
            else:
                metrics.append(Metric(key, point.value, round(point.wall_s * 1000), point.step))
        self._client.log_batch(self._id, metrics=metrics)

    def note(self, verdict: str) -> None:
        self._client.set_tag(self._id, "verdict", verdict)

    def close(self, end: End) -> None:
        if end in self.STATUSES:
            self._client.set_terminated(self._id, self.STATUSES[end])


class _Keys:
    """Gives each metric value its tracker key, and filters out values that were already sent.

    All nodes share one run in the tracker, so keys look like `score/fid/mean` or
    `nodes/2/score/fid`.

    Args:
        last_step: returns the last step that the tracker already has of a key. It is called once
            per key.
    """

    def __init__(self, last_step: Callable[[str], int]) -> None:
        self._last_step = last_step
        self._before: dict[str, int] = {}
        self._nodes: set[str] = set()

    def unsent(self, points: Iterable[MetricPoint]) -> Iterator[tuple[str, MetricPoint]]:
        for point in points:
            if point.of in OVER_NODES:
                key = f"{point.name}/{point.of}"
            elif self._has_room(point.of) or isinstance(point.value, bytes):
                key = f"nodes/{_word(point.of.removeprefix('nodes/'))}/{point.name}"
            else:
                continue
            if key not in self._before:
                self._before[key] = self._last_step(key)
            if point.step > self._before[key]:
                yield key, point

    def _has_room(self, node: str) -> bool:
        if len(self._nodes) < NODES_MAX:
            self._nodes.add(node)
        return node in self._nodes


def _word(text: str) -> str:
    """Escapes the characters that a path or key may not contain."""
    return re.sub(r"[^\w.-]", lambda found: f"_{ord(found[0]):x}", text)


@contextmanager
def _file(step: int, png: bytes) -> Iterator[str]:
    with TemporaryDirectory(prefix="p2pgan-") as folder:
        (path := Path(folder) / f"{step:08}.png").write_bytes(png)
        yield str(path)


TRACKERS: Final[Mapping[str, tuple[Callable[[Tracked, str], Tracker], str, str]]] = {
    "tensorboard": (TensorBoard, "tensorboardX", "export"),
    "wandb": (WeightsAndBiases, "wandb", "wandb"),
    "mlflow": (MLflow, "mlflow", "mlflow"),
}
"""Each tracker's adapter, client module and pip extra."""


class Target(NamedTuple):
    """A tracker that the user has asked for, parsed from `NAME[+samples][:PLACE]`."""

    name: str
    place: str
    has_samples: bool
    """Whether to send samples. They can resemble private images, so services get them only on
    request."""

    @classmethod
    def parsed(cls, text: str, at: str) -> Self:
        """Parses a tracker given as `NAME[+samples][:PLACE]`; `at` names the option for errors.

        Raises:
            ConfigError: if the text is invalid, or the tracker's package is not installed.
        """
        head, _, place = text.partition(":")
        name = head.removesuffix("+samples")
        if name not in TRACKERS:
            raise unknown_name(ConfigError, "a tracker", name, TRACKERS, at)
        if "://" in place:
            raise ConfigError(
                expected="a folder, project or experiment name after the tracker's name",
                got=f"a URL, `{printable(place.partition('://')[0])}://…`",
                at=at,
                hint="put the URL in the variable `MLFLOW_TRACKING_URI` or `WANDB_BASE_URL`",
            )
        _, module, extra = TRACKERS[name]
        if not getattr(find_spec(module), "origin", None):  # a `wandb` log folder has no origin
            raise ConfigError(
                message=f"the package {module} is not installed",
                at=at,
                hint=f"run `pip install 'p2pgan[{extra}]'`",
            )
        return cls(name, place, name != head or name == "tensorboard")

    def open(self, run: Tracked) -> Tracker:
        """Opens the run in the tracker, continuing it if it exists."""
        return TRACKERS[self.name][0](run, self.place)


def targets_of(track: object, at: str) -> list[Target]:
    """Parses the user's choice of experiment trackers, and removes duplicates.

    `track` is `None`, a string such as `wandb:project`, or a list of such strings. `at` names the
    option for errors.

    Raises:
        ConfigError: if a string is invalid, or a tracker's package is not installed.
    """
    texts = [] if track is None else track if isinstance(track, list | tuple) else [track]
    targets = [Target.parsed(str(text), at) for text in texts]
    return list({(target.name, target.place): target for target in targets}.values())


LOOK_S: Final = 1.0
"""Polling interval of the log."""

RETRY_S: Final = 60.0
"""Delay before a failed tracker is tried again."""

PATIENCE_S: Final = 60.0
"""Time a tracker gets to finish after the training."""

POINTS_AT_ONCE: Final = 1000


Say = Callable[[str], None]


class TrackedLog(NamedTuple):
    """The log whose metrics are sent to an experiment tracker."""

    log: Log
    folder: Path
    """The folder in which trackers keep their files."""
    node: str = ""
    """The daemon whose log is read; empty to read all logs."""


class TrackerFeed:
    """Sends the metrics of one log to one experiment tracker, such as MLflow, as the log grows.

    The run is created in the tracker only when there is a first value to send.
    """

    def __init__(self, source: TrackedLog, target: Target, say: Say) -> None:
        self._source, self._target, self._say = source, target, say
        self._series = TrackedSeries(source.log, has_samples=target.has_samples)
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
        if isinstance(log, RunDirectory) and self._history.clock.is_simulated:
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
        end: End = "finished" if verdict.standing == "finished" else "stopped"
        self.leave(end if is_over else "running")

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


def send(source: TrackedLog, targets: Sequence[Target], say: Say, *, follow: bool) -> None:
    """Sends a log to trackers. With `follow`, it keeps sending until the run has ended.

    Raises:
        P2PGanError: if the log cannot be read, or a tracker fails.
    """
    feeds = [TrackerFeed(source, target, say) for target in targets]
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


def keep_sending(source: TrackedLog, target: Target, say: Say, over: threading.Event) -> None:
    """Sends a growing log's metrics to the tracker `target` until the event `over` is set.

    Failures are reported through `say` instead of being raised. After a failure it retries
    periodically, and once more at the end.
    """
    has_failed = False
    while True:
        feed, is_last = TrackerFeed(source, target, say), over.is_set()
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
    runs: queue.Queue[tuple[TrackedLog, threading.Event] | None] = queue.Queue()

    def listen() -> None:
        over = threading.Event()
        while line := sys.stdin.readline().strip():
            over.set()
            (log, folder, node), over = json.loads(line), threading.Event()
            runs.put((TrackedLog(RunDirectory(Path(log)), Path(folder), node), over))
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
