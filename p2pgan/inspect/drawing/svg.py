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

from p2pgan.text.wording import printable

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
    """Returns a whole drawing, ready for a page.

    Args:
        kind: its class in `drawing.css`, which gives it its margins.
        told: the text alternative.
        parts: the elements of the drawing.
        height: in pixels; `None`: the class decides.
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
    """Returns a group at (`x`, `y`), in shares of the drawing. Its children use pixels."""
    return element("svg", *children, x=percent(x), y=percent(y), **attributes)


def stretched(*children: Element, units: tuple[int, int] = (STRETCHED, STRETCHED)) -> Element:
    """Returns a box that fills the drawing and has its own units, for curves and cells only."""
    return element(
        "svg", *children, viewBox=f"0 0 {units[0]} {units[1]}", preserveAspectRatio="none"
    )


def label(x: float, y: float, text: str, **attributes: object) -> Element:
    """Returns text at (`x`, `y`), in shares of the drawing. `dx` and `dy` shift it by pixels."""
    return element("text", text, x=percent(x), y=percent(y), **attributes)


def path(points: Iterable[Sequence[float]], *, closed: bool = False) -> str:
    """Returns the `d` attribute of a line through `points` (shares), in `stretched` units."""
    steps = (f"{STRETCHED * x:.0f} {STRETCHED * y:.0f}" for x, y in points)
    return "M" + "L".join(steps) + ("Z" if closed else "")


def percent(share: float) -> str:
    """Formats a share as an SVG percentage, such as `12.5%`."""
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
    """Returns an axis that spans the finite `values`, or 0 to 1 without any.

    `log` needs positive values; `from_zero` starts a linear axis at 0 and adds headroom.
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
    """Equal-width bins between the least and the greatest value."""

    levels: tuple[Level, ...]
    """Ascending, and covering every given value."""

    @classmethod
    def of(cls, values: Iterable[float]) -> Self:
        """Bins finite numbers into levels. The bounds of each level are among the given values."""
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
        """Returns the number of the level that contains `value`."""
        return next(
            (level.number for level in self.levels if value <= level.greatest),
            self.levels[-1].number,
        )

    def texts(self, text: Callable[[float], str]) -> list[tuple[int, str]]:
        """Returns the number and value range of each level, for a legend."""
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
    """Returns the level number of bin `place` of `count`, spreading few bins over all levels."""
    return 1 + round(place * (LEVELS - 1) / (count - 1)) if count > 1 else LEVELS // 2 + 1
