"""All views of a run tell the same progress, score, traffic, time and outcome."""

import html
import json
import math
import os
import random
import re
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest

from p2pgan import open as open_run
from p2pgan.comparison.curves import read_curve
from p2pgan.dashboard.cards.glance import glance
from p2pgan.dashboard.run_list import Catalog, Overview
from p2pgan.dashboard.state.watched import Playback, WatchedRun
from p2pgan.record.history import RunHistory
from p2pgan.record.problems import traffic_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    PeerLost,
    PeerSuspected,
    Problem,
    RoundFinished,
    RunOutcome,
)
from p2pgan.record.writer import RecordWriter
from p2pgan.system.locks import alone_in
from p2pgan.text.wording import bytes_text, duration_text, figure_text
from p2pgan.views.report.page import report
from p2pgan.views.summary import RunState, summarise
from p2pgan.views.terminal.overview import summary_text
from tests.daemon.struck import FL_GAN, Group
from tests.docs.terminal import p2pgan
from tests.system.dying import die_in

SEEDS = int(os.environ.get("VIEW_SEEDS", "6"))

FAULTS = {
    "simulate": ["", "--set final=none"],
    "simulate --clock virtual": [
        "--set virtual.loss=0.2",
        "--set virtual.crash=0.01",
        """--set 'virtual.scenario=["0.05 split 0", "0.15 heal", "0.2 stop 1", "0.25 return 1"]'""",
        "--set virtual.sessions=lognormal:0.2,0.5,0.1",
    ],
}


def command_of(seed):
    rng = random.Random(seed)
    clock = [*FAULTS][seed % 2]
    algorithm = rng.choice(["gossip", "gossip", "gosgd", "fl-gan", "md-gan"])
    command = (
        f"{clock} --algorithm {algorithm} -n {rng.randint(2, 4)} -i 30 --exchange-every 5 "
        f"--seed {seed} --no-pictures --set score.samples=32 --set score.times=3 "
        f"--set engine.threads=1 {rng.choice(FAULTS[clock])}"
    )
    # A run with a coordinator refuses to lose single messages.
    return command.replace("loss=0.2", "crash=0.01") if algorithm.endswith("-gan") else command


def assert_views_agree(run, *endings):
    """`endings` has the last lines of a simulation. Each daemon has its own."""
    summary, watched = summarise(run), WatchedRun("run", run)
    for _ in watched.look():
        pass
    seen, outcome = glance(watched, None), summary.outcome
    source = report(run, datetime.now(UTC), {})
    page, opened = html.unescape(re.sub(r"<[^>]*>", " ", source)), open_run(run.path)
    texts = *endings, p2pgan(f"logs summary {run}").stdout, " ".join(page.split())
    assert (seen.outcome, seen.iterations) == (outcome, summary.iterations)
    assert (opened.outcome, opened.summary["iterations"]) == (outcome, summary.iterations)
    assert watched.advice() == summary.advice
    assert seen.spent_s == summary.spent_s
    early = {node.node for node in summary.nodes if node.stopped not in (None, "finished")}
    assert {*seen.troubles.get("stopped", ())} <= early
    assert seen.traffic == traffic_text(summary.payload_bytes, len(summary.workers))
    figures = [duration_text(summary.spent_s)]
    figures += [bytes_text(summary.payload_bytes)] if summary.payload_bytes else []
    figures.append(f"{outcome.state}, after {outcome.iterations:,} of")
    if seen.fid is not None:
        assert summary.curves.scores[-1].fid.mean == seen.fid == summary.scores["fid"]["mean"]
        assert watched.state(None)["curves"]["fid"][-1][1] == pytest.approx(seen.fid)
        assert opened.summary["scores"]["fid"]["mean"] == pytest.approx(seen.fid)
        assert f"FID, in the end {figure_text(seen.fid)}" in source
        figures.append(figure_text(seen.fid))
    assert [(one, text[:9]) for one in figures for text in texts if one not in text] == []
    assert_playback_ends_at(summary, watched)
    if endings:  # comparisons hold only simulations
        assert_curve_of_a_comparison_is_that_of(summary, run)


def assert_playback_ends_at(summary, watched):
    player, frames = Playback(watched, 0, watched.timeline.end_s / 7, 0), []
    while player.record < watched.timeline.count:
        frames.append(player.frame(len(frames) + 1))
    counts = ("sent", "received", "mixed", "discarded", "dropped")
    totals = {name: getattr(summary, name) for name in counts} | {"bytes": summary.bytes_sent}
    assert frames[-1]["totals"] == totals
    fids = [point[1] for frame in frames for point in frame["points"].get("fid", ())]
    if "fid" in summary.scores:
        assert fids[-1] == pytest.approx(summary.scores["fid"]["mean"])


def assert_curve_of_a_comparison_is_that_of(summary, run):
    curve = read_curve(run, 1)
    trained = [(one.iterations, one.fid) for one in curve.points if one.is_trained]
    shown = [(one.iterations, one.fid.mean) for one in summary.curves.scores]
    assert trained[:-1] == shown[:-1]
    assert curve.at_end["fid"] == {node.node: node.fid for node in summary.counted}
    for end in curve.points[-1:]:
        assert (end.iterations, end.fid) == shown[-1]
        assert end.bytes_per_node == summary.payload_bytes


def assert_progress_is_on_the_curve(run, progress):
    """A line shows a scoring during the training, or the run's score."""
    history = RunHistory.of(run)
    points = [*history.curve.points().values(), *history.points()]
    told = re.findall(r"(?m)^(?:iteration|virtual time) .*?: FID ([\d.]+)", progress)
    assert {*told} <= {f"{point.fid.mean:.1f}" for point in points}
    assert told or not history.counted()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS))
def test_all_views_of_a_simulation_with_faults_agree(seed, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.views.report.figures.figure_of", lambda _: None)
    monkeypatch.setattr("p2pgan.views.report.figures.rendered", lambda *_: b"")
    result = p2pgan(f"{command_of(seed)} --out {tmp_path / 'run'}")
    assert 5 <= len(result.stdout.splitlines()) <= 8, result.output
    assert_views_agree(RunDirectory(tmp_path / "run"), result.stdout)
    assert_progress_is_on_the_curve(RunDirectory(tmp_path / "run"), result.stderr)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(max(2, SEEDS // 10)))
def test_all_views_of_daemons_agree_when_one_is_killed(seed, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.views.report.figures.figure_of", lambda _: None)
    monkeypatch.setattr("p2pgan.views.report.figures.rendered", lambda *_: b"")
    rng, has_hub = random.Random(seed), seed % 3 == 1
    settings = {"iterations": 60, "exchange_every": 5, "score.samples": 32, "score.times": 3}
    settings |= {"seed": seed} | (FL_GAN if has_hub else {})
    blows = {rng.choice("012"): {"round": rng.randint(1, 12), "signal": 9}}
    with ExitStack() as stack:
        group = Group(stack, tmp_path, 3, settings)
        for daemon in group.start_all([*"012", *["coordinator"] * has_hub], blows=blows):
            daemon.wait()
    assert_views_agree(RunDirectory(group.run))


@pytest.mark.slow
@pytest.mark.parametrize(
    "clock", ["lockstep", "virtual --set virtual.speeds=classes:0.5x1,0.5x0.3"]
)
def test_a_comparison_and_its_dashboard_agree_with_its_runs(clock, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *_: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda *_: None)
    monkeypatch.setattr("p2pgan.dashboard.run_list.READING_S", math.inf)
    small = "-i 20 --exchange-every 5 --set score.samples=32 --set score.final_samples=0"
    grid = f"--algorithms gossip,md-gan --nodes 2 --seeds 2 --clock {clock} --out {tmp_path}"
    cells = json.loads(p2pgan(f"compare {grid} {small} --json").stdout)["cells"]
    overview = Overview(Catalog([tmp_path]))
    groups = overview.comparison(overview.everything()["comparisons"][0])["groups"]
    for cell, group in zip(cells, groups, strict=True):
        for row in cell["runs"]:
            summary = summarise(run := RunDirectory(tmp_path / "runs" / row["run"]))
            assert row["figures"]["scores.fid.mean"] == pytest.approx(summary.verdict.fid.mean)
            assert row["figures"]["traffic.bytes_per_node"] == summary.payload_bytes / 2
            assert_curve_of_a_comparison_is_that_of(summary, run)
        fid = cell["figures"]["scores.fid.mean"]
        ends = [fid["median"], fid["min"], fid["max"]]
        assert group["curves"]["fid"][-1][1:] == pytest.approx(ends)


@pytest.mark.parametrize(
    ("idle_s", "standing"), [(0, "running"), (200, "running"), (400, "silent")]
)
def test_no_view_takes_a_resumed_run_for_its_earlier_result(idle_s, standing, tmp_path):
    run, wall = RunDirectory(tmp_path), datetime.now(UTC) - timedelta(seconds=idle_s)
    run.run_toml.write_text("nodes = 1\niterations = 60\n")
    run.write_summary({"iterations": 20, "interrupted": True})
    with RecordWriter(
        log := run.node_events("0"), "run", "0", wall=lambda: wall, time_s=lambda: 0.0
    ) as writer:
        for body in (NodeStarted(), RoundFinished(round=2, iterations=40)):
            writer.write(body)
    os.utime(log, (wall.timestamp(),) * 2)
    os.utime(run.summary, (wall.timestamp() - 60,) * 2)
    watched, opened = WatchedRun("run", run), open_run(run.path)
    for _ in watched.look():
        pass
    assert summarise(run).verdict.standing == glance(watched, None).standing == standing
    assert (opened.summary["iterations"], opened.interrupted) == (40, False)


def daemons_of(folder, records, idle_s=0):
    """Returns a run whose daemons have written these bodies, by node, so long ago."""
    run = RunDirectory(folder / "run")
    run.path.mkdir(exist_ok=True)
    run.run_toml.write_text("nodes = 2\niterations = 60\n")
    clocks = {"wall": lambda: datetime.now(UTC) - timedelta(seconds=idle_s), "time_s": lambda: 0.0}
    for node, bodies in records.items():
        with RecordWriter(run.node_events(node), "run", node, **clocks) as writer:
            for body in (NodeStarted(), *bodies):
                writer.write(body)
    return run


@pytest.mark.parametrize(
    ("lock", "idle_s", "standing"),
    [
        ("held", 400, "running"),
        ("abandoned", 0, "killed"),
        ("none", 0, "running"),
        ("none", 400, "silent"),
    ],
)
def test_all_views_tell_alike_whether_daemons_run_and_how_far(lock, idle_s, standing, tmp_path):
    made = {"0": 40, "1": 20}
    rounds = {node: [RoundFinished(round=n // 20, iterations=n)] for node, n in made.items()}
    run = daemons_of(tmp_path, rounds, idle_s)
    with ExitStack() as stack:
        if lock == "held":
            stack.enter_context(alone_in(run.node_events("0").parent, RuntimeError))
        for node in made if lock == "abandoned" else ():
            die_in(run.node_events(node).parent)
        list((watched := WatchedRun("run", run)).look())
        seen, summary = glance(watched, None), summarise(run)
        (row,) = Overview(Catalog([run.path])).everything()["runs"]
        (listed,) = json.loads(p2pgan(f"runs {tmp_path} --json").stdout)
    assert seen.standing == summary.standing == row.state == listed["state"] == standing
    assert seen.iterations == summary.iterations == row.iterations == listed["iterations"] == 40


def test_the_dashboard_follows_a_log_whose_writer_has_a_slow_clock(tmp_path):
    watched = WatchedRun("run", daemons_of(tmp_path, {"0": []}, idle_s=3600))
    list(watched.look())
    assert not watched.is_live
    daemons_of(tmp_path, {"1": []}, idle_s=3600)
    list(watched.look())
    assert watched.is_live


def test_a_death_gets_one_warning(tmp_path):
    stop = NodeStopped(reason="finished", iterations=60, rounds=3)
    loss = [PeerSuspected(peer="1"), PeerLost(peer="1", reason="silent"), stop]
    state = RunState.read(daemons_of(tmp_path, {"1": [], "0": loss}))
    codes = ("died", "left_early", "process_failed")
    problems = [Problem(code=code, nodes=["1"]) for code in codes]
    sites = {"confirmed": ["0"], "sites": ["0"], "missing": ["1"]}
    outcome = RunOutcome(state="failed", status=1, iterations=60, problems=problems, **sites)
    lines = summary_text(state.summary(outcome)).splitlines()
    told = [line for line in lines if line.startswith(("warning", "suspected", "missed"))]
    assert told == ["warning: the process of `1` failed; `--restart on-failure` restarts it"]
