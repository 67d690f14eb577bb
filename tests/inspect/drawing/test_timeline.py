"""The time line."""

from typing import get_args
from xml.etree import ElementTree

import pytest

from p2pgan.inspect.drawing.timeline import (
    EventKind,
    Incident,
    Lane,
    Span,
    SpanKind,
    bar,
    sign,
    timeline,
)


def _event(at_s: float, kind: EventKind = "suspected") -> Incident:
    return Incident(kind=kind, at_s=at_s, told=f"at {at_s}")


def _drawn(lane: Lane, end_s: float) -> ElementTree.Element:
    return ElementTree.fromstring(timeline([lane], end_s=end_s, told="it"))


def test_lives_outages_and_events_lie_where_they_happened() -> None:
    span = Span(kind="away", from_s=50, to_s=75, told="gone")
    lane = Lane(name="a", lives=[(0, 50), (75, 100)], spans=[span], events=[_event(90)])
    found = _drawn(lane, 100)
    lives = [part for part in found.iter("line") if part.get("class") == "life"]
    assert [(part.get("x1"), part.get("x2")) for part in lives] == [("0%", "50%"), ("75%", "100%")]
    places = {part.findtext("title"): part.get("x") for part in found.findall("svg")}
    assert places == {"gone": "50%", "at 90": "90%"}
    assert found.find("svg/rect").get("width") == "25%"  # type: ignore[union-attr]


def test_events_that_would_cover_each_other_are_one() -> None:
    events = [_event(10.2), _event(10), _event(50), _event(10.1, "lost")]
    found = _drawn(Lane(name="a", lives=[], spans=[], events=events), 100)
    assert [part.findtext("title") for part in found.findall("svg")] == [
        *("at 10, and 1 more time", "at 50", "at 10.1")
    ]


@pytest.mark.parametrize(("end_s", "unit"), [(0, "s"), (100, "s"), (400, "min"), (20_000, "h")])
def test_the_axis_has_a_unit_that_fits(end_s: float, unit: str) -> None:
    lane = Lane(name="a", lives=[(0, end_s)], spans=[], events=[_event(end_s)])
    assert f"time, {unit}" in [part.text for part in _drawn(lane, end_s).iter("text")]


def test_every_kind_has_a_shape_of_its_own() -> None:
    signs = [ElementTree.tostring(sign(kind)) for kind in get_args(EventKind)]
    bars = [bar(kind).get("height") for kind in get_args(SpanKind)]
    assert len(set(signs)) == len(signs)
    assert len(set(bars)) == len(bars)
