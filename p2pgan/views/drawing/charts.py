"""Line charts, heat maps and timelines. Each draws itself with matplotlib, and lists its data."""

import io
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final, Self

import msgspec
import numpy as np
from msgspec.structs import replace

from p2pgan.paper import (
    CLASS_COLORS,
    COLUMN_INCHES,
    HATCHES,
    INK,
    PAGE_INCHES,
    PRINT_DPI,
    color_bar,
    marker,
    name_ticks,
    new_figure,
    ramp,
    short,
    styled,
)
from p2pgan.views.pictures import NOTHING, Pixels, draw_line, finish, from_zero, stroke

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure, SubFigure
    from matplotlib.lines import Line2D

Cell = str | int | float | None
CsvRows = Iterator[dict[str, Cell]]
Number = int | float | None
SOME: Final = msgspec.Meta(min_length=1)

Span = tuple[float, float]

CHART_INCHES: Final = 1.5
"""The height of a panel with curves."""

FAULT: Final = "#8f5a00"
"""The color of a simulated fault."""

_NUMBERED_MAX: Final = 12
"""Nodes of a matrix whose cells have room for numbers."""

_DIAMOND: Final[Mapping[str, Any]] = {
    "marker": "D",
    "markersize": 6.5,
    "fillstyle": "none",
    "linestyle": "",
}

_SIGNS: Final[Mapping[str, dict[str, Any]]] = {
    "suspected": {"marker": "^", "color": FAULT, "label": "suspected by a peer"},
    "recovered": {"marker": "o", "color": "#00755a", "label": "answered again"},
    "lost": {"marker": "x", "color": "#b23c00", "label": "lost by a peer"},
    "refused": {"marker": "|", "color": "#b23c00", "label": "refused by a peer"},
    "stuck": {"marker": "s", "color": FAULT, "label": "stuck in training"},
    "failed": {"marker": "d", "color": "#b23c00", "label": "reported a failure"},
}
"""The symbol of each kind of incident."""


class Drawing(msgspec.Struct, frozen=True, kw_only=True, tag_field="kind"):
    """The description of a table, chart or picture."""

    def inches_wide(self) -> float:
        return COLUMN_INCHES

    def inches(self) -> float:
        """Returns its height."""
        raise NotImplementedError

    def draw(self, figure: SubFigure) -> None:
        raise NotImplementedError

    def data(self) -> CsvRows:
        """Yields its data as CSV rows, each a dictionary by column name."""
        raise NotImplementedError

    def pngs(self) -> list[bytes]:
        """Returns the images that are embedded in it."""
        return []


@styled()
def figure_of(drawings: Sequence[Drawing], caption: str = "") -> Figure:
    """Returns a figure with these drawings, one below the other."""
    heights = [one.inches() for one in drawings]
    figure = new_figure(sum(heights), max(one.inches_wide() for one in drawings), caption)
    figure.set_dpi(PRINT_DPI)
    places = figure.subfigures(len(heights), squeeze=False, height_ratios=heights, hspace=0)
    for drawing, place in zip(drawings, places.flat, strict=True):
        drawing.draw(place)
    return figure


def check_shape(rows: list[list[Any]], height: int, width: int) -> None:
    if len(rows) != height or any(len(row) != width for row in rows):
        raise ValueError(f"expected {height} rows of {width} values")


def pixels_of(png: bytes) -> Pixels:
    from matplotlib.image import imread

    return imread(io.BytesIO(png), format="png")


class Line(msgspec.Struct, frozen=True):
    name: str
    points: list[tuple[Number, Number, Number, Number]]
    """The points, each as (x, mean, minimum, maximum). Those that are not finite are skipped."""

    @classmethod
    def plain(cls, name: str, points: Iterable[tuple[Number, Number]]) -> Self:
        """Returns a line without a band, through points of (x, y)."""
        return cls(name, [(x, y, y, y) for x, y in points])

    def plot(self, axes: Axes, number: int) -> None:
        """Draws it with the color and marker of this `number`. A discriminator's is dashed."""
        draw_line(axes, self.points, number, "--" if self.name.split()[-1:] == ["D"] else "-")


class Series(Line, frozen=True, kw_only=True):
    """A curve that brings its own look. Its subclasses show the same points in other ways."""

    color: str
    marker: int = 0
    style: str = "-"

    def plot(self, axes: Axes, number: int) -> None:
        del number
        if self.points:
            self._plot(axes, *np.array(self.points, float).T)

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        draw_line(axes, np.transpose(columns).tolist(), self.marker, self.style, self.color)

    @property
    def look(self) -> dict[str, Any]:
        return {"color": self.color, **marker(self.marker, 1)}

    def keys(self) -> dict[str, Line2D]:
        """Returns what the legend must explain besides its color, by label."""
        return {}


class Bars(Series, frozen=True):
    """Points with a bar from their minimum to their maximum. Without a `style`, none are joined."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        x, middle, low, high = columns
        lengths = [middle - low, high - middle]
        axes.errorbar(x, middle, lengths, capsize=2, linestyle=self.style, **self.look)


class Level(Series, frozen=True):
    """A dashed horizontal line through its one point, with markers at both ends."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        axes.axhline(columns[1][0], 0.02, 0.98, linestyle="--", linewidth=0.9, **self.look)


class Backdrop(Series, frozen=True):
    """A plain line behind all others."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        axes.plot(*columns[:2], color=self.color, zorder=1)


class Box(Series, frozen=True):
    """A box plot of points that share their x, with a dot for each."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        from matplotlib.patches import Rectangle  # `Axes.boxplot` would bring pyplot

        x, values, color = columns[0][0], columns[1], self.color
        left, right = x - 0.28, x + 0.28
        lowest, low, middle, high, highest = np.percentile(values, [0, 25, 50, 75, 100]).tolist()
        axes.add_patch(Rectangle((left, low), right - left, high - low, fill=False, color=color))
        axes.plot([left, right], [middle, middle], color=color, linewidth=1.5)
        for quartile, extreme in ((low, lowest), (high, highest)):
            axes.plot([x, x], [quartile, extreme], color=color, linewidth=1)
        # The golden ratio spreads any number of dots evenly, and the same at every drawing.
        side = x + 0.36 * (np.arange(len(values)) * 0.618 % 1 - 0.5)
        axes.plot(side, values, ".", color=color, alpha=0.45, markersize=4)


class LastStepMark(Series, frozen=True):
    """A diamond for a value after the last step. For 0, it stands at the floor of the chart."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        x, y = columns[:2]
        if y[0] != 0:
            axes.plot(x, y, color=self.color, **_DIAMOND)
            axes.plot(x, y, linestyle="", **self.look)
        else:
            axes.plot(x, [0.0], color=self.color, **_DIAMOND, **_at_floor(axes))

    def keys(self) -> dict[str, Line2D]:
        return {"after the last step": stroke(INK, **_DIAMOND)}


class Zeros(Series, frozen=True):
    """Hollow markers at the floor of a logarithmic chart. Their size grows with `marker`, so that
    several at one place stay visible."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        x = columns[0][:: 1 + len(self.points) // 12]
        axes.plot(x, 0 * x, **self.look, **_at_floor(axes))

    @property
    def look(self) -> dict[str, Any]:
        return {**_DIAMOND, "color": self.color, "marker": "v", "markersize": 4 + 2.5 * self.marker}

    def keys(self) -> dict[str, Line2D]:
        return {f"{self.name}: 0": stroke(**self.look)}


class Moments(Series, frozen=True):
    """A thin vertical line at each x."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        for x in columns[0]:
            axes.axvline(x, color=self.color, linestyle=":", linewidth=0.6)

    def keys(self) -> dict[str, Line2D]:
        return {self.name: stroke(self.color, ":")}


class Remark(Series, frozen=True):
    """Its name, written downward from the top of the chart at its one x."""

    def _plot(self, axes: Axes, *columns: np.ndarray) -> None:
        look: dict[str, Any] = {"rotation": 90, "ha": "center", "va": "top", "color": self.color}
        axes.text(columns[0][0], 0.98, self.name, transform=axes.get_xaxis_transform(), **look)


def _at_floor(axes: Axes) -> dict[str, Any]:
    """Returns the arguments with which y = 0 is the bottom of `axes`, whatever its limits are."""
    return {"transform": axes.get_xaxis_transform(), "clip_on": False}


class Chart(Drawing, frozen=True, tag="chart"):
    """Curves with a band from their minimum to their maximum."""

    x: str
    y: str
    series: list[Line]
    levels: Mapping[str, float] = {}
    """Horizontal lines, by name."""
    moments: Mapping[str, float] = {}
    """Vertical lines, by name."""
    faults: Sequence[Span] = ()
    """The shaded parts of the horizontal axis."""
    log: bool = False
    from_zero: bool = False

    def against(self, x: str, convert: Callable[[Any], float]) -> Self:
        """Returns the chart with the horizontal axis `x`, to which `convert` maps its own."""
        return replace(
            self,
            x=x,
            series=[
                Line(line.name, [(convert(at), *rest) for at, *rest in line.points])  # type: ignore[misc]
                for line in self.series
            ],
            moments={name: convert(at) for name, at in self.moments.items()},
            faults=[(convert(begin), convert(end)) for begin, end in self.faults],
        )

    def data(self) -> CsvRows:
        for series in self.series:
            for point in series.points:
                values = zip((self.x, "mean", "least", "greatest"), point, strict=True)
                yield {"curve": f"{self.y} {series.name}".strip(), **dict(values)}
        for name, level in self.levels.items():
            yield {"curve": f"{self.y} {name}", "mean": level}

    def _key_shape(self) -> tuple[int, int]:
        """Returns the most rows of the legend, and its columns."""
        names = [*(line.name for line in self.series), *self.levels, *self.moments]
        names = [*filter(None, names), *["faults"] * bool(self.faults)]
        columns = max(1, 72 // (8 + max(map(len, names), default=0)))
        return -(-len(names) // columns), columns

    def inches(self) -> float:
        return CHART_INCHES + 0.3 + 0.17 * max(1, self._key_shape()[0])

    def draw(self, figure: SubFigure) -> None:
        inch = 1 / self.inches()
        self.plot(figure.add_axes((0.16, 0.4 * inch, 0.8, (CHART_INCHES - 0.17) * inch)))

    def plot(self, axes: Axes) -> None:
        """Draws the chart into `axes`, with its legend above them."""
        if keys := self.plot_bare(axes, next(iter(self.moments), NOTHING)):
            place: dict[str, Any] = {"loc": "lower right", "bbox_to_anchor": (1, 1), "borderpad": 0}
            axes.legend(*zip(*keys, strict=True), ncols=self._key_shape()[1], **place)

    def plot_bare(self, axes: Axes, empty: str) -> list[tuple[Any, str]]:
        """Draws the chart, or the text `empty` if it has no data. Returns its legend's entries."""
        keys: list[tuple[Any, str]] = []
        # When several runs share a chart, both networks of a run get the run's color.
        runs = [re.sub(" [GD]$", "", line.name) for line in self.series]
        for run, line in zip(runs, self.series, strict=True):
            drawn = len(axes.lines)
            line.plot(axes, [*dict.fromkeys(runs)].index(run))
            keys += [(one, short(line.name, 56)) for one in axes.lines[drawn:] if line.name]
        if axes.lines:
            keys += self._plot_marks(axes)
        is_log = self.log and axes.dataLim.y0 > 0
        finish(axes, "", x=short(self.x, 40), y=short(self.y, 30), log=is_log, empty=empty)
        if self.from_zero:
            from_zero([axes])
        return keys

    def _plot_marks(self, axes: Axes) -> Iterator[tuple[Any, str]]:
        """Draws the levels, moments and faults, and yields their entries for the legend."""
        for name, level in self.levels.items():
            yield axes.axhline(level, color=INK, linestyle=":", linewidth=0.9), short(name)
        for name, at in self.moments.items():
            yield axes.axvline(at, color=INK, linestyle="-."), short(name)
        shades = [axes.axvspan(*span, color=FAULT, alpha=0.12, linewidth=0) for span in self.faults]
        yield from ((shade, "faults") for shade in shades[:1])


class Matrix(Drawing, frozen=True, tag="matrix"):
    """A heat map with a value for each pair of nodes."""

    what: str
    ids: Annotated[list[str], SOME]
    values: list[list[Number]]
    rows: str = "sender"
    columns: str = "receiver"

    def __post_init__(self) -> None:
        check_shape(self.values, len(self.ids), len(self.ids))

    def data(self) -> CsvRows:
        for row, values in zip(self.ids, self.values, strict=True):
            for column, value in zip(self.ids, values, strict=True):
                yield {self.rows: row, self.columns: column, self.what: value}

    def inches(self) -> float:
        return 0.85 * COLUMN_INCHES

    def draw(self, figure: SubFigure) -> None:
        from matplotlib.cm import ScalarMappable
        from matplotlib.colors import PowerNorm
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path
        from matplotlib.ticker import EngFormatter, MaxNLocator

        values_NN, ends = np.nan_to_num(np.array(self.values, float)), (-0.5, len(self.ids) - 0.5)
        axes = figure.add_subplot(xlim=ends, ylim=ends[::-1], xlabel=self.columns, ylabel=self.rows)
        most = max(values_NN.max(), 0) or 1
        scale = PowerNorm(0.5, 0, most, clip=True)
        tones_NN = np.where(values_NN != 0, np.round(31 * scale(values_NN)) / 31, -1)
        corners = np.array([(-0.5, -0.5), (0.5, -0.5), (0.5, 0.5), (-0.5, 0.5)])
        for tone in np.unique(tones_NN[tones_NN >= 0]):  # one path for all cells of a tone
            cells = np.argwhere(tone == tones_NN.T)[:, None] + corners
            path = Path.make_compound_path_from_polys(cells)
            axes.add_artist(PathPatch(path, color=ramp()(tone), linewidth=0, in_layout=False))
        brief = EngFormatter(sep="")
        if len(self.ids) <= _NUMBERED_MAX:
            for row, column in np.argwhere(values_NN):
                value = values_NN[row, column]
                ink = "white" if tones_NN[row, column] > 0.45 else INK
                text = brief(float(f"{value:.2g}")) if value >= 1000 else f"{round(value, 2):.3g}"
                axes.text(
                    int(column), int(row), text, color=ink, ha="center", va="center", fontsize=6.5
                )
        for axis in (axes.xaxis, axes.yaxis):
            name_ticks(axis, [short(name, 12) for name in self.ids], 16)
        axes.tick_params("x", rotation=90 * (max(map(len, self.ids)) > 2))
        axes.spines[:].set_visible(True)
        # The scale is clipped, so a tick beyond its end would be drawn onto the last one.
        ticks = [tick for tick in MaxNLocator(5).tick_values(0, most) if tick <= most]
        color_bar(axes, ScalarMappable(scale, ramp()), label=short(self.what, 40), ticks=ticks)


class NodeLanes(Drawing, frozen=True, tag="lanes"):
    """A timeline with a lane for each node."""

    x: str
    end: float
    lives: dict[str, list[Span]]
    """When each node that has a lane was running."""
    faults: list[tuple[str, str, Span]]
    """The node, name and time of each simulated fault."""
    incidents: list[tuple[str, str, float]]
    """The kind, node and time of each incident."""

    def inches_wide(self) -> float:
        return PAGE_INCHES

    def inches(self) -> float:
        return 0.85 + 0.2 * len(self.lives)

    def draw(self, figure: SubFigure) -> None:
        axes = figure.add_subplot(xlabel=self.x, ylabel="node", ylim=(len(self.lives) - 0.5, -0.5))
        lane = {node: number for number, node in enumerate(self.lives)}
        lives = [(lane[node], *life) for node in lane for life in self.lives[node]]
        axes.hlines(*np.reshape(lives, (-1, 3)).T, color="#9aa3b2", zorder=1)
        for number, name in enumerate(sorted({name for _, name, _ in self.faults})):
            spans = [(lane[node], *span) for node, one, span in self.faults if one == name]
            y, begin, end = np.transpose(spans)
            look: dict[str, Any] = {
                "color": CLASS_COLORS[number % 10],
                "hatch": HATCHES[number % 10],
            }
            axes.barh(y, end - begin, 0.6, begin, label=short(name), ec=INK, lw=0.3, **look)
        for kind, look in _SIGNS.items():
            if points := [(at, lane[node]) for one, node, at in self.incidents if one == kind]:
                axes.plot(
                    *np.transpose(points), linestyle="", markersize=4, fillstyle="none", **look
                )
        axes.set_xlim(0, 1.01 * self.end or 1)
        name_ticks(axes.yaxis, [*lane], len(lane))
        axes.legend(loc="lower left", bbox_to_anchor=(0, 1), ncols=8, handlelength=1.3)
