"""What a run's `pictures/` holds."""

from unittest.mock import Mock

import numpy as np
import pytest
from msgspec.structs import replace

from p2pgan.overlay.generate import generate
from p2pgan.record.scores import ScorePoint, spread
from p2pgan.views import run_figures
from p2pgan.views.summary import Curves, summarise
from p2pgan.views.troubles import InjectedFault


@pytest.mark.slow
def test_figures_have_captions_for_titles_and_a_coordinator_has_its_star(run, monkeypatch):
    kept = {}
    monkeypatch.setattr(run_figures, "publish", lambda one, path: kept.update({path.name: one}))
    ring, images = generate("ring", 4, np.random.default_rng(0)), np.zeros((2, 1, 8, 8))
    run_figures.draw_run(run, ring, "fl-gan", {"10": images, "2": images})
    assert list(kept) == ["samples.png", "scores.png", "overlay.png"]
    assert {(one.get_figwidth(), one.get_suptitle()) for one in kept.values()} == {(3.5, "")}
    assert [text.get_text() for text in kept["samples.png"].axes[0].texts] == ["node 2", "node 10"]
    assert "5 nodes, 4 edges" in kept["overlay.png"].get_label()


def test_only_the_fid_is_logarithmic_and_has_the_level_of_real_images(run):
    summary = summarise(run)
    charts = run_figures.run_charts(replace(summary, verdict=replace(summary.verdict, real_fid=9)))
    assert [(one.y, one.log, one.levels) for one in charts] == [
        ("FID", True, {"real images": 9}),
        ("MS", False, {}),
        ("consensus distance", False, {}),
    ]


def test_virtual_time_is_a_choice_beside_iterations_and_shows_faults(run):
    point = ScorePoint(
        iterations=40, time_s=2.5, nodes=1, samples=9, fid=spread([3]), ms=spread([2])
    )
    outages = [
        InjectedFault(fault=fault, nodes=["a"], from_s=1, text="") for fault in ("crash", "attack")
    ]
    curves = Curves(scores=[point], consensus=[])
    summary = replace(summarise(run), curves=curves, outages=outages, virtual_s=3)
    for by_time, x, faults in ((False, 40, []), (True, 2.5, [(1, 3)])):
        chart = run_figures.run_charts(summary, by_time=by_time)[0]
        assert (chart.series[0].points, chart.faults) == ([(x, 3, 3, 3)], faults)


def test_a_forgetting_map_has_classes_as_rows_and_times_as_columns():
    looks = {10: {"a": [0.1, 0.2, 0.3]}, 20: {"a": [0.4, None, 0.6]}}
    axes = run_figures.recognition_figure(Mock(looks=looks, last=looks[20])).axes[0]
    assert axes.images[0].get_array().tolist() == [[0.1, 0.4], [0.2, None], [0.3, 0.6]]
    assert [text.get_text() for text in axes.get_xticklabels()] == ["10", "20"]
