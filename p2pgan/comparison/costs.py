"""Measures what each method costs until it is nearly as good as a centralized GAN.

The cost is the bytes and iterations at the first scoring where the nodes' mean FID is at most a
given multiple of the centralized GAN's final FID. It is as exact as the scorings are frequent.
"""

import statistics
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from p2pgan.comparison.curves import Curves, Point, RunCurve
from p2pgan.comparison.read import Arm, GridResults, fits
from p2pgan.config.scorers import worded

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


def goal_of(arms: Iterable[Arm], curves: Curves) -> float | None:
    """Returns the final FID of the centralized baseline, as the median over seeds.

    Returns `None` if `arms` has no centralized run with a FID.
    """
    last = [
        fids[-1]
        for arm in arms
        if arm.name == CENTRALISED
        for curve in curves[arm.key]
        if (fids := [point.fid for point in curve.points if point.fid is not None])
    ]
    return statistics.median(last) if last else None


def costs_of(curves: Sequence[RunCurve], goal: float) -> list[Cost]:
    """Returns the bytes and iterations that the runs needed to reach each target FID.

    The targets are the multiples `FACTORS` of `goal`, the centralized baseline's final FID.
    """
    return [_cost(curves, factor, factor * goal) for factor in FACTORS]


def _cost(curves: Sequence[RunCurve], factor: float, fid: float) -> Cost:
    firsts = [first for curve in curves if (first := _first_below(curve, fid)) is not None]
    return Cost(
        factor=factor,
        fid=fid,
        runs=len(curves),
        bytes_per_node=tuple(point.bytes_per_node for point in firsts),
        iterations=tuple(point.iterations for point in firsts),
    )


def _first_below(curve: RunCurve, fid: float) -> Point | None:
    return next((p for p in curve.points if p.fid is not None and p.fid <= fid), None)


def costs_document(comparison: GridResults, curves: Curves) -> list[dict[str, Any]]:
    """Returns the bytes and iterations each method needs to reach the target FIDs, for JSON."""
    return [
        {
            "method": arm.name,
            "nodes": arm.nodes,
            "vary": dict(arm.vary),
            f"centralised_{comparison.column('fid')}": goal,
            "costs": worded(msgspec.to_builtins(costs), comparison.scorer),
        }
        for arm, goal, costs in rated_arms(comparison, curves)
    ]


def rated_arms(
    comparison: GridResults, curves: Curves
) -> Iterator[tuple[Arm, float, Sequence[Cost]]]:
    """Yields `(runs of one method, centralized FID, costs)` for each method with several nodes.

    The costs are the bytes and iterations needed to come close to that centralized FID.
    """
    arms = comparison.arms
    for arm in arms:
        goal = goal_of((other for other in arms if fits(other.vary, arm.vary)), curves)
        if goal is not None and arm.nodes > 1 and curves[arm.key]:
            yield arm, goal, costs_of(curves[arm.key], goal)
