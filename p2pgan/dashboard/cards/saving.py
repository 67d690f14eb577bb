"""Exports a card as SVG, PDF, PNG or CSV. No run is read, and nothing is stored."""

import csv
import io
import re
import textwrap
from collections.abc import Iterator
from itertools import islice, zip_longest
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
import numpy as np
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.inspect.pictures import (
    CHART_INCHES,
    Pixels,
    draw_line,
    draw_sheets,
    finish,
    key_above,
    key_columns,
    sheets_inches,
    stroke,
)
from p2pgan.paper import (
    AMOUNTS,
    COLUMN_INCHES,
    INK,
    PAGE_INCHES,
    PRINT_DPI,
    SCORES,
    class_bars,
    class_bars_inches,
    color_bar,
    name_ticks,
    new_figure,
    ramp,
    rendered,
    short,
    styled,
)
from p2pgan.text.escaping import csv_cell, printable
from p2pgan.text.wording import number_text

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import SubFigure


# The parts of a card, as the page sends them.
#
# Each can draw itself and list its CSV rows.

Cell = str | int | float | None
CsvRows = Iterator[dict[str, Cell]]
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
    """One table, chart or picture of a dashboard panel ("card") that the user is exporting.

    Each subclass can draw itself with matplotlib, and list its data as CSV rows.
    """

    def inches_wide(self) -> float:
        return COLUMN_INCHES

    def inches(self) -> float:
        """Returns the height of this part in the exported figure, in inches."""
        raise NotImplementedError

    def draw(self, figure: "SubFigure") -> None:
        raise NotImplementedError

    def data(self) -> CsvRows:
        """Yields this part's data as CSV rows, each a dictionary by column name."""
        raise NotImplementedError

    def pngs(self) -> list[bytes]:
        """Returns the PNG images that are embedded in this part."""
        return []


def pixels_of(png: bytes) -> Pixels:
    from matplotlib.image import imread

    return imread(io.BytesIO(png), format="png")


def _check_shape(rows: list[list[Any]], height: int, width: int) -> None:
    if len(rows) != height or any(len(row) != width for row in rows):
        raise ValueError(f"expected {height} rows of {width} values")


class TablePart(CardPart, frozen=True):
    """A table to export. Without column titles (`head`), each row is a name and a value."""

    rows: list[list[Cell]]
    head: list[str] = []
    notes: list[list[str]] = []
    """The small print of each cell; a column of its own in the CSV file."""

    def __post_init__(self) -> None:
        _check_shape(self.rows, len(self.rows), len(self.head) or 2)

    def data(self) -> CsvRows:
        for row, notes in zip_longest(self.rows, self.notes, fillvalue=()):
            cells = dict(zip(self.head or ("name", "value"), row, strict=True))
            yield cells | {f"{name} note": n for name, n in zip(cells, notes, strict=False) if n}

    def inches_wide(self) -> float:
        return PAGE_INCHES if any(map(any, self.notes)) else COLUMN_INCHES

    def _wrapped(self) -> tuple[list[int], list[list[list[str]]]]:
        """Returns each column's width in characters, and the rows with their cells wrapped.

        Rows beyond a total of `LINES_MAX` lines are left out.
        """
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


class ChartSeries(msgspec.Struct, frozen=True):
    name: str
    points: list[tuple[Number, Number, Number, Number]]
    """The points, each as (x, mean, minimum, maximum)."""


class ChartPart(CardPart, frozen=True):
    """A line chart to export: curves with min-max bands, and labeled horizontal reference lines."""

    x: str
    y: str
    series: list[ChartSeries]
    levels: dict[str, float] = {}
    log: bool = False

    def data(self) -> CsvRows:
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
        # When several runs share a chart, both networks of a run get the run's color.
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
    node: str = ""
    iterations: int | None = None
    fid: float | None = None


class SamplesPart(CardPart, frozen=True):
    """Labeled grids of generated images to export, drawn side by side."""

    sheets: Annotated[list[Sheet], SOME]

    def data(self) -> CsvRows:
        return ({"iteration": s.iterations, "node": s.node, "FID": s.fid} for s in self.sheets)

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


class ClassesPart(CardPart, frozen=True):
    """The number of images of each class that each node holds."""

    nodes: Annotated[list[str], SOME]
    classes: list[str]
    counts: list[list[int | float]]

    def __post_init__(self) -> None:
        _check_shape(self.counts, len(self.nodes), len(self.classes))

    def data(self) -> CsvRows:
        for node, counts in zip(self.nodes, self.counts, strict=True):
            for name, count in zip(self.classes, counts, strict=True):
                yield {"node": node, "class": name, "images": count}

    def inches(self) -> float:
        return class_bars_inches(len(self.nodes), self.classes)

    def draw(self, figure: "SubFigure") -> None:
        class_bars(figure.add_subplot(), self.nodes, self.classes, np.array(self.counts))


class MatrixPart(CardPart, frozen=True):
    """A heat map to export, with one traffic value for each sender (row) and receiver (column)."""

    what: str
    ids: Annotated[list[str], SOME]
    values: list[list[Number]]

    def __post_init__(self) -> None:
        _check_shape(self.values, len(self.ids), len(self.ids))

    def data(self) -> CsvRows:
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
        if len(self.ids) <= _NUMBERED_MAX:
            for row, column in np.argwhere(values_NN):
                value, ink = (
                    values_NN[row, column],
                    "white" if tones_NN[row, column] > 0.45 else INK,
                )
                text = brief(float(f"{value:.2g}")) if value >= 1000 else f"{round(value, 2):.3g}"
                axes.text(column, row, text, color=ink, ha="center", va="center", fontsize=6.5)
        for axis in (axes.xaxis, axes.yaxis):
            name_ticks(axis, [short(name, 12) for name in self.ids], 16)
        axes.tick_params("x", rotation=90 * (max(map(len, self.ids)) > 2))
        axes.spines[:].set_visible(True)
        color_bar(axes, ScalarMappable(scale, ramp()), label=short(self.what, 40))


# The overlay map.
#
# Positions and sizes are the page's, in its pixels.

Length = Annotated[float, msgspec.Meta(gt=0)]

_COLUMN_PX = 800
"""The labels of a wider map would be too small in one column."""


class Label(msgspec.Struct, frozen=True):
    text: str
    x: float
    y: float
    size: Length = 12
    inside: bool = False


class MapNode(msgspec.Struct, frozen=True):
    id: str
    x: float
    y: float
    radius: Length
    state: str
    corners: list[tuple[float, float]] | None = None
    """The polygon of the state's symbol at radius 1; `None`: a disc."""
    hollow: bool = False
    trouble: str | None = None
    """The node's problem, such as `dead`, `stuck` or `diverged`."""
    value: float | None = None
    share: float | None = None
    """Its position on the color scale: 0 is the best, 1 the worst."""
    label: Label | None = None
    image: bytes | None = None

    @property
    def has_marker(self) -> bool:
        """Whether to draw the symbol for the node's state, such as a cross for a dead node.

        If the node is shown as a sample image, the symbol is drawn only if that state is a problem.
        """
        return not self.image or self.trouble == self.state

    def look(self) -> dict[str, Any]:
        """Returns the matplotlib marker arguments that draw the symbol for the node's state."""
        shape = [(x, -y) for x, y in (*self.corners, self.corners[0])] if self.corners else "o"
        return {"marker": shape, "fillstyle": "none" if self.hollow else "full"}


class MapPart(CardPart, frozen=True):
    """The graph of nodes to export, as far as it is visible in the browser, with its legend."""

    width: Length
    height: Length
    nodes: Annotated[list[MapNode], SOME]
    edges: list[tuple[float, float, float, float, float, float]]
    """Quadratic curves: start, control point and end."""
    links: list[tuple[int, int]]
    """Edges as pairs of indices into `nodes`."""
    by: str | None = None
    span: tuple[float, float] | None = None
    """The values at the best and the worst end of the scale."""

    def __post_init__(self) -> None:
        if not all(0 <= end < len(self.nodes) for link in self.links for end in link):
            raise ValueError(f"expected links between {len(self.nodes)} nodes")

    def data(self) -> CsvRows:
        neighbors: list[list[str]] = [[] for _ in self.nodes]
        for a, b in self.links:
            neighbors[a].append(self.nodes[b].id)
            neighbors[b].append(self.nodes[a].id)
        for node, names in zip(self.nodes, neighbors, strict=True):
            value = {self.by: node.value} if self.by else {}
            place = {"x": round(node.x, 1), "y": round(node.y, 1)}
            yield {
                "node": node.id,
                "state": node.trouble or node.state,
                **value,
                **place,
                "neighbors": " ".join(names),
            }

    def pngs(self) -> list[bytes]:
        return [node.image for node in self.nodes if node.image]

    def _frame(self) -> tuple[float, float, float, float]:
        """Returns the (left, top, width, height) of the drawn graph's bounding box, in
        pixels."""
        boxes = [(node.x, node.y, 1.4 * node.radius, 1.4 * node.radius) for node in self.nodes]
        boxes += [(x, y, 0, 0) for edge in self.edges for x, y in (edge[:2], edge[4:])]
        for label in filter(None, (node.label for node in self.nodes)):
            boxes.append((label.x, label.y, 0.32 * label.size * len(label.text), label.size))
        centers, halves = np.hsplit(np.array(boxes), 2)
        low = np.maximum((centers - halves).min(0) - 4, 0)
        high = np.minimum((centers + halves).max(0) + 4, (self.width, self.height))
        width, height = np.maximum(high - low, 1)
        wide = max(width, height, 300)
        return low[0] - (wide - width) / 2, low[1], wide, height

    def _keys(self) -> dict[str, dict[str, Any]]:
        return {short(node.state): node.look() for node in self.nodes if node.has_marker}

    def _key_inches(self) -> float:
        return 0.1 + 0.17 * -(-len(self._keys()) // 3) + 0.27 * bool(self.span)

    def inches_wide(self) -> float:
        return COLUMN_INCHES if self._frame()[2] <= _COLUMN_PX else PAGE_INCHES

    def inches(self) -> float:
        *_, width, height = self._frame()
        return self.inches_wide() * height / width + self._key_inches()

    def draw(self, figure: "SubFigure") -> None:
        from matplotlib.cm import ScalarMappable
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path

        left, top, width, height = self._frame()
        inch = 1 / self.inches()
        foot = self._key_inches() * inch
        axes = figure.add_axes((0, foot, 1, 1 - foot))
        codes = [Path.MOVETO, Path.CURVE3, Path.CURVE3] * len(self.edges)
        edges = Path(np.reshape(self.edges, (-1, 2)), codes)
        weight = 0.25 + 0.75 * min(1, 200 / max(1, len(self.edges)))  # fade dense edges
        lines = PathPatch(
            edges, fill=False, color="#8a93a0", lw=0.6 * weight, alpha=weight, zorder=0
        )
        axes.add_artist(lines)
        points_per_px = 72 * self.inches_wide() / width
        for node in self.nodes:
            self._draw_node(axes, node, points_per_px)
        axes.set(xlim=(left, left + width), ylim=(top + height, top))
        axes.set_axis_off()
        if keys := self._keys():
            marks = [stroke(INK, "", markersize=5, **look) for look in keys.values()]
            figure.legend(marks, list(keys), loc="lower center", ncols=3, handlelength=1)
        if self.span and self.span[0] != self.span[1]:
            place = figure.add_axes((0.3, foot - 0.14 * inch, 0.4, 0.07 * inch))
            bar = color_bar(axes, ScalarMappable(cmap=ramp(SCORES)), cax=place, location="bottom")
            best, worst = map(number_text, self.span)
            names = [f"{best} (better)", short(self.by or ""), f"{worst} (worse)"]
            bar.set_ticks([0, 0.5, 1], labels=names)
            place.tick_params(length=0)

    def _draw_node(self, axes: "Axes", node: MapNode, points_per_px: float) -> None:
        from matplotlib.patches import Rectangle

        plain = "white" if self.by else AMOUNTS[0]
        color = plain if node.share is None else ramp(SCORES)(node.share)
        x, y, r = node.x, node.y, node.radius
        if node.image:
            axes.add_artist(Rectangle((x - r, y - r), 2 * r, 2 * r, facecolor=color))
            r *= 0.86
            box = (x - r, x + r, y + r, y - r)
            face = axes.imshow(pixels_of(node.image), extent=box, aspect="auto", zorder=1.5)
            face.set(interpolation="none", alpha=0.4 if node.has_marker else 1)
            r, color = r / 2.5, INK
        if node.has_marker:
            size = 2 * r * np.abs(node.corners or 1).max() * points_per_px
            axes.plot(x, y, color=color, ms=size, mec=INK, mew=0.3, **node.look())
        if label := node.label:
            ink = "white" if label.inside and (node.share or 0) > 0.75 else INK
            text = axes.text(label.x, label.y, short(label.text, 40), color=ink, clip_on=True)
            text.set(
                ha="center", va="center_baseline", size=min(8, 1.25 * label.size * points_per_px)
            )


# The card and its files.

PATH: Final = "/api/figure"

BYTES_MAX: Final = 32_000_000
PIXELS_MAX: Final = 32_000_000
"""Limit for all pictures of a card together."""
INCHES_MAX: Final = 100

_TYPES: Final = {
    "svg": "image/svg+xml",
    "pdf": "application/pdf",
    "png": "image/png",
    "csv": "text/csv",
}


class Card(msgspec.Struct, frozen=True):
    """The body of an export request: the parts of a dashboard panel, and the file format."""

    format: Literal["svg", "pdf", "png", "csv"]
    parts: Annotated[
        list[TablePart | ChartPart | SamplesPart | ClassesPart | MatrixPart | MapPart],
        msgspec.Meta(min_length=1),
    ]
    caption: str = ""


async def answer(request: Request) -> Response:
    """Handles an export request: renders the posted dashboard panel as SVG, PDF, PNG or CSV."""
    kind = request.headers.get("content-type", "").partition(";")[0]
    if kind != "application/json":  # no form of another site can send this type
        raise HTTPException(415, f"expected `application/json`, got `{kind[:40]}`")
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        _check(len(body), BYTES_MAX, "bytes")
    try:
        card = msgspec.json.decode(body, type=Card)
        file = await run_in_threadpool(_csv if card.format == "csv" else _figure, card)
    except (msgspec.DecodeError, ValueError, OverflowError, OSError, SyntaxError) as error:
        # Pillow raises the last two for a damaged picture.
        raise HTTPException(400, f"invalid card: {error} (hint: reload the page)") from None
    return Response(file, 200, {"Content-Disposition": "attachment"}, _TYPES[card.format])


def _check(size: float, most: int, unit: str) -> None:
    if size > most:
        hint = "save its parts one by one, or use `p2pgan logs export`"
        raise HTTPException(
            413, f"the card is larger than the limit of {most:,} {unit} (hint: {hint})"
        )


def _csv(card: Card) -> bytes:
    """Returns the data of all parts of a dashboard panel as one CSV file."""
    columns = list(
        dict.fromkeys(name for part in card.parts for row in part.data() for name in row)
    )
    file = io.StringIO()
    writer = csv.writer(file)
    writer.writerow(map(csv_cell, columns))
    for part in card.parts:
        writer.writerows([csv_cell(row.get(name)) for name in columns] for row in part.data())
    return file.getvalue().encode()


@styled()
def _figure(card: Card) -> bytes:
    """Draws the parts of a dashboard panel one below the other, and returns the image file."""
    pngs = [png for part in card.parts for png in part.pngs()]
    if any(png[12:16] != b"IHDR" for png in pngs):
        raise ValueError("a picture is not a PNG file")
    _check(
        sum(int.from_bytes(p[16:20]) * int.from_bytes(p[20:24]) for p in pngs), PIXELS_MAX, "pixels"
    )
    heights = [part.inches() for part in card.parts]
    _check(sum(heights), INCHES_MAX, "inches")
    figure = new_figure(sum(heights), max(part.inches_wide() for part in card.parts), card.caption)
    figure.set_dpi(PRINT_DPI)
    places = figure.subfigures(len(heights), squeeze=False, height_ratios=heights, hspace=0)
    for part, place in zip(card.parts, places.flat, strict=True):
        part.draw(place)
    return rendered(figure, card.format)
