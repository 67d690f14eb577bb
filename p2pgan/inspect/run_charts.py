"""The charts of a run as data. The report draws them as SVG, and pictures with matplotlib."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from p2pgan.config.scorers import metrics_of, networks_of
from p2pgan.inspect.drawing.charts import Line, Point
from p2pgan.inspect.summary import ConsensusPoint, Curves
from p2pgan.record.scores import ScorePoint


class CurveChart(NamedTuple):
    """The data of one line chart, independent of how it is drawn."""

    title: str
    hint: str
    """A caption that says how to read the chart."""
    lines: list[Line]
    log: bool = False


def curve_charts(curves: Curves, *, by_time: bool) -> list[CurveChart]:
    """Returns the data of one chart per score, and of one for the distance between nodes' weights.

    The x values are iterations, or simulated seconds if `by_time`.
    """

    def x(point: ScorePoint | ConsensusPoint) -> float | None:
        return point.time_s if by_time else point.iterations

    charts = []
    for key, metric in metrics_of(curves.scorer).items():
        spreads, log = [(x(point), getattr(point, key)) for point in curves.scores], key == "fid"
        rows = [(at, of.mean, of.min, of.max) for at, of in spreads if of.min > 0 or not log]
        title = curves.metric if key == "fid" and curves.metric else metric.title
        charts.append(CurveChart(title, metric.better, [line_of("mean", rows)], log))
    distances = [
        line_of(name, [(x(point), getattr(point, net)) for point in curves.consensus], series)
        for series, (net, name) in enumerate(networks_of(curves.scorer).items(), 1)
    ]
    return [
        *charts,
        CurveChart("Consensus distance", "0 means that all nodes are equal", distances),
    ]


def line_of(name: str, rows: Iterable[tuple[float | None, ...]], series: int = 1) -> Line:
    """Builds a chart line from `(x, y)` or `(x, y, low, high)` rows, skipping non-finite ones.

    The number `series` selects the line's color.
    """
    finite = (row for row in rows if all(one is not None and math.isfinite(one) for one in row))
    points = [Point(**dict(zip(("x", "y", "low", "high"), row, strict=False))) for row in finite]  # type: ignore[arg-type]
    return Line(name=name, points=points, series=series)
