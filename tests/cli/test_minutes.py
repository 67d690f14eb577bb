"""`--minutes` limits a run by time: its refusals, its resume, and what the views show."""

import json
import re
import tomllib
from pathlib import Path

import pytest
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.run import ENDLESS, RunConfig
from p2pgan.config.toml import common_settings, config_from, told_settings
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep import time_limit
from p2pgan.views.summary import RunState
from tools.defaults import best_settings

SMALL = "-n 2 --exchange-every 5 --batch-size 8 --set score.samples=16 --no-pictures --out run"
VIRTUAL = f"simulate {SMALL} --clock virtual --set virtual.iteration_s=1"

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def said(words, status=0):
    result = CliRunner().invoke(app, words.split())
    assert result.exit_code == status, result.exception
    return result.output


def refusal(words):
    error = CliRunner().invoke(app, words.split()).exception
    assert isinstance(error, P2PGanError), error
    return str(error)


def summary():
    return json.loads(Path("run/summary.json").read_text())


@pytest.mark.parametrize(
    "command", ["simulate", "simulate --clock virtual", "up", "node start --id 0"]
)
@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--minutes 1 -i 3000", "not both"),
        ("--minutes 1 --set iterations=5", "not both"),
        ("--minutes 0", "above 0"),
        ("--minutes nan", "above 0"),
        ("--minutes 1 --set privacy.noise=1", "DP-SGD"),
        ("--minutes 1 --set privacy.epsilon=1", "fitted once"),
    ],
)
def test_a_limit_that_cannot_hold_is_refused(command, options, words):
    assert words in refusal(f"{command} {options}")
    assert not Path("runs").exists()


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("up --minutes 1 --algorithm gossip-samples", "replay.alone"),
        ("up --minutes 1 --algorithm fl-gan --set train.tracking=true", "train.tracking"),
        ("simulate --minutes 1 --algorithm md-gan --set coordinator.lose_every=9", "loses workers"),
        ("compare --set minutes=1", "the option `--minutes`"),
    ],
)
def test_settings_that_need_the_iterations_are_refused(command, words):
    assert words in refusal(command)


def test_peers_hear_of_the_limit_only_if_there_is_one():
    assert "minutes" not in told_settings(RunConfig())
    assert "minutes" not in common_settings(RunConfig())
    told = config_from(tomllib.loads(told_settings(RunConfig(minutes=2))), at="told")
    assert (told.minutes, told.iterations) == (2, ENDLESS)


@pytest.mark.parametrize(
    ("side", "minutes", "batch"), [(64, 4, 6), (64, 10, 24), (128, 19, 6), (128, 20, 24)]
)
def test_a_daemon_takes_its_batch_from_the_settings_alone(side, minutes, batch):
    config = RunConfig(model=f"joint-{side}", minutes=minutes, device="cpu")
    assert best_settings(config, ["model"], "daemon", Path())["batch_size"] == batch


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan"])
def test_no_view_shows_the_cap_and_a_resume_extends_the_total(algorithm):
    Path("speeds.csv").write_text("node,speed\n0,1\n1,0.4\n" + "coordinator,9" * ("-" in algorithm))
    options = f"--algorithm {algorithm} --set virtual.speeds=file:speeds.csv --minutes 0.6"
    shown = said(f"{VIRTUAL} {options}")
    made = summary()["node_iterations"]
    assert summary()["verdict"]["standing"] == "finished"
    assert re.search(rf"^1 +{made['1']} ", said("logs summary run"), re.MULTILINE)
    for view in ("logs summary run", "logs traffic run", "runs .", "logs report run --out r.html"):
        shown += said(view)
    shown += Path("r.html").read_text() + Path("run/run.toml").read_text()
    assert not any(str(cap) in shown.replace(",", "") for cap in (ENDLESS, ENDLESS // 5))
    assert "`--minutes TOTAL`" in said("simulate --resume run")
    for length in ("--minutes 0.3", "-i 500"):
        assert "limited by time" in refusal(f"simulate --resume run {length}")
    said("simulate --resume run --minutes 1 --no-pictures")
    assert summary()["minutes"] == 1
    assert summary()["node_iterations"]["0"] > made["0"]
    assert "the same as" in said("simulate --replay run")


@pytest.mark.slow
def test_traffic_counts_the_rounds_that_a_timed_run_has_made():
    said(f"{VIRTUAL} --minutes 2 --set virtual.latency_s=3")
    rounds = max(one.rounds for one in RunState.read(RunDirectory.open(Path("run"))).nodes())
    assert rounds < summary()["iterations"] / 5
    assert json.loads(said("logs traffic run --json"))["communication"]["among_workers"] == rounds


def test_no_other_limit_cuts_a_timed_run_before_its_last_step():
    assert "last step" in refusal(f"{VIRTUAL} --minutes 0.2 --set virtual.duration_s=5")


@pytest.mark.slow
def test_lockstep_fits_its_iterations_to_the_time(monkeypatch):
    """On this clock, an iteration takes a second, and each start has a minute more."""
    end_s = [60]

    def times_s(_, simulation):
        return simulation.iterations, end_s[0] - simulation.iterations

    monkeypatch.setattr(time_limit.WallLimit, "_times_s", times_s)
    said(f"simulate {SMALL} --minutes 1")
    assert summary()["iterations"] == 60
    end_s[0] += 60
    assert p2pgan.simulate(resume="run", minutes=1, progress=False).settings["iterations"] == 120


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_daemons_end_by_time_and_can_get_more(algorithm):
    options = f"--algorithm {algorithm} --minutes 0.05 --set daemon.tape_mb=100"
    assert str(ENDLESS) not in said(f"up {SMALL} {options}")
    first = summary()
    assert first["verdict"]["standing"] == "finished"
    said("logs replay run")
    said("up --resume run --minutes 0.15 --no-pictures")
    assert summary()["iterations"] > first["iterations"]
    assert tomllib.loads(Path("run/run.toml").read_text())["minutes"] == 0.15
