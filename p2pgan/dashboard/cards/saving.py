"""Exports a card as SVG, PDF, PNG or CSV. No run is read, and nothing is stored.

The page sends what a card shows as a list of drawings.
"""

import csv
import io
import textwrap
from collections.abc import Sequence
from itertools import islice, zip_longest
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec
import numpy as np
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.paper import COLUMN_INCHES, PAGE_INCHES, class_bars, class_bars_inches, rendered
from p2pgan.text.escaping import csv_cell, printable
from p2pgan.text.wording import number_text
from p2pgan.views.drawing.charts import (
    SOME,
    Cell,
    Chart,
    CsvRows,
    Drawing,
    Matrix,
    check_shape,
    figure_of,
    pixels_of,
)
from p2pgan.views.drawing.overlay_map import Map
from p2pgan.views.pictures import Pixels, draw_sheets, sheets_inches

if TYPE_CHECKING:
    from matplotlib.figure import SubFigure


LINES_MAX: Final = 60
"""Lines of a drawn table that fill a page."""
_LINE_INCHES: Final = 0.145
_LETTERS_PER_INCH: Final = 18


class ExportedTable(Drawing, frozen=True, tag="table"):
    """A table to export. Without column titles (`head`), each row is a name and a value."""

    rows: list[list[Cell]]
    head: Sequence[str] = ()
    notes: Sequence[list[str]] = ()
    """The small print of each cell; a column of its own in the CSV file."""

    def __post_init__(self) -> None:
        check_shape(self.rows, len(self.rows), len(self.head) or 2)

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

    def draw(self, figure: SubFigure) -> None:
        widths, rows = self._wrapped()
        axes = figure.add_axes((0.01, 0, 0.98, 1))
        axes.set_axis_off()
        if not rows:
            return
        texts = [["\n".join(lines) for lines in row] for row in rows]
        shares = np.add(widths, 2) / np.add(widths, 2).sum()
        table = axes.table(texts, colWidths=[*shares], cellLoc="left", loc="upper left")
        table.auto_set_font_size(False)
        for (row, column), cell in table.get_celld().items():
            height = max(map(len, rows[row])) * _LINE_INCHES / self.inches()
            cell.set(height=height, linewidth=0.5 * bool(self.head and not row))
            cell.visible_edges, cell.PAD = "TB", 0.02
            cell.set_text_props(parse_math=False)
            if not any(isinstance(cells[column], str) for cells in self.rows):
                cell.set_text_props(ha="right")
        if more := len(self.rows) + bool(self.head) - len(rows):
            axes.text(0, 0.005, f"and {more:,} more; the CSV file has all rows")


def _text(cell: Cell) -> str:
    if isinstance(cell, str):
        return printable(cell)
    return f"{cell:,}" if isinstance(cell, int) else "-" if cell is None else number_text(cell)


class Sheet(msgspec.Struct, frozen=True):
    label: str
    image: bytes
    node: str = ""
    iterations: int | None = None
    fid: float | None = None


class SampleGrids(Drawing, frozen=True, tag="samples"):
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

    def draw(self, figure: SubFigure) -> None:
        draw_sheets(figure, *self._grid())


class ClassCounts(Drawing, frozen=True, tag="classes"):
    """The number of images of each class that each node holds."""

    nodes: Annotated[list[str], SOME]
    classes: list[str]
    counts: list[list[int | float]]

    def __post_init__(self) -> None:
        check_shape(self.counts, len(self.nodes), len(self.classes))

    def data(self) -> CsvRows:
        for node, counts in zip(self.nodes, self.counts, strict=True):
            for name, count in zip(self.classes, counts, strict=True):
                yield {"node": node, "class": name, "images": count}

    def inches(self) -> float:
        return class_bars_inches(len(self.nodes), self.classes)

    def draw(self, figure: SubFigure) -> None:
        class_bars(figure.add_subplot(), self.nodes, self.classes, np.array(self.counts))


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


class ExportedCard(msgspec.Struct, frozen=True):
    """The body of an export request: the parts of a dashboard panel, and the file format."""

    format: Literal["svg", "pdf", "png", "csv"]
    parts: Annotated[
        list[ExportedTable | Chart | SampleGrids | ClassCounts | Matrix | Map],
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
        card = msgspec.json.decode(body, type=ExportedCard)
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


def _csv(card: ExportedCard) -> bytes:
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


def _figure(card: ExportedCard) -> bytes:
    """Draws the parts of a dashboard panel one below the other, and returns the image file."""
    pngs = [png for part in card.parts for png in part.pngs()]
    if any(png[12:16] != b"IHDR" for png in pngs):
        raise ValueError("a picture is not a PNG file")
    _check(
        sum(int.from_bytes(p[16:20]) * int.from_bytes(p[20:24]) for p in pngs), PIXELS_MAX, "pixels"
    )
    _check(sum(part.inches() for part in card.parts), INCHES_MAX, "inches")
    return rendered(figure_of(card.parts, card.caption), card.format)
