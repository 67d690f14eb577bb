"""The curves of a comparison's runs, and their medians over seeds."""

import math
import statistics
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from p2pgan.comparison.read import FinalRecord
from p2pgan.record.rundir import Log
from p2pgan.record.schema import UNRECORDED, Record, Scores, Traffic, VectorSent
from p2pgan.record.scores import Classes, ScorePoint, recognition_statistics
from p2pgan.types import COORDINATOR
from p2pgan.views.summary import ConsensusPoint, RunState

Score = Literal["fid", "ms"]


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """The metrics of a run at one scoring."""

    round: int
    """In virtual time, where nodes are in different rounds, the scoring's number, or `_END`."""
    iterations: int
    """Iterations per node."""
    is_trained: bool = True
    """Whether training happened since the previous point. The last step (`final`) does not
    train."""
    bytes_per_node: float
    """The bytes sent so far per node, including a coordinator's."""
    time_s: float | None = None
    """The virtual time, in a run on that clock."""
    fid: float | None = None
    """The mean over nodes; `None` if this round was not scored or the value is not finite."""
    ms: float | None = None
    g: float | None = None
    """Consensus distance of the generators; `None`: not measured then."""
    d: float | None = None
    forgotten: float | None = None
    """Share of the classes that discriminators have forgotten, over all nodes, in percent."""


class RunCurve(msgspec.Struct, frozen=True, kw_only=True):
    """The metrics of one run over time."""

    points: tuple[Point, ...]
    """In the order of rounds."""
    at_end: dict[Score, dict[str, float]]
    """The final scores by node, without diverged nodes. They may come from quality records."""
    faults_s: frozenset[float] = frozenset()
    """The virtual times at which faults began or ended."""


class SeedRange(msgspec.Struct, frozen=True, kw_only=True):
    """The median and range of a value over seeds, at one x position."""

    x: float
    low: float
    middle: float
    """The median."""
    high: float


Value = Callable[[Point], float | None]

_END = sys.maxsize
"""The round of the last point in virtual time, at which runs of different lengths meet."""

MEGA = 10**6

Curves = Mapping[str, Sequence[RunCurve]]
"""The curves of each arm's completed runs, by `Arm.key`."""


class _Payload:
    """Counts the bytes of networks, images and feedback by their round and their virtual time."""

    def __init__(self) -> None:
        self._by_round, self._by_time = Counter[int](), Counter[float]()
        self._rounds: dict[float, int] = {}
        """The round of each of a coordinator's scores, by its time."""

    def add(self, record: Record) -> None:
        match body := record.body:
            case VectorSent():
                self._count(body.round, record.time_s, body.bytes)
            case Traffic():
                sizes = (body.sent[kind].payload_bytes for kind in UNRECORDED if kind in body.sent)
                self._count(body.round, record.time_s, sum(sizes))
            case Scores() if record.node == COORDINATOR:
                self._rounds[record.time_s] = body.round

    def _count(self, round_: int, time_s: float, size_bytes: int) -> None:
        self._by_round[round_] += size_bytes
        self._by_time[time_s] += size_bytes

    def in_rounds(self, last: int) -> int:
        return sum(size for round_, size in self._by_round.items() if round_ <= last)

    def until(self, time_s: float) -> int:
        if time_s in self._rounds:  # a coordinator begins its next round at the same instant
            return self.in_rounds(self._rounds[time_s])
        return sum(size for at_s, size in self._by_time.items() if at_s <= time_s)


def read_curve(log: Log, nodes: int, judged: FinalRecord = "scores") -> RunCurve:
    """Returns a run's curve, which is that of every other view and ends at the run's score.

    Args:
        log: the run's log.
        nodes: the number of nodes, by which traffic is divided.
        judged: where the final scores come from: `scores`, the periodic scoring, or `quality`, the
            more thorough measurement at the end, which may cover only some nodes.

    Raises:
        RecordError: if the log cannot be read.
    """
    state = RunState.read(log, payload := _Payload())
    points = [*(_in_virtual_time if state.clock.is_virtual else _in_rounds)(state, payload)]
    last = state.quality if judged == "quality" else state.history.counted()
    faults = (one for one in state.troubles.outages if one.fault != "attack")
    return RunCurve(
        points=tuple(replace(one, bytes_per_node=one.bytes_per_node / nodes) for one in points),
        at_end={
            "fid": {node: body.fid for node, body in last.items() if body.fid is not None},
            "ms": {node: body.ms for node, body in last.items() if body.ms is not None},
        },
        faults_s=frozenset(at for one in faults for at in (one.from_s, one.to_s) if at is not None),
    )


def _in_rounds(state: RunState, payload: _Payload) -> Iterator[Point]:
    """Yields a point for each scoring, and one for any last step, with the bytes of all nodes."""
    curves, looks = state.curves(), state.recognitions.looks
    trained = {one.iterations: one for one in state.history.curve.points().values()}
    made = -1
    for round_, distance in sorted({one.round: one for one in curves.consensus}.items()):
        before, made = made, distance.iterations or 0
        is_last = distance is curves.consensus[-1] and curves.scores
        yield Point(
            round=round_,
            iterations=made,
            is_trained=made > before,
            bytes_per_node=payload.in_rounds(round_),
            forgotten=_forgotten(looks.get(made, {})),
            **_figures(curves.scores[-1] if is_last else trained.get(made), distance),
        )


def _in_virtual_time(state: RunState, payload: _Payload) -> Iterator[Point]:
    """Yields a point for each moment of scoring, with the bytes of all nodes."""
    for point in scorings(state):
        moment = math.inf if point.round == _END else point.time_s or 0.0
        yield replace(point, bytes_per_node=payload.until(moment))


def scorings(state: RunState, *, is_over: bool = True) -> Iterator[Point]:
    """Yields the points of a run's score curve, numbered alike for all seeds, without bytes."""
    curves, is_virtual = state.curves(), state.clock.is_virtual
    distances = {one.time_s or 0.0: one for one in curves.consensus if is_virtual}
    for number, scores in enumerate(curves.scores, 1):
        is_end = is_virtual and is_over and scores is curves.scores[-1]
        time_s = max(distances, default=0.0) if is_end else scores.time_s or 0.0
        yield Point(
            round=_END if is_end else number if is_virtual else scores.iterations,
            iterations=scores.iterations,
            bytes_per_node=0.0,
            time_s=scores.time_s,
            **_figures(scores, distances.get(time_s)),
        )


def _figures(scores: ScorePoint | None, distance: ConsensusPoint | None) -> dict[str, Any]:
    means = {"fid": scores.fid.mean, "ms": scores.ms.mean} if scores else {}
    finite = {name: mean for name, mean in means.items() if math.isfinite(mean)}
    return finite | ({"g": distance.g, "d": distance.d} if distance else {})


def over_seeds(curves: Iterable[RunCurve], x: Value, y: Value) -> list[SeedRange]:
    """Combines the curves of several seeds into the median and range of `y` for each round.

    `x` and `y` extract the coordinates from a point. Points where either is `None` are skipped.
    """
    by_round: dict[int, list[tuple[float, float]]] = defaultdict(list)
    for curve in curves:
        for point in curve.points:
            place, value = x(point), y(point)
            if place is not None and value is not None:
                by_round[point.round].append((place, value))
    seen = [_seen(pairs) for _, pairs in sorted(by_round.items())]
    return [one for one in seen if one.x <= seen[-1].x]  # a long run may pass the median end


def iterations(point: Point) -> float | None:
    """Returns a point's x position in iterations, or `None` once training is over."""
    return float(point.iterations) if point.is_trained else None


def seconds(point: Point) -> float | None:
    """Returns a point's x position in virtual time, or `None` if its run has none."""
    return point.time_s


def megabytes(point: Point) -> float:
    """Returns a point's x position in megabytes sent per node."""
    return point.bytes_per_node / MEGA


def after_last_step(curves: Iterable[RunCurve], x: Value, y: Value) -> SeedRange | None:
    """Returns the median and range over runs of `y` after the final consensus step, or `None`.

    In that optional step after training, the nodes agree on one model. The x position is the last
    one that `x` gives for the curve.
    """
    pairs = []
    for curve in curves:
        if curve.points and not curve.points[-1].is_trained:
            place = next((at for p in reversed(curve.points) if (at := x(p)) is not None), None)
            value = y(curve.points[-1])
            if place is not None and value is not None:
                pairs.append((place, value))
    return _seen(pairs) if pairs else None


def _seen(pairs: Sequence[tuple[float, float]]) -> SeedRange:
    places, values = zip(*pairs, strict=True)
    x, middle = statistics.median(places), statistics.median(values)
    return SeedRange(x=x, low=min(values), middle=middle, high=max(values))


def _forgotten(look: Mapping[str, Classes]) -> float | None:
    recognition = recognition_statistics(look)
    share = math.nan if recognition is None else recognition["forgotten"]
    return 100 * share if math.isfinite(share) else None
