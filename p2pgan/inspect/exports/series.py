"""Turns a growing log into metric series by iterations: scores, losses, consensus, samples."""

import math
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from statistics import fmean
from typing import Final, NamedTuple

from p2pgan.inspect.liveness import Liveness
from p2pgan.record.rundir import Log, RunDirectory, check_node_id
from p2pgan.record.schema import (
    Consensus,
    Evaluated,
    NodeStarted,
    Record,
    RoundFinished,
    SamplesSaved,
    Scores,
)
from p2pgan.types import COORDINATOR

OVER_NODES: Final[Mapping[str, Callable[[Iterable[float]], float]]] = {
    "mean": fmean,
    "lowest": min,
    "highest": max,
}
"""The aggregates over all nodes."""

_PNG: Final = b"\x89PNG\r\n\x1a\n"


class MetricPoint(NamedTuple):
    """One value of one curve."""

    of: str
    """`nodes/ID`, or a key of `OVER_NODES`."""
    name: str
    step: int
    wall_s: float
    value: float | bytes
    """A number, or a PNG file."""


class Series:
    """Converts records to points."""

    def __init__(self, log: Log, *, has_samples: bool = True) -> None:
        self._log, self._has_samples = log, has_samples
        self._standing = Liveness()
        self._reached: dict[str, int] = {}
        """Iterations of each node."""
        self._waiting: defaultdict[tuple[int, str], array[float]] = defaultdict(lambda: array("d"))
        """Flat (node number, wall time, value) triples by step and name, awaiting aggregation."""
        self._numbers: dict[str, int] = {}
        self._summed: dict[str, int] = {}
        """The last step of each name that was summed up."""

    @property
    def living(self) -> list[str]:
        """Nodes that have started, and have neither stopped nor died."""
        status = self._standing.status
        return [node for node in self._reached if status(node) not in ("stopped", "dead")]

    def points(self, records: Iterable[Record]) -> Iterator[MetricPoint]:
        """The per-node points and consensus distances in these records.

        Raises:
            RecordError: for an id that cannot name a folder.
        """
        for record in records:
            self._standing.add(record)
            match body := record.body:
                case NodeStarted():
                    self._reached.setdefault(record.node, 0)
                case RoundFinished():
                    self._reached[record.node] = body.iterations
                    found = {"loss/discriminator": body.loss_d, "loss/generator": body.loss_g}
                    yield from self._of_node(record, body.iterations, found)
                case Evaluated():
                    group = "score" if body.after is None else f"score_after_{body.after}"
                    loss = math.nan if body.fid is None else body.fid
                    found = {f"{group}/loss": loss, f"{group}/accuracy": body.ms}
                    yield from self._of_node(record, body.iterations, found)
                case Scores():
                    group = "score" if body.after is None else f"score_after_{body.after}"
                    names = ("fid", "ms", "fid_all", "epsilon")
                    found = {f"{group}/{name}": getattr(body, name) for name in names}
                    if body.fid is None:  # diverged: the mean of the rest would flatter the run
                        found |= dict.fromkeys((f"{group}/fid", f"{group}/ms"), math.nan)
                    if body.fid_all is None and body.nodes_all:
                        found[f"{group}/fid_all"] = math.nan
                    yield from self._of_node(record, body.iterations, found)
                case Consensus():
                    yield from self._consensus(body, record.wall.timestamp())
                case SamplesSaved() if self._has_samples and (png := self._picture(body)):
                    wall_s = record.wall.timestamp()
                    yield MetricPoint(_of(record.node), "samples", body.iterations, wall_s, png)

    def over_nodes(self, *, is_last: bool) -> Iterator[MetricPoint]:
        """`OVER_NODES` at the steps that all living nodes, or their coordinator, have passed.

        A node counts once, with its latest value; one NaN makes all three NaN.

        Args:
            is_last: whether no more records will come, so that no step waits.
        """
        leaders = [COORDINATOR] if COORDINATOR in self._reached else self.living
        passed = min((self._reached[node] for node in leaders), default=0)
        for step, name in sorted(key for key in self._waiting if is_last or key[0] < passed):
            numbers, self._summed[name] = self._waiting.pop((step, name)), step
            values = dict(zip(numbers[::3], numbers[2::3], strict=True)).values()
            wall_s, has_nan = max(numbers[1::3]), any(map(math.isnan, values))
            for of, over in OVER_NODES.items():
                yield MetricPoint(of, name, step, wall_s, math.nan if has_nan else over(values))

    def _of_node(
        self, record: Record, step: int, found: Mapping[str, float | None]
    ) -> Iterator[MetricPoint]:
        of, wall_s = _of(record.node), record.wall.timestamp()
        number = self._numbers.setdefault(record.node, len(self._numbers))
        for name, value in found.items():
            if value is not None:
                if step > self._summed.get(name, -1):
                    self._waiting[step, name].extend((number, wall_s, value))
                if not math.isnan(value):
                    yield MetricPoint(of, name, step, wall_s, value)

    def _consensus(self, body: Consensus, wall_s: float) -> Iterator[MetricPoint]:
        step = body.iterations or max(self._reached.values(), default=0)
        for name, value in (("generator", body.g), ("discriminator", body.d)):
            if value is not None:
                yield MetricPoint("mean", f"consensus/{name}", step, wall_s, value)
        for node, distance in (body.distances or {}).items():
            yield MetricPoint(_of(node), "consensus/generator", step, wall_s, distance)

    def _picture(self, saved: SamplesSaved) -> bytes:
        """The saved PNG file; empty if it is missing or outside the run."""
        from p2pgan.inspect.pictures import file_inside, smoothed_sheet

        if not isinstance(self._log, RunDirectory):
            return b""
        file = file_inside(self._log.path, self._log.path / saved.path)
        data = file.read_bytes() if file else b""
        is_png = data.startswith(_PNG) and len(data) > 25
        return smoothed_sheet(data, saved.count, saved.columns) if is_png else b""


def _of(node: str) -> str:
    check_node_id(node, at="node of a record")
    return f"nodes/{node}"
