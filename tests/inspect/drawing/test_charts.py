"""Curves."""

from xml.etree import ElementTree

import pytest

from p2pgan.inspect.drawing.charts import (
    DOTS_MAX,
    LINES_MAX,
    WRITTEN_MAX,
    Line,
    Point,
    bars,
    heat_map,
    line_chart,
    sheet,
    shortened,
)
from p2pgan.inspect.drawing.svg import Levels


def _points(*ys: float, band: float = 0) -> list[Point]:
    bands = [(y - band, y + band) if band else (None, None) for y in ys]
    pairs = enumerate(zip(ys, bands, strict=True))
    return [Point(x=x, y=y, low=low, high=high) for x, (y, (low, high)) in pairs]


def _classes(svg: str) -> list[str]:
    return [found.get("class", "") for found in ElementTree.fromstring(svg).iter()]


def test_lines_bands_and_dots() -> None:
    lines = [
        Line(name="a", points=_points(1, 2, 3, band=0.5)),
        Line(name="b", points=_points(3, 2), series=2),
    ]
    classes = _classes(line_chart(lines, told="both", x="rounds"))
    assert classes.count("band series-1") == 1
    assert "band series-2" not in classes
    assert [classes.count(f"line series-{n}") for n in (1, 2)] == [1, 1]
    assert [classes.count(f"dot series-{n}") for n in (1, 2)] == [3, 2]


def test_a_band_may_touch_zero() -> None:
    points = [Point(x=x, y=0.0, low=0.0, high=0.0) for x in range(2)]
    assert "band series-1" in _classes(line_chart([Line(name="a", points=points)], told="", x=""))


def test_many_points_have_no_dots() -> None:
    line = Line(name="a", points=_points(*range(1, DOTS_MAX + 2)))
    assert "dot series-1" not in _classes(line_chart([line], told="", x=""))


def test_it_says_how_the_lines_end() -> None:
    svg = line_chart([Line(name="mean", points=_points(9, 4.25))], told="FID", x="", log=True)
    assert 'aria-label="FID; in the end mean 4.25"' in svg


def test_bars_are_as_long_as_their_counts() -> None:
    svg = bars([("0", 3), ("1", 1)], told="ages")
    found = ElementTree.fromstring(svg)
    assert [part.get("width") for part in found.iter("rect")] == ["100%", "33.33%"]
    assert [part.text for part in found.iter("text")] == ["0", "3 (75 %)", "1", "1 (25 %)"]
    assert found.get("aria-label") == "ages: 0: 3, 1: 1"


def _drawn(count: int, values: dict[tuple[int, int], float]) -> ElementTree.Element:
    names = [str(number) for number in range(count)]
    levels = Levels.of(values.values())
    return ElementTree.fromstring(heat_map(names, values, levels, told="it", text=str))


def test_cells_lie_at_their_row_and_column() -> None:
    found = _drawn(3, {(0, 2): 1, (2, 1): 1, (1, 0): 7})
    paths = {part.get("class"): part.get("d") for part in found.iter("path")}
    assert paths["level-1"] == "M2 0h1v1h-1zM1 2h1v1h-1z"
    assert paths["level-4"] == "M0 1h1v1h-1z"


def test_few_nodes_have_their_numbers_and_names() -> None:
    texts = [part.text for part in _drawn(3, {(0, 2): 41}).iter("text")]
    assert sorted(map(str, texts)) == ["0", "0", "1", "1", "2", "2", "41"]


@pytest.mark.parametrize(("count", "names"), [(20, 20), (100, 10), (1000, 10)])
def test_many_nodes_have_names_here_and_there(count: int, names: int) -> None:
    assert count > WRITTEN_MAX
    assert len(list(_drawn(count, {(0, 1): 41}).iter("text"))) == 2 * names


def test_long_names_keep_both_ends() -> None:
    assert shortened("node-1234", 6) == "no…234"
    assert shortened("node-1", 6) == "node-1"
    assert len(shortened("\x1b[31m", 6)) == 6


def _gaps(grid: tuple[int, int]) -> str | None:
    found = ElementTree.fromstring(sheet("data:image/png;base64,", (24, 16), grid, "images"))
    return found.find("path").get("d")  # type: ignore[union-attr]


def test_there_is_a_gap_between_two_images() -> None:
    assert _gaps((3, 2)) == "M8 0V16M16 0V16M0 8H24"
    assert _gaps((1, 1)) == ""


def test_a_log_cannot_ask_for_millions_of_gaps() -> None:
    assert _gaps((LINES_MAX + 1, 1)) == ""
