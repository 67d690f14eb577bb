"""Elements of SVG: what is text stays text."""

from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.inspect.drawing.svg import (
    LEVELS,
    Axis,
    Levels,
    at,
    axis,
    drawing,
    element,
    label,
    path,
    percent,
    stretched,
    swatch,
    tick_text,
)

HOSTILE = "</text><script>alert(1)</script>\x00\ud800"


def test_text_and_attributes_of_any_origin_are_escaped() -> None:
    parts = [label(0.5, 0.5, HOSTILE), element("title", HOSTILE), element("g", id=f'"{HOSTILE}')]
    svg = str(drawing("chart", HOSTILE, parts))
    svg.encode()  # no lone surrogate is left
    assert "<script" not in svg
    assert {found.tag for found in ElementTree.fromstring(svg).iter()} == {
        *("svg", "text", "title", "g")
    }


def test_attributes_are_named_as_svg_names_them() -> None:
    made = element("text", "a", text_anchor="end", class_="name", viewBox="0 0 1 1", x=None)
    assert made.attrib == {"text-anchor": "end", "class": "name", "viewBox": "0 0 1 1"}
    assert made.text == "a"


def test_places_are_shares() -> None:
    assert [percent(share) for share in (0, 0.125, 1 / 3, 1)] == ["0%", "12.5%", "33.33%", "100%"]
    assert at(0.5, 1).attrib == {"x": "50%", "y": "100%"}
    assert path([(0, 1), (0.5, 0)]) == "M0 1000L500 0"
    assert path([(0, 1), (0.5, 0)], closed=True).endswith("Z")


def test_a_stretched_box_has_units_of_its_own() -> None:
    assert stretched(units=(3, 4)).attrib["viewBox"] == "0 0 3 4"


def test_a_drawing_has_a_name_and_a_swatch_has_none() -> None:
    assert 'role="img"' in drawing("chart", "what it shows", [])
    assert 'aria-label="what it shows"' in drawing("chart", "what it shows", [])
    assert 'aria-hidden="true"' in swatch(element("circle", r=1.5))


@pytest.mark.parametrize("log", [False, True])
def test_all_values_have_a_place(log: bool) -> None:
    values = [3.0, 8.0, 700.0]
    found = axis(values, log=log)
    assert [found.place(value) for value in (3.0, 700.0)] == [0, 1]
    assert 0 < found.place(8.0) < 1


def test_factors_count_on_a_logarithmic_axis() -> None:
    found = Axis(low=1, high=100, is_log=True)
    assert found.place(10) == pytest.approx(0.5)
    assert found.ticks() == [1, 2, 5, 10, 20, 50, 100]


def test_a_narrow_logarithmic_axis_has_ticks_too() -> None:
    assert Axis(low=281, high=900, is_log=True).ticks() == [400, 600, 800]


def test_an_axis_from_zero_leaves_room_above() -> None:
    found = axis([2.0, 4.0], from_zero=True)
    assert found.low == 0
    assert found.place(4.0) < 1


@pytest.mark.parametrize("values", [[], [0.0], [5.0], [0.0, 0.0]])
@pytest.mark.parametrize("from_zero", [False, True])
def test_one_value_or_none_has_an_axis(values: list[float], from_zero: bool) -> None:
    found = axis(values, from_zero=from_zero)
    assert found.low < found.high
    assert found.ticks()
    assert all(0 <= found.place(value) <= 1 for value in values)


def test_one_value_lies_inside_a_logarithmic_axis() -> None:
    assert axis([7.0], log=True).place(7.0) == pytest.approx(0.5)


def test_ticks_are_written_plainly() -> None:
    texts = [tick_text(value) for value in (0.0, 0.1 + 0.2, 2000.0, 1e6)]
    assert texts == ["0", "0.3", "2,000", "1,000,000"]


@pytest.mark.slow
@given(st.lists(st.integers(0, 50) | st.floats(-1e6, 1e6), min_size=1))
def test_every_value_has_a_level_and_larger_ones_no_lower(values: list[float]) -> None:
    levels = Levels.of(values)
    numbers = [levels(value) for value in sorted(values)]
    assert numbers == sorted(numbers)
    assert set(numbers) == {level.number for level in levels.levels} <= set(range(1, LEVELS + 1))


def test_few_values_have_a_level_each_and_are_far_apart() -> None:
    assert Levels.of([5, 1, 5]).texts(str) == [(1, "1"), (4, "5")]
    assert [number for number, _ in Levels.of([1, 2, 3, 4]).texts(str)] == [1, 2, 3, 4]


def test_a_level_of_many_values_says_from_where_to_where() -> None:
    assert Levels.of(range(1, 9)).texts(str)[0] == (1, "1 to 2")


@pytest.mark.parametrize("values", [[], [3]])
def test_one_value_or_none(values: list[int]) -> None:
    assert len(Levels.of(values).levels) == len(values)
