"""The parts of a card, as the page sends them.

Each can draw itself and list its CSV rows.
"""

import io
import re
import textwrap
from collections.abc import Iterator
from itertools import islice, zip_longest
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import numpy as np

from p2pgan.inspect.pictures import (
    CHART_INCHES,
    Pixels,
    draw_line,
    draw_sheets,
    finish,
    key_above,
    key_columns,
    sheets_inches,
)
from p2pgan.inspect.text import number_text
from p2pgan.paper import (
    COLUMN_INCHES,
    INK,
    PAGE_INCHES,
    class_bars,
    class_bars_inches,
    color_bar,
    name_ticks,
    ramp,
    short,
)
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from matplotlib.figure import SubFigure

Cell = str | int | float | None
Rows = Iterator[dict[str, Cell]]
Number = int | float | None
SOME: Final = msgspec.Meta(min_length=1)

LINES_MAX: Final = 60
"""Lines of a drawn table that fill a page."""
_LINE_INCHES: Final = 0.145
_LETTERS_PER_INCH: Final = 18
_NUMBERED_MAX: Final = 12
"""Nodes of a matrix whose cells have room for numbers."""


def _kind(class_name: str) -> str:
    return class_name.removesuffix("Part").lower()


class CardPart(msgspec.Struct, frozen=True, kw_only=True, tag_field="kind", tag=_kind):
    """A piece of a card."""

    def inches_wide(self) -> float:
        return COLUMN_INCHES

    def inches(self) -> float:
        """The height of its drawing."""
        raise NotImplementedError

    def draw(self, figure: "SubFigure") -> None:
        raise NotImplementedError

    def data(self) -> Rows:
        """Its rows of the CSV file."""
        raise NotImplementedError

    def pngs(self) -> list[bytes]:
        """The pictures that it holds."""
        return []


def pixels_of(png: bytes) -> Pixels:
    from matplotlib.image import imread

    return imread(io.BytesIO(png), format="png")


def _check_shape(rows: list[list[Any]], height: int, width: int) -> None:
    if len(rows) != height or any(len(row) != width for row in rows):
        raise ValueError(f"expected {height} rows of {width} values")


class Table(CardPart, frozen=True):
    """Text and numbers; without a head, names and their values."""

    rows: list[list[Cell]]
    head: list[str] = []
    notes: list[list[str]] = []
    """The small print of each cell; a column of its own in the CSV file."""

    def __post_init__(self) -> None:
        _check_shape(self.rows, len(self.rows), len(self.head) or 2)

    def data(self) -> Rows:
        for row, notes in zip_longest(self.rows, self.notes, fillvalue=()):
            cells = dict(zip(self.head or ("name", "value"), row, strict=True))
            yield cells | {f"{name} note": n for name, n in zip(cells, notes, strict=False) if n}

    def inches_wide(self) -> float:
        return PAGE_INCHES if any(map(any, self.notes)) else COLUMN_INCHES

    def _wrapped(self) -> tuple[list[int], list[list[list[str]]]]:
        """Letters of each column, and the lines of each cell of the rows that fit a page."""
        texts = [[*map(printable, self.head)]] if self.head else []
        for row, notes in islice(zip_longest(self.rows, self.notes, fillvalue=()), LINES_MAX):
            pairs = zip_longest(map(_text, row), map(printable, notes))
            texts.append([", ".join(filter(None, pair)).replace(", (", " (") for pair in pairs])
        letters = int(_LETTERS_PER_INCH * self.inches_wide())
        widths = [min(letters, max(1, *map(len, column))) for column in zip(*texts, strict=True)]
        while sum(widths) + 2 * len(widths) > letters + 2 and max(widths) > 1:
            widths[widths.index(max(widths))] -= 1
        rows = [
            [
                textwrap.wrap(t, n, max_lines=8, placeholder="…") or [""]
                for t, n in zip(row, widths, strict=True)
            ]
            for row in texts
        ]
        return widths, rows[: (np.cumsum([max(map(len, row)) for row in rows]) <= LINES_MAX).sum()]

    def inches(self) -> float:
        return _LINE_INCHES * (sum(max(map(len, row)) for row in self._wrapped()[1]) + 2)

    def draw(self, figure: "SubFigure") -> None:
        widths, rows = self._wrapped()
        lefts = np.cumsum([0, *(width + 2 for width in widths)])
        are_numbers = [
            not any(isinstance(row[i], str) for row in self.rows) for i in range(len(widths))
        ]
        axes = figure.add_axes((0.01, 0, 0.98, 1), xlim=(0, max(1, lefts[-1] - 2)))
        y, rules = 0.3, [0.2]
        for row in rows:
            for lines, left, width, is_number in zip(row, lefts, widths, are_numbers, strict=False):
                x, side = (left + width, "right") if is_number else (left, "left")
                for below, line in enumerate(lines):
                    axes.text(x, y + below + 0.8, line, ha=side)
            y += max(map(len, row))
            if self.head and row is rows[0]:
                rules.append(y + 0.15)
                y += 0.25
        axes.hlines([*rules, y + 0.2], 0, lefts[-1], color=INK, linewidth=0.5)
        if more := len(self.rows) + bool(self.head) - len(rows):
            axes.text(0, y + 1.15, f"and {more:,} more; the CSV file has all rows")
        axes.set_ylim(self.inches() / _LINE_INCHES, 0)
        axes.set_axis_off()


def _text(cell: Cell) -> str:
    if isinstance(cell, str):
        return printable(cell)
    return f"{cell:,}" if isinstance(cell, int) else "-" if cell is None else number_text(cell)


class Series(msgspec.Struct, frozen=True):
    name: str
    points: list[tuple[Number, Number, Number, Number]]
    """Place on the x-axis, mean, least and greatest."""


class Chart(CardPart, frozen=True):
    """Curves with their bands, and named levels."""

    x: str
    y: str
    series: list[Series]
    levels: dict[str, float] = {}
    log: bool = False

    def data(self) -> Rows:
        for series in self.series:
            for point in series.points:
                values = zip((self.x, "mean", "least", "greatest"), point, strict=True)
                yield {"curve": f"{self.y} {series.name}".strip(), **dict(values)}
        for name, level in self.levels.items():
            yield {"curve": f"{self.y} {name}", "mean": level}

    def inches(self) -> float:
        names = [*(series.name for series in self.series if series.name), *self.levels]
        return CHART_INCHES + 0.25 + 0.17 * -(-len(names) // key_columns(names))

    def draw(self, figure: "SubFigure") -> None:
        inch, names = 1 / self.inches(), list[str]()
        axes = figure.add_axes((0.16, 0.4 * inch, 0.8, (CHART_INCHES - 0.22) * inch))
        # Both networks of a run among others have the run's color.
        runs = [re.sub(" [GD]$", "", series.name) for series in self.series]
        for run, series in zip(runs, self.series, strict=True):
            style = "--" if series.name.split()[-1:] == ["D"] else "-"
            draw_line(axes, series.points, [*dict.fromkeys(runs)].index(run), style)
            if len(axes.lines) > len(names):
                names.append(short(series.name, 56))
        for name, level in self.levels.items():
            axes.axhline(level, color=INK, linestyle=":", linewidth=0.9)
            names.append(short(name))
        finish(axes, "", x=short(self.x), y=short(self.y), log=self.log and axes.dataLim.y0 > 0)
        if named := [line for line, name in zip(axes.lines, names, strict=True) if name]:
            key_above(axes, named, [name for name in names if name])


class Sheet(msgspec.Struct, frozen=True):
    label: str
    image: bytes
    address: str = ""
    """The picture's URL, relative to the page."""


class Samples(CardPart, frozen=True):
    """Sheets of generated images, side by side."""

    sheets: Annotated[list[Sheet], SOME]

    def data(self) -> Rows:
        return ({"samples": sheet.label, "address": sheet.address} for sheet in self.sheets)

    def pngs(self) -> list[bytes]:
        return [sheet.image for sheet in self.sheets]

    def _grid(self) -> tuple[list[tuple[str, Pixels]], int]:
        lines = -(-len(self.sheets) // 6)
        sheets = [(sheet.label, pixels_of(sheet.image)) for sheet in self.sheets]
        return sheets, -(-len(sheets) // lines)

    def inches(self) -> float:
        return sheets_inches(*self._grid())

    def draw(self, figure: "SubFigure") -> None:
        draw_sheets(figure, *self._grid())


class Classes(CardPart, frozen=True):
    """How many images of each class each node holds."""

    nodes: Annotated[list[str], SOME]
    classes: list[str]
    counts: list[list[int | float]]

    def __post_init__(self) -> None:
        _check_shape(self.counts, len(self.nodes), len(self.classes))

    def data(self) -> Rows:
        for node, counts in zip(self.nodes, self.counts, strict=True):
            for name, count in zip(self.classes, counts, strict=True):
                yield {"node": node, "class": name, "images": count}

    def inches(self) -> float:
        return class_bars_inches(len(self.nodes), self.classes)

    def draw(self, figure: "SubFigure") -> None:
        class_bars(figure.add_subplot(), self.nodes, self.classes, np.array(self.counts))


class Matrix(CardPart, frozen=True):
    """A value for each sender (row) and receiver (column)."""

    what: str
    ids: Annotated[list[str], SOME]
    values: list[list[Number]]

    def __post_init__(self) -> None:
        _check_shape(self.values, len(self.ids), len(self.ids))

    def data(self) -> Rows:
        for sender, values in zip(self.ids, self.values, strict=True):
            for receiver, value in zip(self.ids, values, strict=True):
                yield {"sender": sender, "receiver": receiver, self.what: value}

    def inches(self) -> float:
        return 0.85 * COLUMN_INCHES

    def draw(self, figure: "SubFigure") -> None:
        from matplotlib.cm import ScalarMappable
        from matplotlib.colors import PowerNorm
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path
        from matplotlib.ticker import EngFormatter

        values_NN, ends = np.nan_to_num(np.array(self.values, float)), (-0.5, len(self.ids) - 0.5)
        axes = figure.add_subplot(xlim=ends, ylim=ends[::-1], xlabel="receiver", ylabel="sender")
        scale = PowerNorm(0.5, 0, max(values_NN.max(), 0) or 1, clip=True)
        tones_NN = np.where(values_NN != 0, np.round(31 * scale(values_NN)) / 31, -1)
        corners = np.array([(-0.5, -0.5), (0.5, -0.5), (0.5, 0.5), (-0.5, 0.5)])
        for tone in np.unique(tones_NN[tones_NN >= 0]):  # one path for all cells of a tone
            cells = np.argwhere(tone == tones_NN.T)[:, None] + corners
            path = Path.make_compound_path_from_polys(cells)
            axes.add_artist(PathPatch(path, color=ramp()(tone), linewidth=0, in_layout=False))
        brief = EngFormatter(sep="")
        for row, column in np.argwhere(values_NN) if len(self.ids) <= _NUMBERED_MAX else ():
            value, ink = values_NN[row, column], "white" if tones_NN[row, column] > 0.45 else INK
            text = brief(float(f"{value:.2g}")) if value >= 1000 else f"{round(value, 2):.3g}"
            axes.text(column, row, text, color=ink, ha="center", va="center", fontsize=6.5)
        for axis in (axes.xaxis, axes.yaxis):
            name_ticks(axis, [short(name, 12) for name in self.ids], 16)
        axes.tick_params("x", rotation=90 * (max(map(len, self.ids)) > 2))
        axes.spines[:].set_visible(True)
        color_bar(axes, ScalarMappable(scale, ramp()), label=short(self.what, 40))
