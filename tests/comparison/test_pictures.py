"""Every figure of a comparison is drawn, whatever the runs came to."""

import numpy as np
import pytest

from p2pgan.comparison.curves import read_curve
from p2pgan.comparison.panels import FigureInputs
from p2pgan.comparison.pictures import STYLES, best, draw, plots
from p2pgan.comparison.read import read
from p2pgan.paper import publish
from p2pgan.record.schema import Consensus, Quality, Scores, VectorSent
from p2pgan.views.drawing.charts import Bars, Level, Series, Zeros
from tests.comparison.summaries import summary

pytestmark = pytest.mark.slow


def results_and_curves(directory):
    comparison = read(directory)
    curves = {
        arm.key: [
            read_curve(directory.run(row.cell), arm.nodes, comparison.judged) for row in arm.whole
        ]
        for arm in comparison.arms
    }
    return comparison, curves


def drawn(directory):
    return draw(*results_and_curves(directory), directory.figures)


def names(paths):
    for path in paths:
        assert path.read_bytes().startswith(b"\x89PNG\r\n\x1a\n")
        assert all(path.with_suffix(suffix).is_file() for suffix in (".pdf", ".svg", ".txt"))
    return {path.name for path in paths}


def test_a_figure_for_each_question(comparison, add):
    add("centralised", 1, summary=summary(30.0))
    for nodes in (2, 3):
        for seed in (0, 1):
            add("gossip", nodes, seed, summary=summary(50.0))
    paths = drawn(comparison)
    assert names(paths) == {"scores.png", "nodes.png", "traffic.png", "consensus.png"}
    assert {path.parent for path in paths} == {comparison.figures}


def test_varied_keys_and_partitions_have_figures_of_their_own(comparison, add, figures):
    add("centralised", 1, summary=summary(30.0))
    for partition in ("iid", "by-class"):
        add("gossip", 2, summary=summary(50.0), partition=partition, fanout=1)
    paths = drawn(comparison)
    found = {path.name for path in paths}
    for path in paths[-2:]:  # the kinds that no other test renders
        publish(figures[path.stem], path)
    assert names(paths[-2:]) == {"partitions-fanout-1.png", "by-partition-fanout-1.png"}
    assert {"scores-partition-by-class-fanout-1.png", "partitions-fanout-1.png"} <= found
    assert "by-partition-fanout-1.png" in found
    assert len(found) == 2 * 4 + 2


def test_more_partitions_than_styles_have_more_figures(comparison, add, figures):
    partitions = ["iid", *(f"by-class:{count}" for count in range(1, len(STYLES) + 1))]
    for partition in partitions:
        add("gossip", 2, summary=summary(50.0), partition=partition)
    drawn(comparison)
    assert "partitions-3" not in figures
    assert key(figures["partitions"]) == ["gossip", *partitions[:-1]]
    assert key(figures["partitions-2"]) == ["gossip", partitions[-1]]


def key(figure):
    return [text.get_text() for text in figure.legends[0].get_texts()]


def test_figures_are_a_column_wide_untitled_and_legible_without_color(comparison, add, figures):
    for method in ("gossip", "fl-gan", "gosgd"):
        add(method, 2, summary=summary(50.0))
    drawn(comparison)
    for figure in figures.values():
        assert figure.get_figwidth() == 3.5
        assert not figure.get_suptitle()
        assert not any(axes.get_title("left") for axes in figure.axes)
    drawn_as, told_as = (
        {(line.get_marker(), line.get_markerfacecolor() == "white") for line in lines}
        for lines in (figures["scores"].axes[0].lines, figures["scores"].legends[0].get_lines())
    )
    assert drawn_as == told_as
    assert len(drawn_as) == 3


def test_diverged_missing_and_lonely_runs_are_drawn(comparison, add):
    add("gossip", 2, 0, summary=summary(None), fanout=1)
    add("gossip", 2, 0, fanout=2)
    assert "by-fanout.png" in names(drawn(comparison))


@pytest.mark.always
def test_without_a_run_there_is_no_figure(comparison, add):
    add("gossip", 2)
    assert drawn(comparison) == []


def test_the_pooled_algorithm_alone_has_the_figures_that_can_show_something(comparison, add):
    """It sends nothing, and has nobody to differ from."""
    add("centralised", 1, summary=summary(30.0))
    assert names(drawn(comparison)) == {"scores.png", "nodes.png"}


@pytest.fixture
def figures(monkeypatch):
    """What is saved, by name."""
    kept = {}

    def keep(figure, path):
        kept[path.stem] = figure

    monkeypatch.setattr("p2pgan.comparison.panels.publish", keep)
    return kept


@pytest.fixture
def relog(comparison, write):
    """Gives a run another log."""

    def to(cell, lines):
        path = comparison.run(cell).events
        path.unlink()
        write(path, lines)

    return to


def of_seed(fids, ms=5.0, g=1.0):
    """A log of one round of 10 iterations."""
    when = {"round": 1, "iterations": 10}
    scores = [
        (node, Scores(fid=fid, ms=None if fid is None else ms, samples=50, **when))
        for node, fid in fids.items()
    ]
    return [*scores, ("", Consensus(g=g, d=1.0, **when))]


def caption(figure):
    return str(figure.get_label())


def words(axes):
    return [text.get_text() for text in axes.texts]


def test_shared_axes_hold_what_every_panel_has(comparison, add, relog, figures):
    """Also if a later one has the greatest."""
    for nodes, ms in ((2, 2.0), (3, 9.0)):
        cell = add("gossip", nodes, summary=summary(50.0))
        fids = {str(node): 50.0 for node in range(nodes)}
        relog(cell, of_seed(fids, ms))
    drawn(comparison)
    for name in ("scores", "nodes"):
        for axes in figures[name].axes[:2]:
            bottom, top = axes.get_ylim()
            assert bottom == 0
            assert 9.0 < top < 10.0


@pytest.mark.parametrize("periods", [(5, 5), (5, 20)])
def test_consensus_is_told_in_iterations(comparison, add, figures, periods):
    for name, period in zip(("gossip", "standalone"), periods, strict=True):
        add(name, 2, summary={**summary(50.0), "exchange_every": period})
    drawn(comparison)
    axes = figures["consensus"].axes[0]
    assert axes.get_xlabel() == "iterations"
    assert np.asarray(axes.lines[0].get_xdata()).tolist() == ([20, 40])
    assert all(tick == int(tick) for tick in axes.get_xticks())


def test_zeros_stand_at_the_floor_of_a_logarithmic_axis(comparison, add, figures):
    """The discriminators of the fixture have no distance."""
    add("gossip", 2, summary=summary(50.0))
    drawn(comparison)
    generators, discriminators = figures["consensus"].axes
    [zeros] = discriminators.lines
    assert zeros.get_transform() == discriminators.get_xaxis_transform()
    assert np.asarray(zeros.get_ydata()).tolist() == [0.0, 0.0]
    assert [line.get_marker() for line in generators.lines] == ["o"]
    assert words(discriminators) == []
    assert "at the floor: 0" in caption(figures["consensus"])
    figures["consensus"].canvas.draw()


def test_what_a_last_step_left_is_a_diamond_in_the_key(comparison, add, relog, figures):
    cell = add("gossip", 2, summary=summary(50.0))
    left = {"round": 4, "iterations": 10}
    lines = of_seed({"0": 50.0, "1": 60.0})
    lines += [(node, Scores(fid=20.0, ms=6.0, samples=50, **left)) for node in "01"]
    lines += [("0", VectorSent(peer="1", round=4, nets=["G"], bytes=2_000_000, exchange="x"))]
    relog(cell, [*lines, ("", Consensus(g=0.0, d=0.0, **left))])
    drawn(comparison)
    for name, x in (("scores", 10), ("consensus", 10), ("traffic", 1.0)):
        for axes in figures[name].axes:
            [diamond] = [line for line in axes.lines if line.get_marker() == "D"]
            assert np.asarray(diamond.get_xdata()).tolist() == [x]
        assert key(figures[name]) == ["gossip", "after the last step"]


def test_a_diamond_stands_at_a_loss_below_zero(comparison, add, relog, figures):
    cell = add("gossip", 2, summary=summary(-2.0))
    left = [(node, Scores(fid=-2.0, ms=6.0, samples=50, round=4, iterations=10)) for node in "01"]
    left.append(("", Consensus(g=0.0, d=0.0, round=4, iterations=10)))
    relog(cell, [*of_seed({"0": -5.0, "1": 1.0}), *left])
    drawn(comparison)
    [diamond] = [line for line in figures["scores"].axes[-1].lines if line.get_marker() == "D"]
    assert np.asarray(diamond.get_ydata()).tolist() == [-2.0]


def test_the_end_is_that_of_the_tables_with_its_sample_size(comparison, add, relog, figures):
    thorough = {"fid": {"mean": 8.0}, "samples": 2000}
    cell = add("gossip", 2, summary={**summary(50.0), "quality": thorough}, fanout=1)
    sizes = {
        "samples": 2000,
        "compared": 5,
        "nearest_samples": 5,
        "histogram": [2000],
    }
    quality = Quality(round=1, iterations=10, fid=8.0, ms=2.0, **sizes)
    measured = [(node, quality) for node in "01"]
    relog(cell, [*of_seed({"0": 50.0, "1": 60.0}), *measured])
    add("gossip", 2, summary={**summary(50.0), "quality": thorough}, fanout=2)
    drawn(comparison)
    dots = figures["nodes-fanout-1"].axes[1].lines[-1]
    assert np.asarray(dots.get_ydata()).tolist() == [8.0, 8.0]
    for name in ("nodes-fanout-1", "by-fanout"):
        assert "; 2,000 samples" in caption(figures[name])
    for name in ("scores-fanout-1", "traffic-fanout-2"):
        assert "; 50 samples" in caption(figures[name])


def test_a_band_is_explained_where_there_is_one(comparison, add, figures):
    add("gossip", 2, 0, summary=summary(50.0))
    drawn(comparison)
    assert not any("over seeds" in caption(figure) for figure in figures.values())
    add("gossip", 2, 1, summary=summary(50.0))
    drawn(comparison)
    for name in ("scores", "traffic", "consensus"):
        assert "band: least to greatest over seeds" in caption(figures[name])


@pytest.mark.parametrize(("values", "style"), [((1, 2), "-"), (("ring", "star"), "None")])
def test_bars_stand_side_by_side_and_only_numbers_are_joined(
    comparison, add, figures, values, style
):
    for value in values:
        for name in ("gossip", "fl-gan"):
            add(name, 2, summary=summary(50.0), key=value)
    drawn(comparison)
    lines = [bars[0] for bars in figures["by-key"].axes[0].containers]
    places = np.array([line.get_xdata() for line in lines], dtype=float)
    assert (np.diff(places, axis=0) > 0.02).all()
    assert {line.get_linestyle() for line in lines} == {style}


def test_a_diverged_run_is_called_so_in_every_figure(comparison, add, relog, figures):
    for value in (1, 2):
        cell = add("gossip", 2, summary=summary(None), fanout=value)
        relog(cell, of_seed({"0": None, "1": None}))
    add("fl-gan", 2, summary=summary(30.0))
    drawn(comparison)
    assert len(figures) == 2 * 4 + 1
    for name, figure in figures.items():
        told = [axes.get_title(loc="left") + " ".join(words(axes)) for axes in figure.axes]
        assert all("diverged" in text for text in told), name
        assert "nothing recorded" not in str(told) or name.startswith("consensus")


def test_three_numbers_of_nodes_are_drawn_against_each_other(comparison, add, figures):
    add("centralised", 1, summary=summary(30.0))
    for nodes in (2, 3, 4):
        add("gossip", nodes, summary=summary(20.0 * nodes))
    drawn(comparison)
    (axes,) = figures["scaling"].axes
    assert axes.containers[0][0].get_xydata().tolist() == [[2, 40], [3, 60], [4, 80]]
    assert list(axes.lines[0].get_ydata()) == [30, 30]


@pytest.mark.always
def test_the_best_are_those_that_nobody_beats_in_both():
    points = [(1.0, 90.0), (2.0, 95.0), (3.0, 40.0), (3.0, 50.0), (9.0, 40.0), (10.0, 10.0)]
    assert best(points) == [(1.0, 90.0), (3.0, 40.0), (10.0, 10.0)]
    assert best([]) == []


def test_the_frontier_needs_two_methods_that_send(comparison, add, figures):
    add("centralised", 1, summary=summary(30.0))
    add("gossip", 2, summary=summary(50.0))
    drawn(comparison)
    assert "frontier" not in figures
    add("fl-gan", 2, summary=summary(40.0))
    drawn(comparison)
    assert key(figures["frontier"]) == ["centralised", "gossip", "fl-gan", "sends nothing"]
    points = [bars[0].get_xydata().tolist() for bars in figures["frontier"].axes[0].containers]
    assert points == [[[4 * 2**20 / 1e6, fid]] for fid in (50, 40)]


def described(directory):
    """The points of each figure's series, panel by panel. Nothing is drawn."""
    inputs = FigureInputs(*results_and_curves(directory), directory.figures)
    return {
        plot.name: [
            {type(line): line.points for line in panel.chart.series if line.points}
            for column in plot.columns.values()
            for panel in column
        ]
        for plot in filter(None, plots(inputs))
    }


@pytest.mark.always
def test_each_panel_has_its_own_figures_on_its_own_axis(comparison, add):
    add("gossip", 2, summary=summary(50.0))
    found = described(comparison)
    assert found["scores"][-1] == {Series: [(20, 50.5, 50.5, 50.5), (40, 25.5, 25.5, 25.5)]}
    assert found["consensus"] == [
        {Series: [(20, 0.2, 0.2, 0.2), (40, 0.4, 0.4, 0.4)]},
        {Zeros: [(20, 0, 0, 0), (40, 0, 0, 0)]},
    ]
    (early, *_), (late, fid, *_) = found["traffic"][0][Series]
    assert (late, fid) == (2 * early, 25.5)
    assert "scaling" not in found


@pytest.mark.always
def test_bars_of_a_setting_reach_from_the_best_seed_to_the_worst(comparison, add):
    add("centralised", 1, summary=summary(5.0))
    for seed, fid in enumerate((10.0, 20.0, 50.0)):
        add("gossip", 2, seed, summary=summary(fid), fanout=1)
    add("gossip", 2, summary=summary(70.0), fanout=2)
    assert described(comparison)["by-fanout"] == [
        {Level: [(0, 5, 5, 5)], Bars: [(0, 20, 10, 50), (1, 70, 70, 70)]}
    ]
