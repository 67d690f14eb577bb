"""Reads the scores, consensus distances and traffic of each round from a comparison's logs."""

import math
import statistics
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal

import msgspec

from p2pgan.comparison.read import FinalRecord, GridResults, Group, fits
from p2pgan.config.scorers import worded
from p2pgan.record.rundir import Log, records_of
from p2pgan.record.schema import (
    UNRECORDED,
    Consensus,
    FaultInjected,
    Quality,
    Recognition,
    Scores,
    Traffic,
    VectorSent,
)
from p2pgan.record.scores import Classes, Recognitions, mean_fid, recognition_statistics
from p2pgan.types import COORDINATOR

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


class Curve(msgspec.Struct, frozen=True, kw_only=True):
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

Curves = Mapping[str, Sequence[Curve]]
"""The curves of each group's completed runs, by `Group.key`."""


def read_curve(log: Log, nodes: int, judged: FinalRecord = "scores") -> Curve:
    """Reads one run's scores and traffic over time from its log.

    Args:
        log: the run's log.
        nodes: the number of nodes, by which traffic is divided.
        judged: where the final scores come from: `scores`, the periodic scoring, or `quality`, the
            more thorough measurement at the end, which may cover only some nodes.
    Raises:
        RecordError: if the log cannot be read.
    """
    scores: dict[int, dict[str, Scores]] = defaultdict(dict)
    distances: dict[int, Consensus] = {}
    trained: dict[int, int] = {}
    bytes_sent: dict[int, int] = defaultdict(int)
    quality: dict[str, Quality] = {}
    recognitions, hostile = Recognitions(), set[str]()
    for record in records_of(log):
        match record.body:
            case FaultInjected(fault="attack"):
                hostile.add(record.node)
            case Scores() as body if record.node not in hostile:
                scores[body.round][record.node] = body
            case Consensus() as body:
                distances[body.round] = body
                trained[body.round] = body.iterations or 0
            case VectorSent() | Traffic() as body:
                bytes_sent[body.round] += _bytes_sent(body)
            case Quality() as body:
                quality[record.node] = body
            case Recognition():
                recognitions.add(record)
            case _:
                pass
    last: dict[str, Scores | Quality] = {}
    for round_ in sorted(scores):
        last |= scores[round_]
    if judged == "quality":
        last = {**quality}
    points: list[Point] = []
    looks = recognitions.looks
    for round_, distance in sorted(distances.items()):
        scored = scores[round_].values()
        sent = sum(count for number, count in bytes_sent.items() if number <= round_)
        points.append(
            Point(
                round=round_,
                iterations=trained[round_],
                is_trained=not points or trained[round_] > points[-1].iterations,
                bytes_per_node=sent / nodes,
                fid=_mean([body.fid for body in scored]),
                ms=_mean([body.ms for body in scored]),
                g=distance.g,
                d=distance.d,
                forgotten=_forgotten(looks.get(trained[round_], {})),
            )
        )
    return _curve(points, last)


def read_virtual_curve(log: Log, nodes: int) -> Curve:
    """Does what `read_curve` does for a run in virtual time, where each node has its own pace.

    A point holds the scores since the one before, and the mean of those nodes' iterations.
    """
    points: list[Point] = []
    fresh: dict[str, Scores] = {}
    last: dict[str, Scores] = {}
    sent, hostile, faults_s = 0, set[str](), set[float]()
    for record in records_of(log):
        body = record.body
        sent += _bytes_sent(body)
        match body:
            case FaultInjected(fault="attack"):
                hostile.add(record.node)
            case FaultInjected():
                faults_s.add(record.time_s)
            case Scores() if record.node not in hostile:
                fresh[record.node] = last[record.node] = body
        if fresh and (isinstance(body, Consensus) or COORDINATOR in fresh):
            done = round(statistics.mean(one.iterations for one in fresh.values()))
            point = Point(
                round=len(points) + 1,
                iterations=done,
                bytes_per_node=sent / nodes,
                time_s=record.time_s,
                fid=_mean([one.fid for one in fresh.values()]),
                ms=_mean([one.ms for one in fresh.values()]),
                g=body.g if isinstance(body, Consensus) else None,
                d=body.d if isinstance(body, Consensus) else None,
            )
            points.append(point)
            fresh = {}
    if points:  # counts of messages are logged after the scores of their round
        points[-1] = msgspec.structs.replace(points[-1], round=_END, bytes_per_node=sent / nodes)
    return _curve(points, last, faults_s)


def _bytes_sent(body: object) -> int:
    """Returns the bytes of networks, images and feedback that a record reports as sent."""
    if isinstance(body, Traffic):
        return sum(body.sent[kind].payload_bytes for kind in UNRECORDED if kind in body.sent)
    return body.bytes if isinstance(body, VectorSent) else 0


def _curve(
    points: Sequence[Point], last: Mapping[str, Scores | Quality], faults_s: Iterable[float] = ()
) -> Curve:
    return Curve(
        points=tuple(points),
        at_end={
            "fid": {node: body.fid for node, body in last.items() if body.fid is not None},
            "ms": {node: body.ms for node, body in last.items() if body.ms is not None},
        },
        faults_s=frozenset(faults_s),
    )


def over_seeds(curves: Iterable[Curve], x: Value, y: Value) -> list[SeedRange]:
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


def after_last_step(curves: Iterable[Curve], x: Value, y: Value) -> SeedRange | None:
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


def _mean(values: Sequence[float | None]) -> float | None:
    mean = mean_fid(values)
    return None if mean is None or math.isnan(mean) else mean


# --------------------------------------------------------------------------------------------------
# Measures what each method costs until it is nearly as good as a centralized GAN.
#
# The cost is the bytes and iterations at the first scoring where the nodes' mean FID is at most a
# given multiple of the centralized GAN's final FID. It is as exact as the scorings are frequent.

FACTORS = (2.0, 1.3)
"""The target FIDs, as multiples of the centralized GAN's final FID."""

CENTRALISED = "centralised"


class Cost(msgspec.Struct, frozen=True, kw_only=True):
    """The bytes and iterations that a method's runs needed to reach a target FID."""

    factor: float
    """The target as a multiple of the centralized GAN's FID."""
    fid: float
    """The FID to reach."""
    runs: int
    """The number of runs, including those that never reached the target."""
    bytes_per_node: tuple[float, ...]
    """The bytes sent per node, for each run that reached the target."""
    iterations: tuple[int, ...]
    """The iterations per node, for each run that reached the target."""


def goal_of(groups: Iterable[Group], curves: Curves) -> float | None:
    """Returns the final FID of the centralized baseline, as the median over seeds.

    Returns `None` if `groups` has no centralized run with a FID.
    """
    last = [
        fids[-1]
        for group in groups
        if group.name == CENTRALISED
        for curve in curves[group.key]
        if (fids := [point.fid for point in curve.points if point.fid is not None])
    ]
    return statistics.median(last) if last else None


def costs_of(curves: Sequence[Curve], goal: float) -> list[Cost]:
    """Returns the bytes and iterations that the runs needed to reach each target FID.

    The targets are the multiples `FACTORS` of `goal`, the centralized baseline's final FID.
    """
    return [_cost(curves, factor, factor * goal) for factor in FACTORS]


def _cost(curves: Sequence[Curve], factor: float, fid: float) -> Cost:
    firsts = [first for curve in curves if (first := _first_below(curve, fid)) is not None]
    return Cost(
        factor=factor,
        fid=fid,
        runs=len(curves),
        bytes_per_node=tuple(point.bytes_per_node for point in firsts),
        iterations=tuple(point.iterations for point in firsts),
    )


def _first_below(curve: Curve, fid: float) -> Point | None:
    return next((p for p in curve.points if p.fid is not None and p.fid <= fid), None)


def costs_document(comparison: GridResults, curves: Curves) -> list[dict[str, Any]]:
    """Returns the bytes and iterations each method needs to reach the target FIDs, for JSON."""
    return [
        {
            "method": group.name,
            "nodes": group.nodes,
            "vary": dict(group.vary),
            f"centralised_{comparison.column('fid')}": goal,
            "costs": worded(msgspec.to_builtins(costs), comparison.scorer),
        }
        for group, goal, costs in rated_groups(comparison, curves)
    ]


def rated_groups(
    comparison: GridResults, curves: Curves
) -> Iterator[tuple[Group, float, Sequence[Cost]]]:
    """Yields `(runs of one method, centralized FID, costs)` for each method with several nodes.

    The costs are the bytes and iterations needed to come close to that centralized FID.
    """
    groups = comparison.groups
    for group in groups:
        goal = goal_of((other for other in groups if fits(other.vary, group.vary)), curves)
        if goal is not None and group.nodes > 1 and curves[group.key]:
            yield group, goal, costs_of(curves[group.key], goal)
