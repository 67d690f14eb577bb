"""`p2pgan runs`, and the latest run as the default of other commands."""

import json
import os
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.daemon.directory import node_lock
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import RecordWriter
from tests.system.dying import die_in


@pytest.fixture(scope="module")
def made():
    return p2pgan.simulate(nodes=2, iterations=20, score={"samples": 20}, progress=False)


@pytest.fixture(autouse=True)
def three_runs(made, tmp_path, monkeypatch):
    """Their ages are not in the order of their names."""
    monkeypatch.chdir(tmp_path)
    for time_s, name in enumerate("cab", 10**9):
        for file in shutil.copytree(made.path, Path("runs", name)).iterdir():
            os.utime(file, (time_s, time_s))


def run(line):
    return CliRunner().invoke(app, line.split())


def test_the_latest_is_listed_last(made):
    rows = [line.split()[:6] for line in run("runs").stdout.splitlines()[1:]]
    fid = f"{made.summary['scores']['fid']['mean']:.2f}"
    assert rows == [[f"runs/{name}", "gossip", "2", "20", fid, "finished"] for name in "cab"]


def test_scores_of_different_scorers_are_listed_with_their_names(made):
    Path("runs/a/summary.json").write_text(json.dumps(made.summary | {"scorer": "dinov2"}))
    rows = [line.split()[5:7] for line in run("runs").stdout.splitlines()[1:]]
    assert rows == [["by", "digits"], ["by", "dinov2"], ["by", "digits"]]


@pytest.mark.parametrize("damage", ["{", "{}", '{"interrupted": false, "scores": 3}'])
def test_unfinished_and_damaged_runs_are_listed_too(damage):
    Path("runs/c/summary.json").unlink()
    Path("runs/a/summary.json").write_text(damage)
    rows = json.loads(run("runs --json").stdout)
    assert [row["state"] for row in rows] == ["no summary", "damaged", "finished"]


def test_names_cannot_steer_the_terminal():
    Path("runs/b").rename("runs/\x1b]0;b")
    assert "\x1b" not in run("runs").output + run("logs summary").stderr
    assert "]0;b" in run("runs").stdout
    Path("\x1b]0;empty").mkdir()
    assert "\\x1b]0;empty" in run("runs \x1b]0;empty").stderr


@pytest.mark.parametrize(
    "line", ["logs summary {}", "logs node {} 1", "logs node --json {} 0", "score {} --json"]
)
@pytest.mark.parametrize("word", ["", "latest"])
def test_the_default_is_the_latest_and_is_named(line, word):
    result = run(line.format(word))
    assert (result.exit_code, result.stderr) == (0, "run: runs/b\n")
    assert result.stdout == run(line.format("runs/b")).stdout


def test_logs_make_a_run_the_latest_and_reports_do_not():
    Path("runs/c/events.jsonl").touch()
    Path("runs/a/report.html").touch()
    assert run("logs summary").stderr == "run: runs/c\n"


def test_a_folder_named_latest_is_taken_only_by_its_name():
    Path("runs/c").rename("latest")
    assert json.loads(run("score latest --json").stdout)["run"] == "latest"
    assert run("logs summary").stderr == run("logs node 0").stderr == "run: runs/b\n"


@pytest.mark.parametrize(("named", "found"), [("", "ba"), ("runs/b", "a"), ("runs/c", "b")])
def test_diff_takes_the_latest_other_runs(named, found):
    assert "".join(line[-1] for line in run(f"logs diff {named}").stderr.splitlines()) == found


@pytest.mark.parametrize("word", ["runs/a", "latest", "events.jsonl"])
def test_a_run_is_not_taken_for_an_id(word):
    shutil.copy("runs/a/events.jsonl", ".")
    assert "Missing argument 'ID'" in run(f"logs node {word}").stderr


@pytest.mark.parametrize(("name", "charset"), [("\udcff", "utf-8"), ("é日", "cp1252")])
def test_json_keeps_any_path_in_any_encoding(name, charset):
    Path("runs/b").rename(f"runs/{name}")
    result = CliRunner(charset=charset).invoke(app, ["runs", "--json"])
    assert json.loads(result.stdout_bytes)[-1]["path"] == f"runs/{name}"


def test_questions_go_to_the_latest_daemons_and_commands_never_guess():
    assert run("node status").exception.at == "runs/"
    Path("runs/c/events.jsonl").rename("runs/c/nodes/0/events.jsonl")
    assert run("node status").stderr == "run of daemons: runs/c\n"
    assert run("node stop").exception.at == "p2pgan node"
    assert run("node stop --run latest").stderr == "run of daemons: runs/c\n"


def test_without_runs():
    shutil.rmtree("runs")
    assert (run("runs").exit_code, json.loads(run("runs --json").stdout)) == (0, [])
    assert "p2pgan simulate" in run("logs summary").exception.hint
    assert run("runs nowhere").exception.at == "nowhere"


@pytest.mark.parametrize(
    ("reason", "state"),
    [("finished", "finished"), ("terminated", "interrupted"), ("failed", "failed"), ("", "killed")],
)
def test_daemons_are_listed_by_their_logs_rather_than_an_old_summary(reason, state):
    directory = RunDirectory(Path("runs/b"))
    directory.events.unlink()
    bodies = [
        schema.NodeStarted(),
        schema.PeerJoined(peer="1"),
        schema.RoundFinished(round=2, iterations=40),
        schema.Scores(round=2, iterations=40, fid=7.0, ms=2.0, samples=9),
        *([schema.NodeStopped(reason=reason, iterations=40, rounds=2)] if reason else []),
    ]
    clocks = {"wall": lambda: datetime.now(UTC), "time_s": lambda: 0.0}
    with node_lock(directory, "0"):
        with RecordWriter(directory.node_events("0"), "b", "0", **clocks) as writer:
            for body in bodies:
                writer.write(body)
        row = json.loads(run("runs --json").stdout)[-1]
        assert row["state"] == (state if reason else "running")
    if not reason:
        die_in(directory.node_events("0").parent)
    row = json.loads(run("runs --json").stdout)[-1]
    assert (row["state"], row["iterations"], row["fid"]) == (state, 40, 7.0)
