"""Turns a growing log into metric series by iterations: scores, losses, consensus, samples."""

import math
import re
import struct
import sys
import time
from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from p2pgan.config.scorers import LOSS, worded
from p2pgan.record import schema
from p2pgan.record.history import RunHistory
from p2pgan.record.rundir import Log, RunDirectory, check_node_id, skimmed_gulps
from p2pgan.record.schema import Record
from p2pgan.record.scores import spread
from p2pgan.types import COORDINATOR
from p2pgan.views.course import Course
from p2pgan.views.exports.tables import check_library
from p2pgan.views.pictures import saved_sheet

OVER_NODES: Final = {"mean": "mean", "lowest": "min", "highest": "max"}
"""The aggregates over the nodes that count, each with its field of `Spread`."""


class MetricPoint(NamedTuple):
    """One logged value of one metric, in the form in which it is sent to an experiment tracker."""

    of: str
    """`nodes/ID`, or a key of `OVER_NODES`."""
    name: str
    step: int
    wall_s: float
    value: float | bytes | str
    """A number, a PNG file, or the verdict."""


class TrackedSeries:
    """Converts log records to metric values for experiment trackers, per node and aggregated."""

    def __init__(self, log: Log, *, has_samples: bool = True) -> None:
        self._folder = log.path if has_samples and isinstance(log, RunDirectory) else None
        """The folder from which samples are sent."""
        self.history, self._course = RunHistory(), Course()
        self._reached: dict[str, int] = {}
        """Iterations of each node."""
        self._waiting: defaultdict[tuple[int, str], array[float]] = defaultdict(lambda: array("d"))
        """Flat (node number, wall time, value) triples by step and name, awaiting aggregation."""
        self._numbers: dict[str, int] = {}
        self._summed: dict[str, int] = {}
        """The last aggregated step of each metric."""

    @property
    def living(self) -> list[str]:
        """Nodes that have started, and have neither stopped nor died."""
        gone, ends = self.history.gone, self.history.ends
        return [node for node in self._reached if not (ends.get(node) or node in gone)]

    def points(self, records: Iterable[Record]) -> Iterator[MetricPoint]:
        """Yields the losses, scores, sample images and consensus distances found in `records`.

        Losses and scores are also kept, so that `over_nodes` can aggregate them later.

        Raises:
            RecordError: if a node id is not a valid folder name.
        """
        for record in records:
            self.history.add(record)
            match body := record.body:
                case schema.RunStarted():
                    self._course.begin(body.config)
                case schema.NodeStarted():
                    self._reached.setdefault(record.node, 0)
                case schema.RoundFinished():
                    self._course.add(record.node, body, self.history.presence.now_s)
                    step = self._reached[record.node] = self._course.iterations_of(body)
                    losses = {"loss/discriminator": body.loss_d, "loss/generator": body.loss_g}
                    if body.metrics:
                        losses = {f"step/{_plain(k)}": v for k, v in body.metrics.items()}
                    yield from self._of_node(record, step, losses)
                case schema.Scores():
                    yield from self._of_node(record, body.iterations, _scores(body))
                case schema.Consensus():
                    yield from self._consensus(body, record.wall.timestamp())
                case schema.SamplesSaved() if self._folder and (
                    png := saved_sheet(self._folder, body)
                ):
                    wall_s = record.wall.timestamp()
                    yield MetricPoint(_of(record.node), "samples", body.iterations, wall_s, png)

    def over_nodes(self, *, is_last: bool) -> Iterator[MetricPoint]:
        """Yields the mean, minimum and maximum over nodes of each metric, once per iteration.

        An iteration is yielded only after the coordinator, or else every running node, has passed
        it. Each node contributes its latest value for that iteration, and one NaN makes all three
        results NaN.

        Args:
            is_last: whether the log is complete, so that all remaining iterations are yielded.
        """
        leaders = [COORDINATOR] if COORDINATOR in self._reached else self.living
        passed = min((self._reached[node] for node in leaders), default=0)
        for step, name in sorted(key for key in self._waiting if is_last or key[0] < passed):
            numbers, self._summed[name] = self._waiting.pop((step, name)), step
            over = spread([*dict(zip(numbers[::3], numbers[2::3], strict=True)).values()])
            for of, field in OVER_NODES.items():
                yield MetricPoint(of, name, step, max(numbers[1::3]), getattr(over, field))

    def _of_node(
        self, record: Record, step: int, found: Mapping[str, float | None]
    ) -> Iterator[MetricPoint]:
        of, wall_s = _of(record.node), record.wall.timestamp()
        number = self._numbers.setdefault(record.node, len(self._numbers))
        for name, value in found.items():
            if value is not None:
                if step > self._summed.get(name, -1) and record.node not in self.history.hostile:
                    self._waiting[step, name].extend((number, wall_s, value))
                if not math.isnan(value):
                    yield MetricPoint(of, name, step, wall_s, value)

    def _consensus(self, body: schema.Consensus, wall_s: float) -> Iterator[MetricPoint]:
        step = body.iterations or max(self._reached.values(), default=0)
        for name, value in (("generator", body.g), ("discriminator", body.d)):
            if value is not None:
                yield MetricPoint("mean", f"consensus/{name}", step, wall_s, value)
        for node, distance in (body.distances or {}).items():
            yield MetricPoint(_of(node), "consensus/generator", step, wall_s, distance)


def _of(node: str) -> str:
    check_node_id(node, at="node of a record")
    return f"nodes/{node}"


def _plain(name: str) -> str:
    return re.sub(r"[^A-Za-z0-9_]", "_", name)


def _scores(body: schema.Scores) -> dict[str, float | None]:
    """Returns a record's scores by metric name, such as `score/fid`; NaN if training diverged."""
    values = {name: getattr(body, name) for name in ("fid", "ms", "fid_all", "epsilon")}
    values |= {f"own_{_plain(k)}": v for k, v in (body.metrics or {}).items()}
    if body.fid is None:
        values |= {"fid": math.nan, "ms": None if isinstance(body, schema.Evaluated) else math.nan}
    if body.fid_all is None and body.nodes_all:
        values["fid_all"] = math.nan
    scorer = LOSS if isinstance(body, schema.Evaluated) else ""
    group = "score" if body.after is None else f"score_after_{body.after}"
    return {f"{group}/{name}": value for name, value in worded(values, scorer).items()}


# --------------------------------------------------------------------------------------------------
# Writes scores, losses, consensus and samples as TensorBoard event files.
#
# TensorBoard treats each folder as a run, and draws the same metric of all runs in one chart. So
# each node is a run, `nodes/ID`, and three more runs aggregate all nodes: `mean`, `lowest` and
# `highest`. Steps are iterations.

_CHANNELS: Final = {0: 1, 2: 3, 3: 3, 4: 2, 6: 4}
"""Channel count by PNG color type."""


def write_events(log: Log, folder: Path) -> int:
    """Exports a log to a new folder for `tensorboard --logdir`, and returns the number of values.

    Each node becomes one TensorBoard run, and metrics of all nodes together go into the runs
    `mean`, `lowest` and `highest`. Sample images are included only if `log` is a run directory.

    Raises:
        RecordError: if the log cannot be read.
        ConfigError: if tensorboardX is not installed.
    """
    check_library("tensorboardX", "tensorboardX, which writes event files")
    folder.mkdir()
    series, files = TrackedSeries(log), EventFiles(folder)
    written = sum(files.write(series.points(records)) for records in skimmed_gulps(log))
    return written + files.write(series.over_nodes(is_last=True))


class EventFiles:
    """Writes one TensorBoard event file per node, and one per aggregate such as `mean`.

    Files are closed after each write, since there may be thousands.
    """

    PATTERN: Final = "events.out.tfevents.*.p2pgan"

    def __init__(self, folder: Path) -> None:
        _import_tensorboardx()
        self._folder = folder
        self._name = self.PATTERN.replace("*", f"{time.time():.6f}")

    def write(self, points: Iterable[MetricPoint]) -> int:
        """Appends points and returns their count."""
        from tensorboardX.proto.event_pb2 import Event

        events = defaultdict(list)
        for point in points:
            summary = {"value": [{"tag": point.name, **_content(point.value)}]}
            events[point.of].append(Event(step=point.step, wall_time=point.wall_s, summary=summary))
        for run, new in events.items():
            (self._folder / run).mkdir(parents=True, exist_ok=True)
            with (self._folder / run / self._name).open("ab") as file:
                head = Event(wall_time=new[0].wall_time, file_version="brain.Event:2")
                file.writelines(_framed(new if file.tell() else [head, *new]))
        return sum(map(len, events.values()))


def _import_tensorboardx() -> None:
    """Keeps tensorboardX from importing PyTorch, which takes seconds, for a type annotation."""
    if "torch" not in sys.modules:
        sys.modules["torch"] = None  # type: ignore[assignment]
        try:
            import tensorboardX  # noqa: F401
        finally:
            del sys.modules["torch"]


def _content(value: float | bytes | str) -> dict[str, Any]:
    if isinstance(value, str):
        text = {"dtype": "DT_STRING", "string_val": [value.encode()]}
        return {"tensor": text, "metadata": {"plugin_data": {"plugin_name": "text"}}}
    if not isinstance(value, bytes):
        return {"simple_value": value}
    width, height, _, color = struct.unpack_from(">IIBB", value, 16)
    size = {"width": width, "height": height, "colorspace": _CHANNELS.get(color, 3)}
    return {"image": {**size, "encoded_image_string": value}}


def _framed(events: Iterable[Any]) -> Iterator[bytes]:
    """Yields events in TFRecord framing: length and content, each with a checksum."""
    from tensorboardX.record_writer import masked_crc32c

    for event in events:
        data = event.SerializeToString()
        for part in (struct.pack("<Q", len(data)), data):
            yield part + struct.pack("<I", masked_crc32c(part))
