"""FID against bytes: who is on the frontier, and names that can be read."""

from itertools import combinations
from pathlib import Path

import pytest
from matplotlib.figure import Figure
from matplotlib.text import Annotation, Text

from p2pgan.comparison.curves import Curve, Point
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.panels import FigureInputs
from p2pgan.comparison.pictures import best, frontier
from p2pgan.comparison.read import read
from tests.comparison.summaries import Add, summary


def test_the_best_are_those_that_nobody_beats_in_both() -> None:
    points = [(1.0, 90.0), (2.0, 95.0), (3.0, 40.0), (3.0, 50.0), (9.0, 40.0), (10.0, 10.0)]
    assert best(points) == [(1.0, 90.0), (3.0, 40.0), (10.0, 10.0)]
    assert best([]) == []


def sent(megabytes: float) -> Curve:
    points = (Point(round=1, iterations=1, bytes_per_node=megabytes * 1e6),)
    return Curve(points=points, at_end={"fid": {"0": 50.0}})


@pytest.fixture
def figures(monkeypatch: pytest.MonkeyPatch) -> list[Figure]:
    kept: list[Figure] = []
    monkeypatch.setattr(
        "p2pgan.comparison.panels.publish", lambda figure, path: kept.append(figure)
    )
    return kept


@pytest.mark.slow
def test_names_of_methods_at_one_place_do_not_cover_each_other(
    comparison: ComparisonDirectory, add: Add, figures: list[Figure]
) -> None:
    add("centralised", 1, summary=summary(50.0))
    methods = ["gossip", "gossip-ind", "gosgd", "push-sum", "fl-gan", "md-gan"]
    for method in methods:
        add(method, 2, summary=summary(50.0))
    found = read(comparison)
    curves = {group.key: [sent(0.0 if group.nodes == 1 else 5.0)] for group in found.groups}
    assert frontier(FigureInputs(found, curves, Path()), {}) == Path("frontier.png")
    [figure] = figures
    [axes] = figure.axes
    names = [text for text in axes.texts if isinstance(text, Annotation)]
    assert {name.get_text() for name in names} == {"centralised", *methods}
    figure.draw_without_rendering()  # `Text`'s extent is without the line to the point
    for one, other in combinations(map(Text.get_window_extent, names), 2):
        assert not one.padded(-1).overlaps(other.padded(-1))
    point = axes.transData.transform((5.0, 50.0))
    panel = axes.get_window_extent()
    for box in map(Text.get_window_extent, names):
        assert not box.contains(*point)
        assert panel.y0 <= box.y0 + 1
        assert box.y1 - 1 <= panel.y1


def test_one_method_that_sends_makes_no_frontier(
    comparison: ComparisonDirectory, add: Add, figures: list[Figure]
) -> None:
    for method, nodes in (("centralised", 1), ("gossip", 2), ("standalone", 2)):
        add(method, nodes, summary=summary(50.0))
    found = read(comparison)
    curves = {group.key: [sent(5.0 if group.name == "gossip" else 0.0)] for group in found.groups}
    assert frontier(FigureInputs(found, curves, Path()), {}) is None
    assert not figures
