"""Line charts, bar charts, heat maps and sample sheets."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec
from markupsafe import Markup

from p2pgan.inspect.drawing.svg import (
    Axis,
    Element,
    Levels,
    at,
    axis,
    drawing,
    element,
    label,
    path,
    percent,
    stretched,
    tick_text,
)
from p2pgan.text.escaping import printable
from p2pgan.text.wording import number_text

DOTS_MAX: Final = 25
"""Lines with more points get no dots, which would touch."""


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """A point of a line chart, optionally with the bounds of a shaded band around it."""

    x: float
    y: float
    low: float | None = None
    high: float | None = None


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """Points of one curve, by x ascending; all finite, and above 0 on a logarithmic axis."""

    name: str
    points: Sequence[Point]
    series: int = 1
    """Its color; the second and all later ones are dashed, each in its own way."""


def line_chart(
    lines: Sequence[Line], *, told: str, x: str, log: bool = False, height: int = 190
) -> Markup:
    """Returns an SVG line chart, `height` pixels high. At least one line must have a point.

    `told` is the alt text, and `x` labels the horizontal axis. The vertical axis is logarithmic if
    `log` is set, and starts at 0 otherwise.
    """
    points = [point for line in lines for point in line.points]
    across = axis([0.0, *(point.x for point in points)])
    heights = [y for p in points for y in (p.y, p.low, p.high) if y is not None]
    up = axis(heights, log=log, from_zero=not log)
    last = ", ".join(
        f"{line.name} {number_text(line.points[-1].y)}" for line in lines if line.points
    )
    parts = [*_grid(across, up, x), stretched(*_strokes(lines, across, up))]
    parts += [dot for line in lines for dot in _dots(line, across, up)]
    return drawing("chart", f"{told}; in the end {last}", parts, height)


def _grid(across: Axis, up: Axis, x: str) -> list[Element]:
    parts = []
    for tick in up.ticks():
        y = 1 - up.place(tick)
        parts.append(element("line", x2="100%", y1=percent(y), y2=percent(y), class_="grid"))
        parts.append(label(0, y, tick_text(tick), dx=-8, dy="0.35em", class_="end"))
    for tick in across.ticks():
        parts.append(label(across.place(tick), 1, tick_text(tick), dy=18, class_="middle"))
    parts.append(element("line", x2="100%", y1="100%", y2="100%", class_="axis"))
    parts.append(label(1, 1, x, dy=36, class_="end name"))
    return parts


def _strokes(lines: Sequence[Line], across: Axis, up: Axis) -> list[Element]:
    """Returns the SVG paths of a chart's lines and their shaded bands, with the lines on top.

    `across` is the horizontal axis, and `up` the vertical one.
    """
    bands, strokes = [], []
    for line in lines:
        places = [(across.place(point.x), 1 - up.place(point.y)) for point in line.points]
        strokes.append(element("path", d=path(places), class_=f"line series-{line.series}"))
        ranges = [
            (p.x, p.low, p.high) for p in line.points if p.low is not None and p.high is not None
        ]
        border = [(across.place(x), 1 - up.place(low)) for x, low, _ in ranges]
        border += [(across.place(x), 1 - up.place(high)) for x, _, high in reversed(ranges)]
        if border:
            shape = path(border, closed=True)
            bands.append(element("path", d=shape, class_=f"band series-{line.series}"))
    return [*bands, *strokes]


def _dots(line: Line, across: Axis, up: Axis) -> list[Element]:
    if len(line.points) > DOTS_MAX:
        return []
    return [
        element(
            "circle",
            element("title", f"{line.name}: {number_text(point.y)} at {tick_text(point.x)}"),
            cx=percent(across.place(point.x)),
            cy=percent(1 - up.place(point.y)),
            r=2.5,
            class_=f"dot series-{line.series}",
        )
        for point in line.points
    ]


# --------------------------------------------------------------------------------------------------
# Bar chart

BAR_PX: Final = 22


def bars(rows: Sequence[tuple[str, int]], *, told: str) -> Markup:
    """Returns an SVG bar chart with one horizontal bar for each (name, count) in `rows`.

    At least one count must be positive. `told` is the alt text.
    """
    most, total = max(count for _, count in rows), sum(count for _, count in rows)
    parts = []
    for number, (name, count) in enumerate(rows):
        y, share = (number + 0.5) / len(rows), count / most
        parts.append(label(0, y, name, dx=-8, dy="0.35em", class_="end"))
        width = percent(share)
        middle = f"{BAR_PX * number + 4}"
        parts.append(element("rect", y=middle, width=width, height=BAR_PX - 8, class_="bar"))
        written = f"{count:,} ({100 * count / total:.2g} %)" if count < total else f"{count:,}"
        parts.append(label(share, y, written, dx=6, dy="0.35em"))
    all_rows = ", ".join(f"{name}: {count}" for name, count in rows)
    return drawing("bars", f"{told}: {all_rows}", parts, BAR_PX * len(rows))


# --------------------------------------------------------------------------------------------------
# Heat map

WRITTEN_MAX: Final = 12
"""The most nodes for which cells show their numbers."""

NAMED: Final = 20
"""The most labeled rows. With more nodes, at most ten are, which fit on a phone."""

SMALL_MAX: Final = 6
"""The most nodes for which the small layout is used."""

_NAME_LENGTH_MAX: Final = 11


def heat_map(
    names: Sequence[str],
    values: Mapping[tuple[int, int], float],
    levels: Levels,
    *,
    told: str,
    text: Callable[[float], str],
) -> Markup:
    """Returns an SVG heat map of a square matrix whose rows and columns are labeled by `names`.

    Args:
        values: the cells by (row, column); missing ones stay blank.
        levels: maps a value to its color.
        told: the alt text.
        text: formats a value for display inside its cell.
    """
    count = len(names)
    cells: defaultdict[int, list[str]] = defaultdict(list)
    for (row, column), value in sorted(values.items()):
        cells[levels(value)].append(f"M{column} {row}h1v1h-1z")
    square = [
        element("path", d=f"M0 0h{count}v{count}h-{count}z", class_="ground"),
        element("path", d=f"M0 0L{count} {count}", class_="own"),
        *(
            element("path", d="".join(paths), class_=f"level-{level}")
            for level, paths in sorted(cells.items())
        ),
    ]
    parts = [stretched(*square, units=(count, count)), *_names(names)]
    if count <= WRITTEN_MAX:
        parts += [
            label(
                (column + 0.5) / count,
                (row + 0.5) / count,
                text(value),
                dy="0.35em",
                class_=f"middle on-{levels(value)}",
            )
            for (row, column), value in values.items()
        ]
    return drawing("heat small" if count <= SMALL_MAX else "heat", told, parts)


def _names(names: Sequence[str]) -> list[Element]:
    """Returns the row and column labels. Long column labels are rotated."""
    count = len(names)
    step = next(
        s
        for s in (1, 5, 10, 20, 50, *range(100, count + 101, 100))
        if count <= (s * NAMED if s == 1 else 10 * s)
    )
    parts = []
    for place in range(0, count, step):
        name, middle = shortened(names[place], _NAME_LENGTH_MAX), (place + 0.5) / count
        parts.append(label(0, middle, name, dx=-6, dy="0.35em", class_="end"))
        if len(name) <= 2:
            parts.append(label(middle, 0, name, dy=-6, class_="middle"))
        else:
            upright = element("text", name, transform="rotate(-90)", dx=6, dy="0.35em")
            parts.append(at(middle, 0, upright, class_="upright"))
    return parts


def shortened(name: str, length_max: int) -> str:
    """Shortens a name to `length_max` characters by replacing its middle with an ellipsis."""
    name = printable(name)  # escapes are longer than what they stand for
    if len(name) <= length_max:
        return name
    kept = length_max - 1
    return f"{name[: kept // 2]}…{name[len(name) - (kept - kept // 2) :]}"


# --------------------------------------------------------------------------------------------------
# Sample sheet

LINES_MAX: Final = 100
"""The most images in a row or column between which gaps are still drawn."""


def sheet(uri: str, size_px: tuple[int, int], grid: tuple[int, int], told: str) -> Markup:
    """Returns an SVG that shows a grid of sample images with lines between them.

    `uri` is one picture of the whole grid, `grid` its (columns, rows), and `told` the alt text.
    """
    (width, height), (columns, rows) = size_px, grid
    gaps = ""
    if max(grid) <= LINES_MAX:
        gaps += "".join(f"M{width * n / columns:g} 0V{height}" for n in range(1, columns))
        gaps += "".join(f"M0 {height * n / rows:g}H{width}" for n in range(1, rows))
    image = element("image", href=uri, width=width, height=height)
    return drawing("sheet", told, [image, element("path", d=gaps)], box=size_px)
