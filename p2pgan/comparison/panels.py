"""Provides what all comparison figures share: colors, markers, panels, legends and file names."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING, Any

from p2pgan.comparison.curves import Curve, Curves, SeedRange
from p2pgan.comparison.directory import fitted
from p2pgan.comparison.read import FinalRecord, GridResults, Group, fits
from p2pgan.paper import COLUMN_INCHES, INK, PAGE_INCHES, marker, new_figure, publish
from p2pgan.views.pictures import COLORS, NOTHING, finish, in_lines, logarithmic, stroke

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure
    from matplotlib.lines import Line2D

_BLUE, _RED, _GREEN, _PINK, _ORANGE, _SKY, _BLACK = COLORS
_GREY, _WINE, _INDIGO = "#888888", "#882255", "#332288"
"""Three extra colors that also differ from the palette's when printed in grayscale."""

COLOR_OF = {
    "centralised": _BLACK,
    "standalone": _RED,
    "fl-gan": _GREEN,
    "gossip": _BLUE,
    "gossip-ind": _ORANGE,
    "gosgd": _SKY,
    "push-sum": _WINE,
    "ad-psgd": _GREY,
    "md-gan": _PINK,
    "gossip-swap": _INDIGO,
    "asgd": "#999933",
    "adacomp": "#661100",
    "gossipgrad": "#44AA99",
    "braintorrent": "#AA4499",
}
"""The fixed color of each algorithm. Variants and other algorithms take the unused colors."""

SPARE = (
    *("#999933", "#44AA99", "#661100", "#AA4499", "#117733", "#DDCC77"),
    *("#CC6677", "#7F3FFF", "#BBCC33", "#4E79A7", "#FF6FCF", "#00B300", "#7A5C3E", "#B0B0B0"),
)
"""Fallback colors: olive, teal, brown, purple, dark green and sand, then less distinct ones."""

FEW = 10
"""More methods than this need a larger figure."""

_PALETTE = (*(color for color in COLOR_OF.values() if color not in SPARE), *SPARE)
_MARKED = tuple(dict.fromkeys([_BLUE, _RED, _GREEN, *_PALETTE]))
"""Colors in the order of their markers."""

PANEL_INCHES = (COLUMN_INCHES, 1.7)
LARGE_INCHES = (PAGE_INCHES, 2.8)
KEY_INCHES = 0.3
"""The height of the padding around the legend below the panels."""
LINE_INCHES = 0.15
"""The height of a line of the legend."""
LETTERS_PER_INCH = 17
"""The number of letters per inch in the legend."""
STROKE_INCHES = 0.38
"""Width of a line in the legend, with its padding."""

DIVERGED = "diverged"
"""The label of diverged runs in all figures."""
LAST_STEP = "after the last step"
"""The legend label of the diamond marker."""
DIAMOND = "D"
"""The marker for a value after the last step."""
HOLLOW: Mapping[str, Any] = {"marker": DIAMOND, "fillstyle": "none", "markersize": 6.5}

NAME_CHARACTERS_MAX = 200
"""File systems allow 255 bytes per name, which includes suffixes."""


@dataclass(frozen=True)
class FigureInputs:
    """The inputs of all figures: the runs, their curves, and the output folder."""

    comparison: GridResults
    curves: Curves
    folder: Path

    def of(self, group: Group) -> Sequence[Curve]:
        return self.curves[group.key]

    @cached_property
    def colors(self) -> Mapping[str, str]:
        """The color of each algorithm and variant, by name."""
        return colors_of({group.name: group.algorithm for group in self.comparison.groups})

    @property
    def sizes(self) -> list[int]:
        """The node counts that each get a panel in a figure; 1 is included only if it is the only
        one."""
        sizes: list[int] = self.comparison.axis("nodes")
        return [nodes for nodes in sizes if nodes > 1] or sizes

    def groups(self, nodes: int, combination: Mapping[str, Any]) -> list[Group]:
        """Returns the groups of runs to plot for one node count and one choice of varied settings.

        Single-node baselines are included for every node count.
        """
        return [
            group
            for group in self.comparison.groups
            if group.nodes in (1, nodes) and fits(group.vary, combination) and self.of(group)
        ]


def colors_of(algorithms: Mapping[str, str]) -> dict[str, str]:
    """Returns a color for each method, distinct as far as the palette allows.

    Args:
        algorithms: the algorithm of each method, by the method's name.
    """
    colors = {name: COLOR_OF[name] for name in algorithms if name in COLOR_OF}
    for name, algorithm in algorithms.items():  # a variant takes its algorithm's color if unused
        own = COLOR_OF.get(algorithm)
        if name not in colors and own is not None and own not in colors.values():
            colors[name] = own
    left = [color for color in _PALETTE if color not in colors.values()]
    more = cycle(left or SPARE)
    return {name: colors.get(name) or next(more) for name in algorithms}


def look_of(color: str, points: int = 1) -> dict[str, Any]:
    """Returns the color and matching marker style for a line with `points` points."""
    return {"color": color, **marker(series_of(color), points)}


def series_of(color: str) -> int:
    """Returns the index of the plot marker that is always used with this color."""
    return _MARKED.index(color) if color in _MARKED else 0


def file_name(what: str, combination: Mapping[str, Any]) -> str:
    """Returns a safe file name for the figure of one combination of varied values."""
    whole = "-".join([what, *(f"{key}-{value}" for key, value in combination.items())])
    name = re.sub(r"[^A-Za-z0-9._+]+", "-", whole).strip("-")
    return fitted(name, NAME_CHARACTERS_MAX) + ".png"


def caption_of(what: str, combination: Mapping[str, Any]) -> str:
    """Returns the title `what`, followed by the settings in `combination`."""
    values = ", ".join(f"{key} = {value}" for key, value in combination.items())
    return f"{what}; {values}" if values else what


def panels_of(drawn: FigureInputs, rows: int) -> tuple["Figure", list[list["Axes"]]]:
    """Creates `rows` panels for each number of nodes. Panels in a row share their y-axis."""
    columns = len(drawn.sizes)
    width, height = PANEL_INCHES if len(drawn.colors) <= FEW else LARGE_INCHES
    figure = new_figure(height * rows + KEY_INCHES, width if columns == 1 else PAGE_INCHES)
    axes = figure.subplots(rows, columns, squeeze=False, sharey="row")
    return figure, [list(column) for column in axes.T]


def finish_figure(
    drawn: FigureInputs,
    figure: "Figure",
    what: str,
    title: str,
    combination: Mapping[str, Any],
    *,
    has_key: bool = True,
) -> Path:
    """Adds the legend and caption to a figure, and writes its files.

    Args:
        drawn: the comparison's results and the output folder.
        figure: the figure, with all its panels drawn.
        what: the first part of the file name.
        title: the first part of the caption.
        combination: the values of the varied settings that the figure shows.
        has_key: whether to add a legend; not needed if the panels name the methods.
    Returns:
        The PNG file.
    Raises:
        RecordError: if it cannot be written.
    """
    width = figure.get_figwidth()
    if has_key:
        keys = _keys(drawn, figure)
        names = [in_lines(name, int((width - STROKE_INCHES) * LETTERS_PER_INCH)) for name in keys]
        widest = STROKE_INCHES + max(map(len, keys), default=0) / LETTERS_PER_INCH
        columns = min(len(keys), int(width / widest)) or 1
        figure.set_figheight(figure.get_figheight() + LINE_INCHES * -(-len(keys) // columns))
        figure.legend(list(keys.values()), names, loc="outside lower center", ncols=columns)
    for axes in figure.axes:
        if drawn.comparison.titled(label := axes.get_ylabel()) != label:  # the names need room
            axes.set_ylabel(drawn.comparison.titled(re.sub(r" \(\w+ is better\)", "", label)))
    title = drawn.comparison.titled(title)
    figure.set_label(caption_of(f"{title}; n = {', '.join(map(str, drawn.sizes))}", combination))
    figure.align_ylabels()
    path = drawn.folder / file_name(what, combination)
    publish(figure, path)
    return path


def _keys(drawn: FigureInputs, figure: "Figure") -> dict[str, "Line2D"]:
    """Returns the legend entries by label: the methods drawn, then those added by `explain`."""
    lines = [line for axes in figure.axes for line in axes.lines]
    colors = {line.get_color() for line in lines}
    keys = {name: stroke(**look_of(c)) for name, c in drawn.colors.items() if c in colors}
    return keys | {str(line.get_label()): line for line in figure.lines}


def explain(axes: "Axes", name: str, style: str = "", color: str = INK, **look: Any) -> None:
    """Adds a line style or marker to the figure's legend."""
    axes.figure.lines.append(stroke(color, style, label=name, in_layout=False, **look))


def finish_panel(
    axes: "Axes",
    what: str,
    nodes: int,
    groups: Sequence[Group],
    *,
    x: str = "iterations",
    log: bool = False,
) -> None:
    """Labels a panel, and names the methods that have diverged runs."""
    names = list(dict.fromkeys(group.name for group in groups if group.diverged))
    diverged = f"{DIVERGED}: {', '.join(names)}" if names else ""
    empty = "" if names or axes.texts else NOTHING
    place = axes.get_subplotspec()
    assert place is not None
    is_headed = place.is_first_row() and place.get_gridspec().ncols > 1
    title = "; ".join(filter(None, [f"n = {nodes}" if is_headed else "", diverged]))
    title = in_lines(title, int(axes.bbox.width / axes.figure.dpi * LETTERS_PER_INCH))
    finish(axes, title, x=x, y=what if place.is_first_col() else "", log=log, empty=empty)


def level(axes: "Axes", color: str, point: SeedRange) -> None:
    """Draws a dashed horizontal line at the median of `point`, with markers at both ends."""
    axes.axhline(point.middle, 0.02, 0.98, linestyle="--", linewidth=0.9, **look_of(color))


def log_x(axes: "Axes", places: Sequence[float]) -> None:
    if places:
        axes.set_xlim(min(places) / 1.2, max(places) * 1.2)
        logarithmic(axes, "x")


def on_samples(drawn: FigureInputs, record: FinalRecord = "scores") -> str:
    samples = drawn.comparison.samples(record)
    return f"; {samples}" if samples else ""


def band(drawn: FigureInputs, what: str = "band") -> str:
    """Returns the caption text that explains error bands or bars; empty with only one seed."""
    several = len(drawn.comparison.axis("seed")) > 1
    return f"; {what}: least to greatest over seeds" if several else ""


def diamonds(axes: "Axes", color: str, seen: Sequence[SeedRange]) -> None:
    x, y = [point.x for point in seen], [point.middle for point in seen]
    if x:
        axes.plot(x, y, color=color, linestyle="", **HOLLOW)
        axes.plot(x, y, linestyle="", **look_of(color))
        explain(axes, LAST_STEP, **HOLLOW)


def ends(drawn: FigureInputs, group: Group, x: float) -> list[SeedRange]:
    """Returns the group's final FID (median and range over seeds) as a point to plot at `x`.

    The list has that one point, or is empty if no run has a final FID.
    """
    median = group.median(f"{drawn.comparison.judged}.fid.mean")
    if median is None:
        return []
    return [SeedRange(x=x, low=median.min, middle=median.median, high=median.max)]
