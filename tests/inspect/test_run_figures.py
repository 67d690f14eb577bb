"""What a run's `pictures/` holds."""

from unittest.mock import Mock

import numpy as np
import pytest

from p2pgan.inspect import run_figures
from p2pgan.inspect.pictures import scores_figure
from p2pgan.inspect.summary import Curves
from p2pgan.overlay.generate import generate
from p2pgan.record.schema import RunStarted
from p2pgan.record.scores import ScorePoint, spread


@pytest.mark.slow
def test_figures_have_captions_for_titles_and_a_coordinator_has_its_star(run, monkeypatch):
    kept = {}
    monkeypatch.setattr(
        run_figures, "publish", lambda figure, path: kept.update({path.name: figure})
    )
    ring = generate("ring", 4, np.random.default_rng(0))
    run_figures.draw_run(run, ring, "fl-gan", {"0": np.zeros((2, 1, 8, 8))})
    assert list(kept) == ["samples.png", "scores.png", "overlay.png"]
    assert {(figure.get_figwidth(), figure.get_suptitle()) for figure in kept.values()} == {
        (3.5, "")
    }
    assert "5 nodes, 4 edges" in kept["overlay.png"].get_label()


def test_virtual_time_is_a_choice_beside_iterations():
    point = ScorePoint(
        iterations=40, time_s=2.5, nodes=1, samples=9, fid=spread([3]), ms=spread([2])
    )
    for by_time, x in ((False, 40), (True, 2.5)):
        figure = scores_figure(Curves(scores=[point], consensus=[]), by_time=by_time)
        assert figure.axes[0].lines[0].get_xydata().tolist() == [[x, 3]]


def test_a_curve_says_where_it_diverged():
    points = [
        ScorePoint(iterations=at, nodes=1, samples=9, fid=spread([fid]), ms=spread([fid]))
        for at, fid in ((20, 9), (40, 5), (60, np.nan), (80, np.nan))
    ]
    axes = scores_figure(Curves(scores=points, consensus=[])).axes[0]
    assert axes.get_legend().get_texts()[0].get_text() == "diverged"
    assert axes.lines[-1].get_xdata()[0] == 60 < axes.get_xlim()[1]


def test_each_figure_of_a_run_gets_its_own_data(run, lines, write, monkeypatch):
    drawn = Mock()
    for name in ("samples_figure", "scores_figure", "overlay_figure", "publish"):
        monkeypatch.setattr(run_figures, name, getattr(drawn, name))
    run.events.unlink()
    write(run.events, [("", RunStarted(config={}, versions={}, real_fid=9.0)), *lines[1:]])
    ring = generate("ring", 4, np.random.default_rng(0))
    paths = run_figures.draw_run(run, ring, "fl-gan", {"10": "late", "2": "early"})
    assert [path.stem for path in paths] == ["samples", "scores", "overlay"]
    rows = drawn.samples_figure.call_args.args[0]
    assert list(rows.items()) == [("node 2", "early"), ("node 10", "late")]
    assert drawn.scores_figure.call_args.kwargs == {"has_ms": True, "real_fid": 9.0}
    assert "coordinator" in drawn.overlay_figure.call_args.args[0].nodes
    drawn.publish.assert_any_call(drawn.scores_figure(), paths[1])
