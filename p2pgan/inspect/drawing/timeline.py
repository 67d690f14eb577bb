"""A timeline with one lane per node: its uptime, outages and events."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Final, Literal

import msgspec
from markupsafe import Markup

from p2pgan.inspect.drawing.charts import shortened
from p2pgan.inspect.drawing.svg import (
    Element,
    at,
    axis,
    drawing,
    element,
    label,
    percent,
    tick_text,
)
from p2pgan.text.wording import count_text

LANE_PX: Final = 22

UNITS_S: Final = {"d": 86400, "h": 3600, "min": 60, "s": 1}
"""The axis takes the first unit that fits three times into the run."""

TOUCHING: Final = 0.008
"""Marks of one kind are merged if they are closer than this share of the width."""

SHORT: Final = 4
"""Node names up to this length get a narrow margin, which leaves more room for the lanes."""

_NAME_LENGTH_MAX: Final = 11

SpanKind = Literal["away", "still", "hindered"]
"""The kind of outage: absent, present but unresponsive, or working with a fault."""

EventKind = Literal["suspected", "lost", "recovered", "refused", "failed"]


class Span(msgspec.Struct, frozen=True, kw_only=True):
    """A period in which a node was absent, frozen or impaired, drawn as a bar on the timeline."""

    kind: SpanKind
    from_s: float
    to_s: float
    told: str


class Incident(msgspec.Struct, frozen=True, kw_only=True):
    """A single event on a node's timeline, such as being reported lost by a peer."""

    kind: EventKind
    at_s: float
    told: str


class Lane(msgspec.Struct, frozen=True, kw_only=True):
    """One node's row in the timeline: when it was running, its outages and its events."""

    name: str
    lives: Sequence[tuple[float, float]]
    """Start and end of each period of uptime."""
    spans: Sequence[Span]
    events: Sequence[Incident]


def timeline(
    lanes: Sequence[Lane],
    *,
    end_s: float,
    told: str,
    x: str = "time",
    count: Callable[[float], float] | None = None,
) -> Markup:
    """Returns an SVG timeline from 0 to `end_s` seconds, with one row for each of `lanes`.

    `told` is the alt text, and `x` labels the axis. If `count` is given, it converts seconds to the
    quantity that the axis shows instead, such as iterations.
    """
    end_s = max(end_s, 1e-3)  # in case everything happened at one instant
    unit, unit_s = next((u, s) for u, s in UNITS_S.items() if end_s >= 3 * s or u == "s")
    value = count or (lambda at_s: at_s / unit_s)
    across = axis([0.0, value(end_s)])
    height = LANE_PX * len(lanes)
    parts = []
    for tick in across.ticks():
        place = across.place(tick)
        parts.append(
            element("line", x1=percent(place), x2=percent(place), y2="100%", class_="grid")
        )
        parts.append(label(place, 1, tick_text(tick), dy=18, class_="middle"))
    parts.append(label(1, 1, x if count else f"{x}, {unit}", dy=36, class_="end name"))
    for number, lane in enumerate(lanes):
        parts += _lane(lane, (number + 0.5) / len(lanes), lambda at_s: across.place(value(at_s)))
    is_short = max(len(lane.name) for lane in lanes) <= SHORT
    return drawing("timeline short" if is_short else "timeline", told, parts, height)


def sign(kind: EventKind) -> Element:
    """Returns an event's symbol, centered on the origin. The legend uses the same shapes."""
    match kind:
        case "suspected":
            return element("path", d="M0-5 5 4H-5Z", class_="sign hollow warn")
        case "lost":
            return element("path", d="M-4-4 4 4M-4 4 4-4", class_="sign bad")
        case "recovered":
            return element("circle", r=4, class_="sign hollow good")
        case "refused":
            return element("path", d="M-2-5V5M2-5V5", class_="sign bad")
        case "failed":
            return element("path", d="M0-5 5 0 0 5-5 0Z", class_="sign full bad")


def bar(kind: SpanKind, width: str = "16", x: int = -8) -> Element:
    """Returns the SVG rectangle for an outage, starting `x` pixels from the origin.

    Each `kind` of outage has its own height.
    """
    height = {"away": 12, "still": 8, "hindered": 4}[kind]
    look = f"outage {kind}"
    return element("rect", x=x, y=-height // 2, width=width, height=height, class_=look)


def _lane(lane: Lane, y: float, place: Callable[[float], float]) -> Iterator[Element]:
    yield label(0, y, shortened(lane.name, _NAME_LENGTH_MAX), dx=-10, dy="0.35em", class_="end")
    for from_s, to_s in lane.lives:
        ends = {"x1": percent(place(from_s)), "x2": percent(place(to_s))}
        yield element("line", y1=percent(y), y2=percent(y), class_="life", **ends)
    for span in lane.spans:
        # An outage of zero length stays visible through its outline.
        rect = bar(span.kind, percent(place(span.to_s) - place(span.from_s)), 0)
        yield at(place(span.from_s), y, element("title", span.told), rect)
    for events in _touching(lane.events, place):
        first = events[0]
        more = f", and {count_text(len(events) - 1, 'more time')}" if len(events) > 1 else ""
        yield at(place(first.at_s), y, element("title", f"{first.told}{more}"), sign(first.kind))


def _touching(events: Sequence[Incident], place: Callable[[float], float]) -> list[list[Incident]]:
    """Groups timeline events of the same kind whose symbols would overlap.

    `place` converts a time in seconds to a fraction of the timeline's width.
    """
    groups: defaultdict[str, list[list[Incident]]] = defaultdict(list)
    for event in sorted(events, key=lambda event: event.at_s):
        of_kind = groups[event.kind]
        if of_kind and place(event.at_s) - place(of_kind[-1][0].at_s) < TOUCHING:
            of_kind[-1].append(event)
        else:
            of_kind.append([event])
    return [group for of_kind in groups.values() for group in of_kind]
