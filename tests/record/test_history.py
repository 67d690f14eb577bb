"""One reading of a log: which nodes count, and the verdict that every view shows."""

import json

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.record.history import RunHistory
from p2pgan.record.schema import (
    FaultInjected,
    NodeStarted,
    NodeStopped,
    RoundFinished,
    RunStarted,
    Scores,
    Shard,
)

UNEVEN = {"a": Shard(images=100, classes=[100, 0]), "b": Shard(images=100, classes=[0, 100])}


@pytest.fixture
def verdict_of(tmp_path, write):
    def judged(fids, *, before=(), is_over=True, config=None, **started):
        start = RunStarted(config=config or {}, versions={}, real_fid=10.0, **started)
        lines = [("", start), *((node, NodeStarted()) for node in fids), *before]
        for node, course in fids.items():
            for step, fid in enumerate(course, 1):
                lines.append((node, Scores(round=step, iterations=10 * step, fid=fid, samples=50)))
            stop = NodeStopped(reason="finished", iterations=10 * len(course), rounds=len(course))
            if is_over:
                lines.append((node, stop))
        write(tmp_path / "log", lines)
        return RunHistory.of(tmp_path / "log").verdict(is_live=not is_over)

    return judged


@pytest.mark.parametrize(
    ("last", "is_over", "scorer", "trend", "tone"),
    [
        (20, True, "digits", "learning", "good"),
        (70, True, "digits", "far", "warn"),
        (328, True, "digits", "failed", "bad"),
        (328, False, "digits", "learning", ""),
        (120, True, "dinov2", "learning", "good"),
        (328, True, "dinov2", "failed", "bad"),
    ],
)
def test_the_level_counts_as_well_as_the_trend(verdict_of, last, is_over, scorer, trend, tone):
    config = {"score": {"scorer": scorer}}
    said = verdict_of({"a": [900, 600, last]}, is_over=is_over, config=config)
    assert (said.trend, said.tone) == (trend, tone)
    assert bool(said.remedy) == (tone in ("warn", "bad"))


@pytest.mark.parametrize("times", [(1, 4), (4, 1), (2, 6), (3, 4)])
def test_the_curve_keeps_all_scores_of_nodes_that_score_unequally_often(tmp_path, write, times):
    configs = [{"minutes": 1, "score": {"times": count}} for count in times]
    lines = [("", RunStarted(config=config, versions={})) for config in configs]
    for node, count in zip("ab", times, strict=True):
        for step in range(1, count + 1):
            made = {"round": step, "iterations": step}
            lines.append((node, RoundFinished(**made, used_s=60 * step / count + 1)))
            lines.append((node, Scores(**made, fid=9.0, samples=50)))
    write(tmp_path / "log", lines)
    nodes = [point.nodes for point in RunHistory.of(tmp_path / "log").points()]
    assert (len(nodes), sum(nodes), nodes[-1]) == (max(times), sum(times), 2)


def test_a_run_that_failed_on_uneven_shards_is_told_what_to_try(verdict_of):
    said = verdict_of({"a": [900, 328], "b": [900, 328]}, shards=UNEVEN, class_names=["x", "y"])
    assert said.title == "It has failed"
    assert "gossip-swap" in said.remedy


@pytest.mark.parametrize("last", [30, 900])
@pytest.mark.parametrize(("scores", "is_noise"), [(2, True), (29, True), (30, False)])
def test_a_rise_of_the_fid_in_a_very_short_run_is_not_blamed_on_the_learning_rate(
    verdict_of, last, scores, is_noise
):
    said = str(verdict_of({"a": [20] * (scores - 1) + [last]}))
    assert ("train longer" in said, "learning_rate" in said) == (is_noise, not is_noise)
    assert not (is_noise and "worse" in said)


def test_an_attacker_counts_in_no_mean(verdict_of):
    attack = [("c", FaultInjected(fault="attack"))]
    said = verdict_of({"a": [90, 20], "b": [90, 30], "c": [900, 900]}, before=attack)
    assert (said.fid.mean, said.worst.id) == (25, "b")


def test_a_node_is_not_the_worst_because_its_score_is_older(verdict_of):
    said = verdict_of({"slow": [100, 50], "fast": [100, 60, 30, 20]}, is_over=False)
    assert (said.best.id, said.worst.id) == ("slow", "fast")


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_the_terminal_the_summary_and_the_report_agree(tmp_path, clock):
    def printed(command):
        result = CliRunner().invoke(app, command.split())
        assert result.exit_code == 0, result.output
        return result.output

    run, more = tmp_path / "run", "--set attack.kind=noise-images --set score.samples=50"
    more += " --exchange-every 5 --set score.every=1"
    at_end = printed(f"simulate --clock {clock} -n 4 -i 20 {more} --out {run} --no-pictures")
    stored = json.loads((run / "summary.json").read_text())
    read = json.loads(printed(f"logs summary {run} --json"))
    assert read["scores"]["fid"]["mean"] == pytest.approx(stored["scores"]["fid"]["mean"])
    assert stored["verdict"]["standing"] == "finished"
    assert f"FID {stored['scores']['fid']['mean']:.1f} " in at_end
    printed(f"logs report {run} --out {tmp_path}/report.html")
    for shown in (at_end, printed(f"logs summary {run}"), (tmp_path / "report.html").read_text()):
        assert stored["verdict"]["title"] in shown
