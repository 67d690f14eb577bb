"""SVG primitives: elements, axes and color levels.

Positions are shares of width and height (y downwards), written in percent, so a drawing scales
while text and strokes keep their size. All text is escaped.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Self
from xml.etree import ElementTree

import msgspec
from markupsafe import Markup

from p2pgan.text.escaping import printable

Element = ElementTree.Element

STRETCHED = 1000
"""The width and height of the coordinate system in which curves are drawn before scaling."""


def element(name: str, *children: Element | str, **attributes: object) -> Element:
    """Builds an SVG element.

    Args:
        name: such as `circle`.
        children: child elements, or the element's text.
        attributes: `text_anchor` stands for `text-anchor` and `class_` for `class`. Values of
            `None` are omitted.
    """
    node = Element(
        name,
        {
            key.rstrip("_").replace("_", "-"): _text(value)
            for key, value in attributes.items()
            if value is not None
        },
    )
    for child in children:
        if isinstance(child, str):
            node.text = printable(child)
        else:
            node.append(child)
    return node


def drawing(
    kind: str,
    told: str,
    parts: Iterable[Element],
    height: int | None = None,
    box: tuple[int, int] | None = None,
) -> Markup:
    """Wraps SVG elements in an `<svg>` tag and returns it as HTML markup.

    Args:
        kind: its CSS class in `drawing.css`, which sets its margins.
        told: the alt text.
        parts: the elements of the drawing.
        height: in pixels; `None` leaves it to the CSS class.
        box: the width and height of the `viewBox`, for a drawing that scales as a whole.
    """
    svg = element(
        "svg",
        *parts,
        class_=f"drawing {kind}",
        role="img",
        aria_label=told,
        height=height,
        viewBox=f"0 0 {box[0]} {box[1]}" if box else None,
    )
    return _markup(svg)


def swatch(*children: Element) -> Markup:
    """Returns a small symbol for a legend, with its origin in the center and no text."""
    svg = element("svg", *children, viewBox="-11 -11 22 22", class_="swatch", aria_hidden="true")
    return _markup(svg)


def at(x: float, y: float, *children: Element | str, **attributes: object) -> Element:
    """Returns an SVG group placed at (`x`, `y`), as fractions of the drawing's width and height.

    Coordinates within the group are in pixels.
    """
    return element("svg", *children, x=percent(x), y=percent(y), **attributes)


def stretched(*children: Element, units: tuple[int, int] = (STRETCHED, STRETCHED)) -> Element:
    """Returns a nested `<svg>` whose coordinates, `units` wide and high, stretch over the drawing.

    Use it only for paths and rectangles, since text in it would be distorted.
    """
    return element(
        "svg", *children, viewBox=f"0 0 {units[0]} {units[1]}", preserveAspectRatio="none"
    )


def label(x: float, y: float, text: str, **attributes: object) -> Element:
    """Returns SVG text placed at (`x`, `y`), as fractions of the drawing's width and height.

    The attributes `dx` and `dy` shift it by pixels.
    """
    return element("text", text, x=percent(x), y=percent(y), **attributes)


def path(points: Iterable[Sequence[float]], *, closed: bool = False) -> str:
    """Returns the SVG path data (`d`) of a polyline, for use inside a `stretched` element.

    `points` are (x, y) as fractions of the drawing's width and height.
    """
    steps = (f"{STRETCHED * x:.0f} {STRETCHED * y:.0f}" for x, y in points)
    return "M" + "L".join(steps) + ("Z" if closed else "")


def percent(share: float) -> str:
    """Formats a fraction as an SVG percentage: 0.125 gives `12.5%`."""
    return f"{100 * share:.2f}".rstrip("0").rstrip(".") + "%"


def _text(value: object) -> str:
    return f"{value:.6g}" if isinstance(value, float) else printable(str(value))


def _markup(svg: Element) -> Markup:
    return Markup(ElementTree.tostring(svg, encoding="unicode"))


# --------------------------------------------------------------------------------------------------
# Axes

HEADROOM: Final = 1.06
"""Top of a zero-based axis, relative to the greatest value."""

TICKS: Final = 5
"""The most tick intervals on an axis."""

_NARROW: Final = 6.0
"""A logarithmic axis that spans less than this factor has ticks at equal distances."""


class Axis(msgspec.Struct, frozen=True, kw_only=True):
    """A linear or logarithmic scale."""

    low: float
    high: float
    is_log: bool = False

    def place(self, value: float) -> float:
        """Returns where `value` lies on the axis: 0 at `low` and 1 at `high`, without clamping."""
        if self.is_log:
            return math.log(value / self.low) / math.log(self.high / self.low)
        return (value - self.low) / (self.high - self.low)

    def ticks(self) -> list[float]:
        """Returns round numbers within the axis, ascending."""
        from matplotlib.ticker import LogLocator, MaxNLocator

        if self.is_log and self.high / self.low >= _NARROW:
            steps = (1.0,) if self.high / self.low > 1000 else (1.0, 2.0, 5.0)
            candidates = LogLocator(subs=steps).tick_values(self.low, self.high)
        else:
            candidates = MaxNLocator(TICKS, steps=[1, 2, 5, 10]).tick_values(self.low, self.high)
        return [float(tick) for tick in candidates if self.low <= tick <= self.high]


def axis(values: Iterable[float], *, log: bool = False, from_zero: bool = False) -> Axis:
    """Returns an axis that spans `values`, which must be finite, or 0 to 1 if there are none.

    `log` makes it logarithmic and needs positive values. `from_zero` starts a linear axis at 0 and
    leaves some room above the largest value.
    """
    numbers = list(values) or [0.0, 1.0]
    low, high = min(numbers), max(numbers)
    if from_zero:
        low, high = min(0.0, low), high * HEADROOM
    if low == high:  # one value lies in the middle
        low, high = (low / 2, high * 2) if log else (low - 1 if low else 0.0, high + 1)
    return Axis(low=low, high=high, is_log=log)


def tick_text(value: float) -> str:
    """Formats a tick label, such as `0.5` or `2,000`."""
    return f"{value:,.10g}"


# --------------------------------------------------------------------------------------------------
# Levels of lightness; readers cannot tell more than four apart.

LEVELS: Final = 4
"""The number of color levels: the classes `level-1` (palest) to `level-4` of `drawing.css`."""


class Level(msgspec.Struct, frozen=True, kw_only=True):
    """A range of values with one color."""

    number: int
    """The N of its CSS class `level-N`."""
    least: float
    greatest: float


class Levels(msgspec.Struct, frozen=True):
    """A color scale: divides a range of values into a few bins, each with its own shade."""

    levels: tuple[Level, ...]
    """Ascending, and covering every given value."""

    @classmethod
    def of(cls, values: Iterable[float]) -> Self:
        """Builds a color scale by sorting finite `values` into at most `LEVELS` bins.

        Each bin's bounds are the smallest and the largest value that fell into it.
        """
        numbers = sorted(set(values))
        if not numbers:
            return cls(())
        if len(numbers) <= LEVELS:
            groups = [[number] for number in numbers]
        else:
            low, high = numbers[0], numbers[-1]
            groups = [[] for _ in range(LEVELS)]
            for number in numbers:
                part = math.floor(LEVELS * (number - low) / (high - low))
                groups[min(part, LEVELS - 1)].append(number)
            groups = [group for group in groups if group]
        return cls(
            tuple(
                Level(number=_spread_out(place, len(groups)), least=group[0], greatest=group[-1])
                for place, group in enumerate(groups)
            )
        )

    def __call__(self, value: float) -> int:
        """Returns the number of the shade for `value`, from 1 (palest) to `LEVELS`."""
        return next(
            (level.number for level in self.levels if value <= level.greatest),
            self.levels[-1].number,
        )

    def texts(self, text: Callable[[float], str]) -> list[tuple[int, str]]:
        """Returns (shade number, value range) per bin, for a legend; `text` formats a
        value."""
        return [
            (
                level.number,
                text(level.least)
                if level.least == level.greatest
                else f"{text(level.least)} to {text(level.greatest)}",
            )
            for level in self.levels
        ]


def _spread_out(place: int, count: int) -> int:
    """Returns the shade number for the bin at index `place` out of `count` bins.

    With fewer bins than shades, the chosen shades are as far apart as possible.
    """
    return 1 + round(place * (LEVELS - 1) / (count - 1)) if count > 1 else LEVELS // 2 + 1
