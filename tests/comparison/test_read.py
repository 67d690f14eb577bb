"""What is read from the runs of a comparison, and medians over seeds."""

import json
import math
from types import SimpleNamespace

import pytest

from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.labels import labeled
from p2pgan.comparison.read import GridResults, fits, read
from p2pgan.comparison.results import write_results
from p2pgan.comparison.tables import to_markdown
from p2pgan.errors import RecordError
from p2pgan.images.release.gate import sampler_for_figure
from tests.comparison.summaries import summary as whole_summary


def summary(fid, **more):
    spread = {"mean": fid, "std": 1.0, "min": fid, "max": fid, "samples": 50}
    return {
        "model": "mlp-digits",
        "interrupted": False,
        "scores": {"fid": spread, "ms": {**spread, "mean": 5.0}},
        "consensus": {"g": 0.5, "d": None},
        "traffic": {"messages": 12, "bytes_total": 600, "bytes_per_node": 200.0},
        "speed": {"wall_s": 3.0},
        **more,
    }


def only(comparison):
    [arm] = comparison.arms
    return arm


def test_medians_are_over_seeds(comparison, add):
    for seed, fid in enumerate([30.0, 10.0, 23.0]):
        add("gossip", 3, seed, summary=summary(fid))
    found = read(comparison)
    assert found.judged == "scores"
    median = only(found).median("scores.fid.mean")
    assert median is not None
    assert (median.median, median.min, median.max, median.runs) == (23.0, 10.0, 30.0, 3)


def test_figures_are_those_that_do_not_depend_on_the_machine(comparison, add):
    add("gossip", 3, summary=summary(10.0))
    found = read(comparison)
    assert found.rows[0].figures["traffic.messages_per_node"] == 4
    assert found.rows[0].figures["consensus.d"] is None
    assert found.rows[0].settings["model"] == "mlp-digits"
    assert not any("_s" in figure or "speed" in figure for figure in found.figures)


def test_a_diverged_run_counts_and_is_told(comparison, add):
    add("gossip", 3, 0, summary=summary(10.0))
    add("gossip", 3, 1, summary=summary(math.nan))
    arm = only(read(comparison))
    assert [row.state for row in arm.rows] == ["finished", "diverged"]
    assert (arm.diverged, len(arm.whole)) == (1, 2)
    median = arm.median("scores.fid.mean")
    assert median is not None
    assert (median.median, median.runs) == (10.0, 1)


def test_what_is_not_whole_is_in_no_median(comparison, add):
    add("gossip", 3, 0, summary=summary(10.0))
    add("gossip", 3, 1, summary=summary(99.0, interrupted=True))
    add("gossip", 3, 2)
    arm = only(read(comparison))
    assert [row.state for row in arm.rows] == ["finished", "interrupted", "missing"]
    median = arm.median("scores.fid.mean")
    assert median is not None
    assert median.max == 10.0
    assert arm.median("quality.fid.mean") is None


def test_the_thorough_measurement_is_what_the_end_is_judged_by(comparison, add):
    quality = {"samples": 10_000, "fid": {"mean": 7.0, "std": 0.5}, "real": {"fid": 2.0}}
    add("gossip", 3, 0, summary=summary(10.0, quality=quality, final=None))
    found = read(comparison)
    assert found.judged == "quality"
    assert found.rows[0].figures["quality.fid.mean"] == 7.0
    assert found.rows[0].figures["quality.real.fid"] == 2.0
    assert not any(figure.startswith("final") for figure in found.figures)


def test_what_differs_in_the_code_is_told(comparison, add):
    for seed, torch in enumerate(["2.4", "2.5", "2.4", "2.6"]):
        cell = add("gossip", 3, seed, summary=summary(10.0, interrupted=seed == 3))
        about = f'[run]\nname = "{seed}"\ncommit = "abc"\n[run.versions]\ntorch = "{torch}"'
        comparison.run(cell).run_toml.write_text(about)
    assert read(comparison).mixed == ["torch 2.4 (2 runs), 2.5 (1 run)"]
    assert "- **Runs of different code**: torch 2.4 (2 runs), 2.5" in to_markdown(read(comparison))
    comparison.run(cell).run_toml.unlink()
    assert len(read(comparison).rows) == 4


def test_axes_values_and_combinations(comparison, add):
    add("standalone", 10, overlay="ring")
    add("gossip", 10, overlay="ring", fanout=10)
    add("gossip", 2, overlay="star", fanout=2)
    found = read(comparison)
    assert found.axis("algorithm") == ["standalone", "gossip"]
    assert found.axis("nodes") == [2, 10]
    assert (found.values("fanout"), found.values("overlay")) == ([2, 10], ["ring", "star"])
    assert len(found.combinations()) == 4
    assert found.combinations("fanout") == [{"overlay": "ring"}, {"overlay": "star"}]
    arms = found.of({"overlay": "ring", "fanout": 2})
    assert [arm.algorithm for arm in arms] == ["standalone"]


def test_a_key_that_does_not_matter_fits_any_value():
    assert fits({}, {"fanout": 2})
    assert fits({"fanout": 2}, {"fanout": 2, "overlay": "ring"})
    assert not fits({"fanout": 1}, {"fanout": 2})


def test_no_comparison(comparison):
    with pytest.raises(RecordError, match="no such folder"):
        read(comparison)


@pytest.mark.parametrize(
    "broken", [{"scores": {"ms": {"mean": None}}}, {"quality": {"fid": {"mean": None}}}]
)
def test_any_final_score_that_is_not_finite_marks_a_run_as_diverged(comparison, add, broken):
    add("gossip", 3, summary=summary(10.0, **broken))
    assert read(comparison).rows[0].state == "diverged"


HALF, OTHER_HALF = "own-half-0123abcd", "own-half-ffffffff"


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        (["gossip", HALF], ["gossip", "half"]),
        ([HALF, OTHER_HALF, "own-age-0123abcd"], [HALF, OTHER_HALF, "age"]),
        (["own-gossip-0123abcd"], ["own-gossip-0123abcd"]),
    ],
)
def test_an_own_rule_has_its_label_unless_another_method_has_it(comparison, add, stored, shown):
    for name in stored:
        add(name, 2)
    assert [arm.name for arm in labeled(read(comparison)).arms] == shown


@pytest.mark.parametrize(
    ("key", "stored", "shown"),
    [
        ("train.loss", ["hinge", HALF], ["hinge", "half"]),
        ("overlay", ["a/net.gml", "b/net.gml", "b/map.gml"], ["a/net.gml", "b/net.gml", "map.gml"]),
        ("overlay", ["graph:west-0123456789", "grid:2,3"], ["west", "grid:2,3"]),
        ("virtual.scenario", [[], ["1 split 0", "2 heal"]], ["none", "1 split 0; 2 heal"]),
    ],
)
def test_varied_values_are_shortened(key, stored, shown):
    cells = tuple(
        Cell(run=str(number), algorithm="gossip", nodes=2, seed=0, vary={key: value})
        for number, value in enumerate(stored)
    )
    results = GridResults(manifest=Manifest(vary=(key,), cells=cells), rows=())
    assert labeled(results).values(key) == shown


def test_people_read_the_label_and_programs_the_stored_name(comparison, add, monkeypatch):
    legends = []

    def publish(figure, path):
        legends.extend(text.get_text() for legend in figure.legends for text in legend.texts)

    monkeypatch.setattr("p2pgan.comparison.panels.publish", publish)
    monkeypatch.setattr(
        "p2pgan.comparison.results.Run.open", lambda path: SimpleNamespace(is_single=True)
    )
    for name in ("gossip", HALF):
        add(name, 2, summary=whole_summary(20.0))
    results = write_results(comparison, sampler_for_figure)
    assert "half" in legends
    assert "| half " in results.overview
    assert HALF not in results.overview + "".join(legends)
    assert [cell["algorithm"] for cell in json.loads(results.json)["cells"]] == ["gossip", HALF]
    assert f",{HALF}," in comparison.table("csv").read_text()
