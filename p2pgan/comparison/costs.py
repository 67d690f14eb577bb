"""Measures what each method costs until it is nearly as good as a centralized GAN.

The cost is the bytes and iterations at the first scoring where the nodes' mean FID is at most a
given multiple of the centralized GAN's final FID. Its resolution is the interval between scorings.
"""

import math
import statistics
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import msgspec

from p2pgan.comparison.curves import Curve, Curves, Point
from p2pgan.comparison.read import GridResults, Group, fits
from p2pgan.comparison.tables import markdown_table, varied_texts
from p2pgan.config.scorers import worded
from p2pgan.text.escaping import markdown_text
from p2pgan.text.wording import bytes_text, number_text

FACTORS = (2.0, 1.3)
"""The target FIDs, as multiples of the centralized GAN's final FID."""

CENTRALISED = "centralised"

NEVER = "not reached"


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


def costs_text(comparison: GridResults, curves: Curves) -> str:
    """Returns a Markdown table of the bytes and iterations each method needs to reach a target FID.

    The targets are relative to the centralized baseline, so the text is empty without such a run.
    """
    rated = list(_rated(comparison, curves))
    if not rated:
        return ""
    keys = comparison.manifest.vary
    header = ["", "nodes", *(f"`{key}`" for key in keys)]
    for factor in FACTORS:
        header += [f"bytes per node until {factor:g} times", "iterations"]
    rows = [
        [
            markdown_text(group.name),
            str(group.nodes),
            *varied_texts(group.vary, keys),
            *_cells(costs),
        ]
        for group, _, costs in rated
    ]
    goals = " or ".join(dict.fromkeys(number_text(goal) for _, goal, _ in rated))
    explanation = (
        f"The cost until the nodes' mean FID first reaches the given multiple of {goals}, the"
        " last FID of the centralized GAN. These are the scores during training, which may use"
        " fewer samples than the ranking."
    )
    title = "## Bytes until as good as a centralized GAN"
    return "\n\n".join((title, explanation, markdown_table(header, rows)))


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
        for group, goal, costs in _rated(comparison, curves)
    ]


def _rated(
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


def _cells(costs: Iterable[Cost]) -> Iterator[str]:
    for cost in costs:
        yield _over_runs(cost.bytes_per_node, cost.runs, bytes_text)
        yield _over_runs(cost.iterations, cost.runs, lambda value: f"{value:,.0f}")


def _over_runs(values: Sequence[float], runs: int, put: Callable[[float], str]) -> str:
    """Formats the median and range over runs. A run that missed the target counts as infinite."""
    never = runs - len(values)
    median = statistics.median_high([*values, *[math.inf] * never])
    reached = f"{len(values)} of {runs} seeds"
    if math.isinf(median):
        return f"{NEVER} ({reached} did)" if values else NEVER
    low, high = put(min(values)), put(max(values))
    spread = "" if low == high else f" ({low} to {high})"
    return f"{put(median)}{spread}{f', {reached}' if never else ''}"
