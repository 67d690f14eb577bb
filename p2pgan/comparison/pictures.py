"""Describes the figures of a comparison: training curves, final scores and costs.

A figure has one panel per number of nodes, and an algorithm always has the same color and marker. A
line is the median over seeds of the mean over nodes, and its band spans all seeds. A diamond marks
the value after the last step. A one-node run, which has all the data, appears in every panel.
"""

import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from p2pgan.comparison.cells import is_telling
from p2pgan.comparison.costs import goal_of
from p2pgan.comparison.curves import (
    Curves,
    Point,
    Score,
    SeedRange,
    Value,
    after_last_step,
    iterations,
    megabytes,
    over_seeds,
    seconds,
)
from p2pgan.comparison.panels import DIVERGED, FEW, FigureInputs, Panel, Plot, published, series_of
from p2pgan.comparison.read import Arm, FinalRecord, GridResults
from p2pgan.paper import INK, short, styled
from p2pgan.views.drawing.charts import (
    Backdrop,
    Bars,
    Box,
    Chart,
    LastStepMark,
    Level,
    Line,
    Moments,
    Remark,
    Series,
    Zeros,
)

STYLES = ("-", "--", ":", "-.")
"""Line styles for the values of a varied key that share a panel."""

SIDE_STEP = 0.08
"""The horizontal offset between the bars of two algorithms at the same value."""

_FID: Score = "fid"
_MS: Score = "ms"

_SENT = "MB sent per node"
_SILENT = {"sends nothing": "--"}
_GOAL = "twice centralized"
_ANY = "any overlay"


@styled()
def draw(comparison: GridResults, curves: Curves, folder: Path) -> list[Path]:
    """Draws the comparison's plots of scores, traffic and consensus, and returns their PNG files.

    Plots without data are skipped. Figures of generated samples are drawn elsewhere.

    Raises:
        RecordError: if a file cannot be written.
    """
    drawn = FigureInputs(comparison, curves, folder)
    return [published(drawn, plot) for plot in plots(drawn) if plot is not None]


def plots(drawn: FigureInputs) -> Iterator[Plot | None]:
    """Yields each figure of a comparison, or `None` for one that would show nothing."""
    comparison = drawn.comparison
    if not any(drawn.curves.values()):
        return
    for combination in comparison.combinations():
        for plot in (_scores, _nodes, _scaling, _traffic, _frontier, _consensus, _forgotten):
            yield plot(drawn, combination)
        if comparison.manifest.clock == "virtual":
            yield _time(drawn, combination)
    for key in ("partition", "overlay"):
        for rest in comparison.combinations(key) if len(comparison.values(key)) > 1 else ():
            yield from _splits(drawn, key, rest)
            if key == "overlay":
                yield _frontier(drawn, rest, comparison.values(key))
    for key in comparison.manifest.vary:
        if len(comparison.values(key)) > 1:
            yield from (_varied(drawn, key, rest) for rest in comparison.combinations(key))


def _shown(drawn: FigureInputs) -> tuple[Score, ...]:
    """Returns the scores that get a panel each, from the top. MS needs a scorer with classes."""
    return (_MS, _FID) if is_telling(drawn.comparison, _MS) else (_FID,)


def _chart(x: str, lines: Iterable[Line], score: Score = _FID) -> Chart:
    return Chart(x, score.upper(), [*lines], log=score == _FID, from_zero=score == _MS)


def _scores(
    drawn: FigureInputs,
    combination: Mapping[str, Any],
    name: str = "scores",
    key: str = "",
    values: Sequence[Any] = (None,),
) -> Plot:
    """Plots FID and MS (an Inception-style score) against training iterations.

    With a `key`, it shows the runs of all its `values`, each in its own line style.
    """

    def panel(nodes: int, score: Score) -> Panel:
        arms: dict[str, Arm] = {}
        lines: list[Series] = []
        for value, style in zip(values, STYLES, strict=False):
            for arm in drawn.arms(nodes, {**combination, key: value}):
                if arm.key not in arms:  # once, if it ignores the setting
                    arms[arm.key] = arm
                    lines += _curve(drawn, arm, attrgetter(score), style)
        return Panel(_chart("iterations", lines, score), [*arms.values()])

    title = "MS (higher is better) and " if _MS in _shown(drawn) else ""
    title += f"FID (lower is better){key and f' by {key}'}{_on_samples(drawn)}{_band(drawn)}"
    columns = {nodes: [panel(nodes, score) for score in _shown(drawn)] for nodes in drawn.sizes}
    styles = dict(zip(map(str, values), STYLES, strict=False)) if key else {}
    return Plot(name, title, combination, columns, styles)


def _time(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot:
    """Plots FID against virtual time, and marks the faults that all runs have at one time."""

    def panel(arms: Sequence[Arm]) -> Panel:
        lines = [_of(drawn, Series, one, over_seeds(drawn.of(one), seconds, _fid)) for one in arms]
        faults = [one.faults_s for arm in arms if arm.nodes > 1 for one in drawn.of(arm)]
        times = [(at, 0, 0, 0) for at in sorted(frozenset.intersection(*faults) if faults else ())]
        lines.append(Moments("a fault begins or ends", [*times], color=INK))
        return Panel(_chart("virtual seconds", lines), arms)

    columns = {nodes: [panel(drawn.arms(nodes, combination))] for nodes in drawn.sizes}
    title = f"FID against virtual time{_on_samples(drawn)}{_band(drawn)}"
    return Plot("time", title, combination, columns)


def _nodes(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot:
    """Plots a box per method of the nodes' final FID and MS (an Inception-style score)."""

    def panel(arms: Sequence[Arm], score: Score) -> Panel:
        lines: list[Series] = []
        for x, arm in enumerate(arms):
            values = (value for curve in drawn.of(arm) for value in curve.at_end[score].values())
            box = Box(arm.name, [(x, y, y, y) for y in values], color=drawn.colors[arm.name])
            lines += [box, *_if_diverged(drawn, arm, x)]
        names = [short(arm.name, 32) if score == _FID else "" for arm in arms]
        return Panel(_chart("", lines, score), names=names, rotation=35)

    columns = {
        nodes: [panel(drawn.arms(nodes, combination), score) for score in _shown(drawn)]
        for nodes in drawn.sizes
    }
    legend = "a dot: a node; box: quartiles; all seeds"
    title = f"Nodes at the end{_on_samples(drawn, drawn.comparison.judged_by_node)}; {legend}"
    names_inches = 0.03 * min(32, max(map(len, drawn.colors)))
    return Plot("nodes", title, combination, columns, has_key=False, more_inches=names_inches)


def _scaling(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot | None:
    """Plots final FID against the number of nodes; `None` with fewer than three node counts.

    A single-node baseline is a horizontal line.
    """
    arms = [arm for arm in drawn.comparison.of(combination) if drawn.of(arm)]
    if len({arm.nodes for arm in arms} - {1}) < 3:
        return None
    lines = []
    for name in drawn.colors:
        own = [arm for arm in arms if arm.name == name]
        if points := [point for arm in own for point in _ends(drawn, arm, arm.nodes)]:
            lines.append(_of(drawn, Level if points[0].x == 1 else Bars, own[0], points))
    panel = Panel(_chart("nodes", lines), arms, places=drawn.sizes, ticks=drawn.sizes)
    title = f"FID at the end by number of nodes{_on_samples(drawn, drawn.comparison.judged)}"
    title += _band(drawn, "bars")
    more_inches = 0.3 if len(drawn.colors) <= FEW else 1.0
    return Plot("scaling", title, combination, {0: [panel]}, more_inches=more_inches)


def _traffic(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot | None:
    """Plots FID against the bytes sent per node, including the final consensus step.

    A method that sends nothing is a horizontal line. A dotted line marks twice the FID of the
    centralized baseline.
    """

    def panel(arms: Sequence[Arm]) -> Panel:
        lines: list[Series] = []
        places: list[float] = []
        for arm, curves in zip(arms, map(drawn.of, arms), strict=True):
            after = after_last_step(curves, megabytes, _fid)
            last = [after] if after and after.x > 0 else []
            sent = [point for point in over_seeds(curves, megabytes, _fid_trained) if point.x > 0]
            if sent := [*sent, *last]:
                lines += [_of(drawn, Series, arm, sent), _of(drawn, LastStepMark, arm, last)]
            else:
                lines.append(_of(drawn, Level, arm, over_seeds(curves, iterations, _fid)[-1:]))
            places += [point.x for point in sent]
        goal = goal_of(arms, drawn.curves)
        chart = replace(_chart(_SENT, lines), levels={_GOAL: 2 * goal} if goal else {})
        return Panel(chart, arms, places)

    panels = {nodes: panel(drawn.arms(nodes, combination)) for nodes in drawn.sizes}
    if not any(one.places for one in panels.values()):
        return None
    title = f"FID against bytes sent{_on_samples(drawn)}{_band(drawn)}"
    styles: dict[str, str] = {}
    if _has_level(panels.values()):
        title += "; dashed: the last scores of methods that send nothing"
        styles |= _SILENT
    if any(one.chart.levels for one in panels.values()):
        title += "; dotted: twice that of centralized"
        styles[_GOAL] = ":"
    return Plot("traffic", title, combination, {n: [one] for n, one in panels.items()}, styles)


def _frontier(
    drawn: FigureInputs, combination: Mapping[str, Any], overlays: Sequence[str] = ()
) -> Plot | None:
    """Plots final FID against bytes sent per node, with a line through the Pareto-optimal methods.

    A method that sends nothing is a horizontal line. There is no figure unless two methods send.
    With `overlays`, it shows the runs on all of them, each with the marker of its own.
    """
    names = (*overlays, _ANY) if overlays else ()
    markers = {name: place for place, name in enumerate(names)}

    def panel(arms: Sequence[Arm]) -> Panel:
        lines: list[Series] = []
        points: list[SeedRange] = []
        for arm in arms:
            scored = (curve for curve in drawn.of(arm) if curve.points and curve.at_end["fid"])
            sent = statistics.median([megabytes(curve.points[-1]) for curve in scored] or [0.0])
            end = _ends(drawn, arm, sent)
            line = _of(drawn, Bars if sent > 0 else Level, arm, end, style="")
            mark = markers.get(arm.vary.get("overlay", _ANY), line.marker)
            lines.append(replace(line, marker=mark))
            points += end if sent > 0 else []
        optimal = best((point.x, point.middle) for point in points)
        lines.append(Backdrop("", [(x, y, y, y) for x, y in optimal], color="#bbbbbb"))
        return Panel(_chart(_SENT, lines), arms, [point.x for point in points])

    panels = {nodes: panel(drawn.arms(nodes, combination)) for nodes in drawn.sizes}
    if all(len(one.places) < 2 for one in panels.values()):
        return None
    title = f"FID at the end against bytes sent{_on_samples(drawn, drawn.comparison.judged)}"
    title += f"{_band(drawn, 'bars')}; the line joins the Pareto-optimal methods"
    styles = _SILENT if _has_level(panels.values()) else {}
    if all("overlay" in arm.vary for one in panels.values() for arm in one.arms):
        markers.pop(_ANY, None)
    name = "frontier-of-overlays" if overlays else "frontier"
    columns = {nodes: [one] for nodes, one in panels.items()}
    return Plot(name, title, combination, columns, styles, markers)


def _consensus(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot | None:
    """Plots the consensus distances of generators and discriminators against iterations."""

    def panel(nodes: int, name: str, value: Value) -> Panel:
        arms = [arm for arm in drawn.arms(nodes, combination) if arm.nodes > 1]
        lines: list[Series] = []
        for arm in arms:
            seen = over_seeds(drawn.of(arm), iterations, value)
            lines += [_of(drawn, Series, arm, part) for part in _above_zero(seen)]
            lines += _curve(drawn, arm, value)[1:]
            if zeros := [point for point in seen if point.middle <= 0]:
                before = sum(isinstance(line, Zeros) for line in lines)
                lines.append(replace(_of(drawn, Zeros, arm, zeros), marker=before))
        return Panel(Chart("iterations", name, [*lines], log=True), arms)

    is_single = drawn.comparison.scorer
    shown = {"distance": _g} if is_single else {"distance of G": _g, "distance of D": _d}
    columns = {nodes: [panel(nodes, *one) for one in shown.items()] for nodes in drawn.sizes}
    title = "Consensus distance: root mean square of the nodes' distances from their mean"
    plot = Plot("consensus", title + _band(drawn), combination, columns)
    if any(not middle for line in plot.series for _, middle, *_ in line.points):
        title = f"{plot.title}; hollow markers at the floor: 0, all are equal"
        return Plot("consensus", title, combination, columns)
    return plot if plot.series else None


def _forgotten(drawn: FigureInputs, combination: Mapping[str, Any]) -> Plot | None:
    """Plots the percentage of classes whose real images the discriminators no longer recognize.

    Returns `None` if that was not measured.
    """

    def panel(arms: Sequence[Arm]) -> Panel:
        lines = [one for arm in arms for one in _curve(drawn, arm, attrgetter("forgotten"))]
        return Panel(Chart("iterations", "classes forgotten, %", [*lines], from_zero=True), arms)

    columns = {nodes: [panel(drawn.arms(nodes, combination))] for nodes in drawn.sizes}
    title = f"Classes that discriminators have forgotten, of all nodes{_band(drawn)}"
    plot = Plot("discriminators", title, combination, columns)
    return plot if plot.series else None


def _splits(drawn: FigureInputs, key: str, rest: Mapping[str, Any]) -> Iterator[Plot]:
    """Plots the training curves under each value of the setting `key`.

    Each value gets its own line style, so a figure holds at most four.
    """
    values, most = drawn.comparison.values(key), len(STYLES)
    for start in range(0, len(values), most):
        name = f"{key}s-{start // most + 1}" if start else f"{key}s"
        yield _scores(drawn, rest, name, key, values[start : start + most])


def _varied(drawn: FigureInputs, key: str, rest: Mapping[str, Any]) -> Plot | None:
    """Plots final FID against the values of the setting `key`, with the other settings at `rest`.

    A method that ignores the setting is a horizontal line.
    """
    if not any(key in arm.vary and drawn.of(arm) for arm in drawn.comparison.of(rest)):
        return None
    values = drawn.comparison.values(key)
    names = [short(str(value), 24) for value in values]
    is_crowded = max(len(str(value)) for value in values) * len(values) > 30

    def panel(nodes: int) -> Panel:
        by_name: dict[str, list[tuple[int, Arm]]] = {}
        spared: list[Arm] = []
        for place, value in enumerate(values):
            for arm in drawn.arms(nodes, {**rest, key: value}):
                if key in arm.vary:
                    by_name.setdefault(arm.name, []).append((place, arm))
                elif place == 0:
                    spared.append(arm)
        lines = [_of(drawn, Level, arm, _ends(drawn, arm, 0)) for arm in spared]
        for number, placed in enumerate(by_name.values()):
            aside = SIDE_STEP * (number - (len(by_name) - 1) / 2)
            seen = [point for at, arm in placed for point in _ends(drawn, arm, at + aside)]
            lines.append(_of(drawn, Bars, placed[0][1], seen, "-" if _are_numbers(values) else ""))
            lines += [one for at, arm in placed for one in _if_diverged(drawn, arm, at + aside)]
        return Panel(_chart(key, lines), spared, names=names, rotation=25 * is_crowded)

    title = f"FID at the end by {key}{_on_samples(drawn, drawn.comparison.judged)}"
    title += _band(drawn, "bars")
    if any(key not in arm.vary for arm in drawn.comparison.of(rest)):
        title += f"; dashed: methods without {key}"
    return Plot(f"by-{key}", title, rest, {nodes: [panel(nodes)] for nodes in drawn.sizes})


def _of(
    drawn: FigureInputs,
    kind: type[Series],
    arm: Arm,
    seen: Iterable[SeedRange],
    style: str = "-",
) -> Series:
    """Returns a series in the color and with the marker of the arm's method."""
    color = drawn.colors[arm.name]
    points = [(point.x, point.middle, point.low, point.high) for point in seen]
    return kind(arm.name, [*points], color=color, marker=series_of(color), style=style)


def _curve(drawn: FigureInputs, arm: Arm, y: Value, style: str = "-") -> list[Series]:
    """Returns the line of a metric during training, and its diamond after the last step."""
    after = after_last_step(drawn.of(arm), iterations, y)
    line = _of(drawn, Series, arm, over_seeds(drawn.of(arm), iterations, y), style)
    return [line, _of(drawn, LastStepMark, arm, [after] if after else [])]


def _if_diverged(drawn: FigureInputs, arm: Arm, x: float) -> list[Series]:
    remark = Remark(DIVERGED, [(x, 0, 0, 0)], color=drawn.colors[arm.name])
    return [remark] if arm.diverged else []


def _has_level(panels: Iterable[Panel]) -> bool:
    return any(isinstance(one, Level) and one.points for p in panels for one in p.chart.series)


def _ends(drawn: FigureInputs, arm: Arm, x: float) -> list[SeedRange]:
    """Returns the arm's final FID (median and range over seeds) as a point to plot at `x`.

    The list has that one point, or is empty if no run has a final FID.
    """
    median = arm.median(f"{drawn.comparison.judged}.fid.mean")
    if median is None:
        return []
    return [SeedRange(x=x, low=median.min, middle=median.median, high=median.max)]


def _on_samples(drawn: FigureInputs, record: FinalRecord = "scores") -> str:
    samples = drawn.comparison.samples(record)
    return f"; {samples}" if samples else ""


def _band(drawn: FigureInputs, what: str = "band") -> str:
    """Returns the caption text that explains error bands or bars; empty with only one seed."""
    several = len(drawn.comparison.axis("seed")) > 1
    return f"; {what}: least to greatest over seeds" if several else ""


def best(points: Iterable[tuple[float, float]]) -> list[tuple[float, float]]:
    """Returns the Pareto-optimal `(cost, FID)` points, sorted by cost; lower is better for both."""
    left: list[tuple[float, float]] = []
    for cost, fid in sorted(points):
        if not left or fid < left[-1][1]:
            left.append((cost, fid))
    return left


def _are_numbers(values: Sequence[Any]) -> bool:
    """Returns whether all values are numbers, so that a line may join them."""
    return all(isinstance(value, int | float) and not isinstance(value, bool) for value in values)


def _above_zero(seen: Sequence[SeedRange]) -> list[list[SeedRange]]:
    """Splits a curve at its zeros, which a logarithmic axis cannot show.

    A band that reaches 0 is cut at the smallest positive value.
    """
    least = min((value for p in seen for value in (p.low, p.middle) if value > 0), default=0.0)
    return [
        [
            SeedRange(x=point.x, low=max(point.low, least), middle=point.middle, high=point.high)
            for point in part
        ]
        for is_above, part in groupby(seen, lambda point: point.middle > 0)
        if is_above
    ]


def _fid_trained(point: Point) -> float | None:
    return point.fid if point.is_trained else None


_fid: Value = attrgetter("fid")
_g: Value = attrgetter("g")
_d: Value = attrgetter("d")
