"""Exports a card as SVG, PDF, PNG or CSV. No run is read, and nothing is stored."""

import csv
import io
from typing import Annotated, Final, Literal

import msgspec
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard.map_part import Map
from p2pgan.dashboard.parts import Chart, Classes, Matrix, Samples, Table
from p2pgan.paper import PRINT_DPI, new_figure, rendered, styled
from p2pgan.text.escaping import csv_cell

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
    """The body of an export request."""

    format: Literal["svg", "pdf", "png", "csv"]
    parts: Annotated[
        list[Table | Chart | Samples | Classes | Matrix | Map], msgspec.Meta(min_length=1)
    ]
    caption: str = ""


async def answer(request: Request) -> Response:
    """The file of the card in the request's body."""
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
        # The last two are Pillow's for a damaged picture.
        raise HTTPException(400, f"expected a card, got: {error} (hint: reload the page)") from None
    return Response(file, 200, {"Content-Disposition": "attachment"}, _TYPES[card.format])


def _check(size: float, most: int, unit: str) -> None:
    if size > most:
        hint = "save its parts one by one, or use `p2pgan logs export`"
        raise HTTPException(
            413, f"expected a card of at most {most:,} {unit}, got more (hint: {hint})"
        )


def _csv(card: Card) -> bytes:
    """One table with the columns of all parts."""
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
    """The parts one below the other."""
    pngs = [png for part in card.parts for png in part.pngs()]
    if any(png[12:16] != b"IHDR" for png in pngs):
        raise ValueError("a picture that is no PNG file")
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
