"""Lays out a comparison's charts as the panels of a figure, with one legend, and publishes it."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING, Any

from p2pgan.comparison.curves import Curves, RunCurve
from p2pgan.comparison.directory import fitted
from p2pgan.comparison.read import Arm, GridResults, fits
from p2pgan.paper import COLUMN_INCHES, INK, PAGE_INCHES, marker, new_figure, publish
from p2pgan.views.drawing.charts import Chart, Remark, Series
from p2pgan.views.pictures import COLORS, NOTHING, from_zero, in_lines, logarithmic, stroke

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

NAME_CHARACTERS_MAX = 200
"""File systems allow 255 bytes per name, which includes suffixes."""


@dataclass(frozen=True)
class FigureInputs:
    """The inputs of all figures: the runs, their curves, and the output folder."""

    comparison: GridResults
    curves: Curves
    folder: Path

    def of(self, arm: Arm) -> Sequence[RunCurve]:
        return self.curves[arm.key]

    @cached_property
    def colors(self) -> Mapping[str, str]:
        """The color of each algorithm and variant, by name."""
        return colors_of({arm.name: arm.algorithm for arm in self.comparison.arms})

    @property
    def sizes(self) -> list[int]:
        """The node counts that each get a panel in a figure; 1 is included only if it is the only
        one."""
        sizes: list[int] = self.comparison.axis("nodes")
        return [nodes for nodes in sizes if nodes > 1] or sizes

    def arms(self, nodes: int, combination: Mapping[str, Any]) -> list[Arm]:
        """Returns the arms of runs to plot for one node count and one choice of varied settings.

        Single-node baselines are included for every node count.
        """
        return [
            arm
            for arm in self.comparison.arms
            if arm.nodes in (1, nodes) and fits(arm.vary, combination) and self.of(arm)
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


@dataclass(frozen=True)
class Panel:
    """A chart, and what it needs to stand among others."""

    chart: Chart
    arms: Sequence[Arm] = ()
    """Its title names those of these that have diverged."""
    places: Sequence[float] = ()
    """If any, the horizontal axis is logarithmic and spans them."""
    ticks: Sequence[float] = ()
    names: Sequence[str] | None = None
    """If set, the horizontal axis has these at 0, 1 and so on."""
    rotation: int = 0
    """The degrees by which the names are turned."""


@dataclass(frozen=True)
class Plot:
    """One figure of a comparison. The panels in a row share their vertical axis."""

    name: str
    title: str
    combination: Mapping[str, Any]
    """The values of the varied settings that it shows."""
    columns: Mapping[int, Sequence[Panel]]
    """The panels for each number of nodes, from the top."""
    styles: Mapping[str, str] = field(default_factory=dict)
    """The line styles that the legend explains, by label."""
    markers: Mapping[str, int] = field(default_factory=dict)
    """The markers that the legend explains, by label. Methods then have only their colors."""
    has_key: bool = True
    more_inches: float = 0
    """The height that it needs beyond the usual."""

    @property
    def series(self) -> list[Series]:
        lines = (one for column in self.columns.values() for p in column for one in p.chart.series)
        return [line for line in lines if isinstance(line, Series) and line.points]


def published(drawn: FigureInputs, plot: Plot) -> Path:
    """Draws a figure, writes its files, and returns the PNG file.

    Raises:
        RecordError: if it cannot be written.
    """
    columns, rows = len(plot.columns), max(map(len, plot.columns.values()))
    width, height = PANEL_INCHES if len(drawn.colors) <= FEW else LARGE_INCHES
    width = width if columns == 1 else PAGE_INCHES
    figure = new_figure(height * rows + KEY_INCHES + plot.more_inches, width)
    grid = figure.subplots(rows, columns, squeeze=False, sharey="row")
    for column, (nodes, panels) in enumerate(plot.columns.items()):
        for row, panel in enumerate(panels):
            _draw(panel, grid[row, column], f"n = {nodes}" if columns > 1 and not row else "")
            if column:
                grid[row, column].set_ylabel("")
            if panel.chart.from_zero:
                from_zero([*grid[row]])
    if plot.has_key:
        _add_key(figure, _keys(drawn, plot))
    for axes in figure.axes:
        if drawn.comparison.titled(label := axes.get_ylabel()) != label:  # the names need room
            axes.set_ylabel(drawn.comparison.titled(re.sub(r" \(\w+ is better\)", "", label)))
    title = f"{drawn.comparison.titled(plot.title)}; n = {', '.join(map(str, drawn.sizes))}"
    figure.set_label(caption_of(title, plot.combination))
    figure.align_ylabels()
    path = drawn.folder / file_name(plot.name, plot.combination)
    publish(figure, path)
    return path


def _draw(panel: Panel, axes: Axes, heading: str) -> None:
    diverged = ", ".join(dict.fromkeys(arm.name for arm in panel.arms if arm.diverged))
    has_remark = any(isinstance(line, Remark) for line in panel.chart.series)
    panel.chart.plot_bare(axes, "" if diverged or has_remark else NOTHING)
    title = "; ".join(filter(None, [heading, diverged and f"{DIVERGED}: {diverged}"]))
    letters = int(axes.bbox.width / axes.figure.dpi * LETTERS_PER_INCH)
    axes.set_title(in_lines(title, letters), loc="left")
    if panel.places:
        axes.set_xlim(min(panel.places) / 1.2, max(panel.places) * 1.2)
        logarithmic(axes, "x")
    if panel.ticks:
        axes.set_xticks(panel.ticks)
    if panel.names is not None:
        turned = {"rotation": panel.rotation, "ha": "right", "rotation_mode": "anchor"}
        look: dict[str, Any] = turned if panel.rotation else {}
        axes.xaxis.set_visible(True)
        axes.set_xticks(range(len(panel.names)), panel.names, **look)
        axes.set_xlim(-0.5, max(1, len(panel.names)) - 0.5)


def _keys(drawn: FigureInputs, plot: Plot) -> dict[str, Line2D]:
    """Returns the legend's entries by label: the methods, the line styles, and other signs."""
    shown = {line.name for line in plot.series}
    keys = {
        name: stroke(color, **({} if plot.markers else marker(series_of(color), 1)))
        for name, color in drawn.colors.items()
        if name in shown
    }
    keys |= {label: stroke(INK, "", **marker(one, 1)) for label, one in plot.markers.items()}
    keys |= {label: stroke(INK, style) for label, style in plot.styles.items()}
    return keys | {label: key for line in plot.series for label, key in line.keys().items()}


def _add_key(figure: Figure, keys: Mapping[str, Line2D]) -> None:
    width = figure.get_figwidth()
    names = [in_lines(name, int((width - STROKE_INCHES) * LETTERS_PER_INCH)) for name in keys]
    widest = STROKE_INCHES + max(map(len, keys), default=0) / LETTERS_PER_INCH
    columns = min(len(keys), int(width / widest)) or 1
    figure.set_figheight(figure.get_figheight() + LINE_INCHES * -(-len(keys) // columns))
    figure.legend(list(keys.values()), names, loc="outside lower center", ncols=columns)
