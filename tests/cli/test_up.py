"""`p2pgan up` as a user runs it."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from p2pgan import simulate
from p2pgan.cli.app import app
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import NodeStarted, NodeStopped
from p2pgan.results.saved import Run
from p2pgan.views.summary import summarise

pytestmark = pytest.mark.slow

SMALL = ["--device", "cpu", "--set", "score.samples=20", "--set", "score.every=0"]
DEADLINE_S = 90.0


def command(*arguments):
    return [sys.executable, "-m", "p2pgan", "up", *SMALL, *arguments]


def wait_until(condition):
    deadline_s = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


def is_training(out, nodes):
    files = list(out.glob("nodes/*/events.jsonl"))
    return sum('"round_finished"' in file.read_text() for file in files) == nodes


def is_running(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def test_one_json_document_and_nothing_else_on_stdout(tmp_path):
    arguments = ["-n", "3", "--algorithm", "gossip-ind", "--iterations", "60", "--json"]
    done = subprocess.run(
        command(*arguments, "--out", "run", "--track", "tensorboard"),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("iteration 60/60: FID ") == 1
    assert not re.search(r"^\S*\d\d:\d\d", done.stderr, re.MULTILINE), "events need `--logs`"
    assert len(list(tmp_path.glob("run/tensorboard/run-*/nodes/*/events.*"))) == 3
    summary = json.loads(done.stdout)
    assert (summary["algorithm"], summary["nodes"], summary["iterations"]) == ("gossip-ind", 3, 60)
    assert summary == json.loads((tmp_path / "run" / "summary.json").read_text())
    assert summarise(RunDirectory(tmp_path / "run")).unaccounted == []
    assert (tmp_path / "run" / "pictures" / "samples.png").is_file()
    sent = [r for r in records_of(RunDirectory(tmp_path / "run")) if r.kind == "vector_sent"]
    assert {tuple(r.body.nets) for r in sent if r.body.round <= summary["rounds"]} == {
        ("G",),
        ("D",),
    }


def test_ctrl_c_stops_all_saves_all_and_leaves_nobody(tmp_path):
    """A terminal interrupts the whole group. This is a real interpreter, with its shutdown."""
    out = tmp_path / "run"
    process = subprocess.Popen(
        command("-n", "3", "--iterations", "100000000", "--out", str(out), "--no-pictures"),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        wait_until(lambda: is_training(out, 3))
        os.killpg(process.pid, signal.SIGINT)
        _, stderr = process.communicate(timeout=DEADLINE_S)
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
    assert process.returncode == 130, stderr
    assert "Traceback" not in stderr
    check_interrupted(out, 3)


def check_interrupted(out, nodes):
    directory = RunDirectory(out)
    assert summarise(directory).unaccounted == []
    started = [r.body.pid for r in records_of(directory) if isinstance(r.body, NodeStarted)]
    stopped = [r for r in records_of(directory) if isinstance(r.body, NodeStopped)]
    assert len(started) == len(stopped) == nodes
    assert not any(is_running(pid) for pid in started if pid is not None)
    assert all(directory.checkpoint(str(node)).is_file() for node in range(nodes))
    assert directory.read_summary()["interrupted"] is True


@pytest.mark.always
@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--algorithm", "gossip-feedback"], "`p2pgan simulate` runs it"),
        (["--algorithm", "gosip"], "did you mean `gossip`"),
        (["-n", "0"], "at least 1"),
        (["--restart", "on-failure", "--restart-max", "0"], "--restart-max"),
        (["--resume", "there", "--out", "here"], "`--resume` and `--out`"),
        (["--resume", "nowhere"], "at nowhere"),
    ],
)
def test_what_cannot_be_run_is_one_line(tmp_path, monkeypatch, arguments, told):
    """And begins nothing; what the command line makes of an error is tested with the app."""
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(app, ["up", *SMALL, *arguments])
    assert result.exit_code == 1
    assert result.stdout == ""
    assert isinstance(result.exception, P2PGanError)
    assert told in str(result.exception)
    assert "\n" not in str(result.exception)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "gossip-ind", "nodes": 3},
        {"algorithm": f"{Path(__file__).parents[2] / 'examples/rules/top_k.py'}:top_k", "nodes": 2},
        {"algorithm": "centralised", "nodes": 1},
    ],
    ids=["permutation", "own messages", "centralised"],
)
def test_daemons_of_the_thesis_end_with_the_generators_of_lockstep(tmp_path, settings):
    settings |= {"defaults": "plain", "iterations": 80}
    options = [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]
    up = command(*options, "--set", "daemon.threads=1", "--out", "up")
    done = subprocess.run(up, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    engine = {"threads": 1, "block_nodes": 1}
    simulate(out=tmp_path / "lockstep", engine=engine, device="cpu", progress=False, **settings)
    theirs, ours = (Run.open(tmp_path / name) for name in ("lockstep", "up"))
    for node in theirs.saved_nodes:
        assert ours.checkpoint(node).generator.equal(theirs.checkpoint(node).generator)
