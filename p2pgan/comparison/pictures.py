"""Draws the figures of a comparison: training curves, final scores and costs.

A figure has one panel per number of nodes, and an algorithm always has the same color and marker. A
line is the median over seeds of the mean over nodes, and its band spans all seeds. A diamond marks
the value after the last step. A one-node run, which has all the data, appears in every panel.
"""

import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from p2pgan.comparison.curves import (
    Curves,
    Point,
    Score,
    SeedRange,
    Value,
    after_last_step,
    goal_of,
    iterations,
    megabytes,
    over_seeds,
    seconds,
)
from p2pgan.comparison.panels import (
    COLOR_OF,
    DIVERGED,
    FEW,
    HOLLOW,
    KEY_INCHES,
    LAST_STEP,
    FigureInputs,
    band,
    diamonds,
    ends,
    explain,
    finish_figure,
    finish_panel,
    level,
    log_x,
    look_of,
    on_samples,
    panels_of,
    series_of,
)
from p2pgan.comparison.read import GridResults, Group
from p2pgan.comparison.tables import is_telling
from p2pgan.paper import COLUMN_INCHES, INK, PAGE_INCHES, new_figure, short, styled
from p2pgan.views.pictures import draw_line, from_zero

if TYPE_CHECKING:
    from matplotlib.axes import Axes

PANEL_INCHES = (COLUMN_INCHES, 2.6)
"""The size of a figure with a single panel."""

STYLES = ("-", "--", ":", "-.")
"""Line styles for the values of a varied key that share a panel."""

ZERO = "v"
"""The marker for a zero on a logarithmic axis."""
SIDE_STEP = 0.08
"""The horizontal offset between the bars of two algorithms at the same value."""

_FID: Score = "fid"
_MS: Score = "ms"


@styled()
def draw(comparison: GridResults, curves: Curves, folder: Path) -> list[Path]:
    """Draws the comparison's plots of scores, traffic and consensus, and returns their PNG files.

    Plots without data are skipped. Figures of generated samples are drawn elsewhere.

    Raises:
        RecordError: if a file cannot be written.
    """
    if not any(curves.values()):
        return []
    drawn = FigureInputs(comparison, curves, folder)
    paths: list[Path | None] = []
    for combination in comparison.combinations():
        for figure in (_scores, _nodes, _scaling, _traffic, _frontier, _consensus, _forgotten):
            paths.append(figure(drawn, combination))
        if comparison.manifest.clock == "virtual":
            paths.append(_time(drawn, combination))
    for key in ("partition", "overlay"):
        if len(comparison.values(key)) > 1:
            paths += [p for rest in comparison.combinations(key) for p in _splits(drawn, key, rest)]
    for key in comparison.manifest.vary:
        if len(comparison.values(key)) > 1:
            paths += [_varied(drawn, key, rest) for rest in comparison.combinations(key)]
    return [path for path in paths if path is not None]


def _shown(drawn: FigureInputs) -> tuple[Score, ...]:
    """Returns the scores that get a panel each, from the top. MS needs a scorer with classes."""
    return (_MS, _FID) if is_telling(drawn.comparison, _MS) else (_FID,)


def _scores(
    drawn: FigureInputs,
    combination: Mapping[str, Any],
    what: str = "scores",
    key: str = "",
    values: Sequence[Any] = (None,),
) -> Path:
    """Plots FID and MS (an Inception-style score) against training iterations.

    With a `key`, it shows the runs of all its `values`, each in its own line style.
    """
    scores = _shown(drawn)
    figure, panels = panels_of(drawn, len(scores))
    for nodes, column in zip(drawn.sizes, panels, strict=True):
        styles: dict[str, tuple[Group, str]] = {}
        for value, style in zip(values, STYLES, strict=False):
            if key:
                explain(column[0], str(value), style)
            for group in drawn.groups(nodes, {**combination, key: value}):
                styles.setdefault(group.key, (group, style))  # once, if it ignores the setting
        groups = [group for group, _ in styles.values()]
        for axes, score in zip(column, scores, strict=True):
            for group, style in styles.values():
                _curve(axes, drawn, group, iterations, attrgetter(score), style)
            finish_panel(axes, score.upper(), nodes, groups, log=score == _FID)
    title = "FID (lower is better)"
    if _MS in scores:
        from_zero([top for top, _ in panels])
        title = f"MS (higher is better) and {title}"
    title += (key and f" by {key}") + on_samples(drawn) + band(drawn)
    return finish_figure(drawn, figure, what, title, combination)


def _time(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path:
    """Plots FID against virtual time, and marks the faults that all runs have at one time."""
    figure, panels = panels_of(drawn, 1)
    for nodes, (axes,) in zip(drawn.sizes, panels, strict=True):
        groups = drawn.groups(nodes, combination)
        for group in groups:
            _line(axes, drawn.colors[group.name], over_seeds(drawn.of(group), seconds, _fid))
        faults = [one.faults_s for group in groups if group.nodes > 1 for one in drawn.of(group)]
        for time_s in sorted(frozenset.intersection(*faults) if faults else ()):
            axes.axvline(time_s, color=INK, linestyle=":", linewidth=0.6)
            explain(axes, "a fault begins or ends", ":")
        finish_panel(axes, "FID", nodes, groups, x="virtual seconds", log=True)
    title = f"FID against virtual time{on_samples(drawn)}{band(drawn)}"
    return finish_figure(drawn, figure, "time", title, combination)


def _nodes(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path:
    """Draws a box plot per method of the nodes' final FID and MS (an Inception-style score)."""
    scores = _shown(drawn)
    figure, panels = panels_of(drawn, len(scores))
    for nodes, column in zip(drawn.sizes, panels, strict=True):
        groups = drawn.groups(nodes, combination)
        for axes, score in zip(column, scores, strict=True):
            for place, group in enumerate(groups):
                curves = drawn.of(group)
                values = [v for curve in curves for v in curve.at_end[score].values()]
                _box(axes, place, values, drawn.colors[group.name])
                _tell_diverged(axes, place, group, drawn.colors[group.name])
            finish_panel(axes, score.upper(), nodes, [], x="", log=score == _FID)
            axes.xaxis.set_visible(True)
            names = [short(group.name, 32) if score == _FID else "" for group in groups]
            axes.set_xticks(
                range(len(names)), names, rotation=35, ha="right", rotation_mode="anchor"
            )
            axes.set_xlim(-0.6, len(names) - 0.4)
    if _MS in scores:
        from_zero([top for top, _ in panels])
    figure.set_figheight(figure.get_figheight() + 0.03 * min(32, max(map(len, drawn.colors))))
    legend = "a dot: a node; box: quartiles; all seeds"
    title = f"Nodes at the end{on_samples(drawn, drawn.comparison.judged_by_node)}; {legend}"
    return finish_figure(drawn, figure, "nodes", title, combination, has_key=False)


def _scaling(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path | None:
    """Plots final FID against the number of nodes; `None` with fewer than three node counts.

    A single-node baseline is drawn as a horizontal line.
    """
    sizes = drawn.sizes
    groups = [group for group in drawn.comparison.of(combination) if drawn.of(group)]
    if len({group.nodes for group in groups} - {1}) < 3:
        return None
    width, height = PANEL_INCHES if len(drawn.colors) <= FEW else (PAGE_INCHES, 4.4)
    figure = new_figure(height - KEY_INCHES, width)
    axes = figure.subplots()
    for name, color in drawn.colors.items():
        own = [group for group in groups if group.name == name]
        points = [point for group in own for point in ends(drawn, group, group.nodes)]
        if points and points[0].x == 1:
            level(axes, color, points[0])
        else:
            _bars(axes, points, color, are_joined=True)
    finish_panel(axes, "FID", 0, groups, x="nodes", log=True)
    log_x(axes, sizes)
    axes.set_xticks(sizes)
    title = f"FID at the end by number of nodes{on_samples(drawn, drawn.comparison.judged)}"
    return finish_figure(drawn, figure, "scaling", title + band(drawn, "bars"), combination)


def _traffic(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path | None:
    """Plots FID against the bytes sent per node, including the final consensus step.

    A method that sends nothing is a horizontal line. A dotted line marks twice the FID of the
    centralized baseline.
    """
    figure, panels = panels_of(drawn, 1)
    places: list[float] = []
    goals: list[float] = []
    levels: list[SeedRange] = []
    for nodes, (axes,) in zip(drawn.sizes, panels, strict=True):
        here: list[float] = []
        groups = drawn.groups(nodes, combination)
        if goal := goal_of(groups, drawn.curves):
            axes.axhline(2 * goal, color=COLOR_OF["centralised"], linestyle=":", linewidth=0.9)
            explain(axes, "twice centralized", ":")
            goals.append(goal)
        for group in groups:
            sent = [p for p in over_seeds(drawn.of(group), megabytes, _fid_trained) if p.x > 0]
            after = after_last_step(drawn.of(group), megabytes, _fid)
            last = [after] if after and after.x > 0 else []
            _line(axes, drawn.colors[group.name], [*sent, *last])
            diamonds(axes, drawn.colors[group.name], last)
            here += [point.x for point in (*sent, *last)]
            if not sent and not last:
                silent = over_seeds(drawn.of(group), iterations, _fid)[-1:]
                for point in silent:
                    level(axes, drawn.colors[group.name], point)
                    explain(axes, "sends nothing", "--")
                levels += silent
        finish_panel(axes, "FID", nodes, groups, x="MB sent per node", log=True)
        log_x(axes, here)
        places += here
    if not places:
        return None
    title = f"FID against bytes sent{on_samples(drawn)}{band(drawn)}"
    title += "; dashed: the last scores of methods that send nothing" if levels else ""
    title += "; dotted: twice that of centralized" if goals else ""
    return finish_figure(drawn, figure, "traffic", title, combination)


def _frontier(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path | None:
    """Plots final FID against bytes sent per node, with a line through the Pareto-optimal methods.

    A method that sends nothing is a horizontal line. There is no figure unless two methods send.
    """
    figure, panels = panels_of(drawn, 1)
    most = 0
    for nodes, (axes,) in zip(drawn.sizes, panels, strict=True):
        groups, points = drawn.groups(nodes, combination), list[SeedRange]()
        for group in groups:
            scored = (curve for curve in drawn.of(group) if curve.points and curve.at_end["fid"])
            sent = statistics.median([megabytes(curve.points[-1]) for curve in scored] or [0.0])
            for end in ends(drawn, group, sent):
                if sent > 0:
                    _bars(axes, [end], drawn.colors[group.name], are_joined=False)
                    points.append(end)
                else:
                    level(axes, drawn.colors[group.name], end)
                    explain(axes, "sends nothing", "--")
        if line := best((point.x, point.middle) for point in points):
            axes.plot(*zip(*line, strict=True), color="#bbbbbb", zorder=1)
        finish_panel(axes, "FID", nodes, groups, x="MB sent per node", log=True)
        log_x(axes, [point.x for point in points])
        most = max(most, len(points))
    if most < 2:
        return None
    title = f"FID at the end against bytes sent{on_samples(drawn, drawn.comparison.judged)}"
    title += f"{band(drawn, 'bars')}; the line joins the Pareto-optimal methods"
    return finish_figure(drawn, figure, "frontier", title, combination)


def best(points: Iterable[tuple[float, float]]) -> list[tuple[float, float]]:
    """Returns the Pareto-optimal `(cost, FID)` points, sorted by cost; lower is better for both."""
    left: list[tuple[float, float]] = []
    for cost, fid in sorted(points):
        if not left or fid < left[-1][1]:
            left.append((cost, fid))
    return left


def _consensus(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path | None:
    """Draws the consensus distances of generators and discriminators against iterations."""
    shown = (
        {"distance": _g} if drawn.comparison.scorer else {"distance of G": _g, "distance of D": _d}
    )
    figure, panels = panels_of(drawn, len(shown))
    zeros = False
    for nodes, column in zip(drawn.sizes, panels, strict=True):
        groups = [group for group in drawn.groups(nodes, combination) if group.nodes > 1]
        for axes, (name, value) in zip(column, shown.items(), strict=True):
            zeros |= _distances(axes, drawn, groups, (iterations, value))
            finish_panel(axes, name, nodes, groups, log=True)
    if not any(axes.lines for axes in figure.axes):
        return None
    legend = "; hollow markers at the floor: 0, all are equal" if zeros else ""
    what = "Consensus distance: root mean square of the nodes' distances from their mean"
    return finish_figure(drawn, figure, "consensus", f"{what}{band(drawn)}{legend}", combination)


def _forgotten(drawn: FigureInputs, combination: Mapping[str, Any]) -> Path | None:
    """Plots the percentage of classes whose real images the discriminators no longer recognize.

    Returns `None` if that was not measured.
    """
    figure, panels = panels_of(drawn, 1)
    for nodes, (axes,) in zip(drawn.sizes, panels, strict=True):
        groups = drawn.groups(nodes, combination)
        for group in groups:
            _curve(axes, drawn, group, iterations, attrgetter("forgotten"))
        finish_panel(axes, "classes forgotten, %", nodes, groups)
    if not any(axes.lines for axes in figure.axes):
        return None
    from_zero([axes for (axes,) in panels])
    title = f"Classes that discriminators have forgotten, of all nodes{band(drawn)}"
    return finish_figure(drawn, figure, "discriminators", title, combination)


def _splits(drawn: FigureInputs, key: str, rest: Mapping[str, Any]) -> Iterator[Path]:
    """Plots the training curves under each value of the setting `key`, and yields the files.

    Each value gets its own line style, so a figure holds at most four.
    """
    values, most = drawn.comparison.values(key), len(STYLES)
    for start in range(0, len(values), most):
        what = f"{key}s-{start // most + 1}" if start else f"{key}s"
        yield _scores(drawn, rest, what, key, values[start : start + most])


def _varied(drawn: FigureInputs, key: str, rest: Mapping[str, Any]) -> Path | None:
    """Plots final FID against the values of the setting `key`, with the other settings at `rest`.

    A method that ignores the setting is drawn as a horizontal line.
    """
    values = drawn.comparison.values(key)
    figure, panels = panels_of(drawn, 1)
    for nodes, (axes,) in zip(drawn.sizes, panels, strict=True):
        by_name: dict[str, list[tuple[int, Group]]] = {}
        spared: list[Group] = []
        for place, value in enumerate(values):
            for group in drawn.groups(nodes, {**rest, key: value}):
                if key in group.vary:
                    by_name.setdefault(group.name, []).append((place, group))
                elif place == 0:
                    spared.append(group)
                    for point in ends(drawn, group, place):
                        level(axes, drawn.colors[group.name], point)
        for number, (name, placed) in enumerate(by_name.items()):
            aside = SIDE_STEP * (number - (len(by_name) - 1) / 2)
            seen = [point for at, group in placed for point in ends(drawn, group, at + aside)]
            _bars(axes, seen, drawn.colors[name], are_joined=_are_numbers(values))
            for at, group in placed:
                _tell_diverged(axes, at + aside, group, drawn.colors[name])
        finish_panel(axes, "FID", nodes, spared, x=key, log=True)
        axes.xaxis.set_visible(True)
        axes.set_xticks(range(len(values)), [short(str(value), 24) for value in values])
        if max(len(str(value)) for value in values) * len(values) > 30:
            for label in axes.get_xticklabels():
                label.set(rotation=25, horizontalalignment="right", rotation_mode="anchor")
        axes.set_xlim(-0.4, len(values) - 0.6)
    if not any(key in group.vary and drawn.of(group) for group in drawn.comparison.of(rest)):
        return None
    legend = band(drawn, "bars")
    if any(key not in group.vary for group in drawn.comparison.of(rest)):
        legend += f"; dashed: methods without {key}"
    title = f"FID at the end by {key}{on_samples(drawn, drawn.comparison.judged)}{legend}"
    return finish_figure(drawn, figure, f"by-{key}", title, rest)


def _curve(
    axes: "Axes", drawn: FigureInputs, group: Group, x: Value, y: Value, style: str = "-"
) -> None:
    """Plots a metric during training as a line, and after the final consensus step as a diamond."""
    _line(axes, drawn.colors[group.name], over_seeds(drawn.of(group), x, y), style)
    after = after_last_step(drawn.of(group), x, y)
    diamonds(axes, drawn.colors[group.name], [after] if after else [])


def _distances(
    axes: "Axes", drawn: FigureInputs, groups: Sequence[Group], of: tuple[Value, Value]
) -> bool:
    """Draws curves on a log axis, with zeros at its bottom. Returns whether there were zeros."""
    zero_groups, ends_at_zero = 0, False
    for group in groups:
        curves, color = drawn.of(group), drawn.colors[group.name]
        seen, after = over_seeds(curves, *of), after_last_step(curves, *of)
        for part in _above_zero(seen):
            _line(axes, color, part)
        diamonds(axes, color, [after] if after and after.middle > 0 else [])
        if zeros := [point.x for point in seen if point.middle <= 0]:
            # Markers grow so that several at the same place stay visible.
            look: dict[str, Any] = {"marker": ZERO, "markersize": 4 + 2.5 * zero_groups}
            _at_floor(axes, color, zeros[:: 1 + len(zeros) // 12], look)
            explain(axes, f"{group.name}: 0", color=color, fillstyle="none", **look)
            zero_groups += 1
        if after and after.middle <= 0:
            _at_floor(axes, color, [after.x], HOLLOW)
            explain(axes, LAST_STEP, **HOLLOW)
            ends_at_zero = True
    return zero_groups > 0 or ends_at_zero


def _at_floor(axes: "Axes", color: str, x: Sequence[float], look: Mapping[str, Any]) -> None:
    """Draws hollow markers at the bottom of the panel, whatever the axis limits are."""
    how = {**look, "fillstyle": "none", "clip_on": False, "linestyle": ""}
    how["transform"] = axes.get_xaxis_transform()
    axes.plot(x, [0.0] * len(x), color=color, **how)


def _tell_diverged(axes: "Axes", x: float, group: Group, color: str) -> None:
    """Writes "diverged" at the top of the panel if a run of the group diverged."""
    if group.diverged:
        look: dict[str, Any] = {"rotation": 90, "ha": "center", "va": "top"}
        axes.text(x, 0.98, DIVERGED, transform=axes.get_xaxis_transform(), color=color, **look)


def _are_numbers(values: Sequence[Any]) -> bool:
    """Returns whether all values are numbers, so that a line may join them."""
    return all(isinstance(value, int | float) and not isinstance(value, bool) for value in values)


def _line(axes: "Axes", color: str, seen: Sequence[SeedRange], style: str = "-") -> None:
    draw_line(axes, [(p.x, p.middle, p.low, p.high) for p in seen], series_of(color), style, color)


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


def _bars(axes: "Axes", points: Sequence[SeedRange], color: str, *, are_joined: bool) -> None:
    """Draws medians with bars from minimum to maximum, optionally joined by a line."""
    if not points:
        return
    middle = [point.middle for point in points]
    below = [point.middle - point.low for point in points]
    above = [point.high - point.middle for point in points]
    x = [point.x for point in points]
    look = {**look_of(color), "linestyle": "-" if are_joined else ""}
    axes.errorbar(x, middle, [below, above], capsize=2, **look)


def _box(axes: "Axes", place: int, values: Sequence[float], color: str) -> None:
    """Draws a box plot of the nodes' values, with a dot for each node."""
    from matplotlib.patches import Rectangle  # `Axes.boxplot` would bring pyplot

    if not values:
        return
    left, right = place - 0.28, place + 0.28
    lowest, low, middle, high, highest = np.percentile(values, [0, 25, 50, 75, 100]).tolist()
    axes.add_patch(Rectangle((left, low), right - left, high - low, fill=False, color=color))
    axes.plot([left, right], [middle, middle], color=color, linewidth=1.5)
    for quartile, extreme in ((low, lowest), (high, highest)):
        axes.plot([place, place], [quartile, extreme], color=color, linewidth=1)
    # The golden ratio spreads any number of dots evenly, and the same at every drawing.
    side = [place + 0.36 * ((index * 0.618) % 1 - 0.5) for index in range(len(values))]
    axes.plot(side, list(values), ".", color=color, alpha=0.45, markersize=4)


def _fid_trained(point: Point) -> float | None:
    return point.fid if point.is_trained else None


_fid: Value = attrgetter("fid")
_g: Value = attrgetter("g")
_d: Value = attrgetter("d")
