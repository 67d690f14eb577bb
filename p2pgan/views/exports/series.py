"""Turns a growing log into metric series by iterations: scores, losses, consensus, samples."""

import math
import re
from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from p2pgan.config.scorers import LOSS, worded
from p2pgan.record import schema
from p2pgan.record.history import RunHistory
from p2pgan.record.rundir import Log, RunDirectory, check_node_id
from p2pgan.record.schema import Record
from p2pgan.record.scores import spread
from p2pgan.types import COORDINATOR
from p2pgan.views.liveness import Liveness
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


class Series:
    """Converts log records to metric values for experiment trackers, per node and aggregated."""

    def __init__(self, log: Log, *, has_samples: bool = True) -> None:
        self._folder = log.path if has_samples and isinstance(log, RunDirectory) else None
        """The folder from which samples are sent."""
        self._standing, self.history = Liveness(), RunHistory()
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
        status = self._standing.status
        return [node for node in self._reached if status(node) not in ("stopped", "dead")]

    def points(self, records: Iterable[Record]) -> Iterator[MetricPoint]:
        """Yields the losses, scores, sample images and consensus distances found in `records`.

        Losses and scores are also kept, so that `over_nodes` can aggregate them later.

        Raises:
            RecordError: if a node id is not a valid folder name.
        """
        for record in records:
            self._standing.add(record)
            self.history.add(record)
            match body := record.body:
                case schema.NodeStarted():
                    self._reached.setdefault(record.node, 0)
                case schema.RoundFinished():
                    self._reached[record.node] = body.iterations
                    losses = {"loss/discriminator": body.loss_d, "loss/generator": body.loss_g}
                    if body.metrics:
                        losses = {f"step/{_plain(k)}": v for k, v in body.metrics.items()}
                    yield from self._of_node(record, body.iterations, losses)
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
