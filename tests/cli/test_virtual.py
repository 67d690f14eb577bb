"""`p2pgan simulate --clock virtual`, in this process."""

import json
import os
import signal

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.api.progress import STOPPING_ALL, virtual_progress
from p2pgan.cli.simulate import simulate
from p2pgan.config.toml import read_settings
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.sim.virtual import run as sim

TINY = ["--clock", "virtual", "-n", "3", "-i", "40", "--exchange-every", "10", "--device", "cpu"]
NETWORKS = [*TINY, "--set", "score.samples=50"]
MADE_UP = [*TINY, "--train", "gradient-free"]


@pytest.fixture
def app():
    app = typer.Typer()
    app.command()(simulate)
    return app


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    """Without any data."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "no-data"))


def run(app, *arguments):
    result = CliRunner().invoke(app, arguments)
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


@pytest.mark.slow
def test_it_prints_its_virtual_time_and_draws_pictures(app, tmp_path):
    result = run(app, *NETWORKS, "--out", "here")
    assert result.exit_code == 0
    assert "(0.4 s of virtual time)" in result.stdout
    assert "outcome: finished" in result.stdout
    assert (tmp_path / "here/pictures/samples.png").is_file()


@pytest.mark.slow
@pytest.mark.parametrize("train", ["gradient-free", "none"])
def test_without_networks_there_is_nothing_to_draw(app, tmp_path, train):
    result = run(app, *TINY, "--train", train, "--out", "here", "--json")
    assert json.loads(result.stdout)["virtual"]["survivors"] == 3
    assert result.stdout == (tmp_path / "here/summary.json").read_text()
    assert {line[:12] for line in result.stderr.splitlines()} == {"virtual time"}
    assert not (tmp_path / "here/pictures").exists()


@pytest.mark.slow
def test_train_is_short_for_a_setting(app, tmp_path):
    run(app, *MADE_UP, "--out", "here")
    assert 'train = "gradient-free"' in (tmp_path / "here/run.toml").read_text()
    run(app, *TINY, "--set", "virtual.train=none", "--out", "there")
    assert 'train = "none"' in (tmp_path / "there/run.toml").read_text()


def test_an_interrupted_run_is_shown_and_is_status_130(app, monkeypatch, tmp_path):
    def interrupt(stage):
        os.kill(os.getpid(), signal.SIGINT)
        monkeypatch.undo()
        return stage.progress()

    monkeypatch.setattr(sim, "PROGRESS_EVERY_S", 0.0)
    monkeypatch.setattr(sim.VirtualRun, "progress", interrupt)
    out = str(tmp_path / "here")
    result = CliRunner().invoke(app, [*MADE_UP, "--out", out])
    assert result.exit_code == 130
    assert "interrupted" in result.stdout
    assert STOPPING_ALL in result.stderr
    assert json.loads((tmp_path / "here/summary.json").read_text())["interrupted"] is True


def test_processes_do_not_share_a_run_in_virtual_time(app, monkeypatch, tmp_path):
    """Each would play all of it, into one directory."""
    for name, value in {"RANK": "0", "WORLD_SIZE": "2", "LOCAL_RANK": "0"}.items():
        monkeypatch.setenv(name, value)
    for name, value in {"LOCAL_WORLD_SIZE": "2", "MASTER_ADDR": "x", "MASTER_PORT": "1"}.items():
        monkeypatch.setenv(name, value)
    for arguments in (MADE_UP, ["--replay", "first"]):
        result = CliRunner().invoke(app, arguments)
        assert isinstance(result.exception, P2PGanError)
        assert "at WORLD_SIZE" in str(result.exception)
    assert list(tmp_path.iterdir()) == []


# -- once more -------------------------------------------------------------------------------------


def played_records(path):
    """Counts the records of a log, without the run's outcome, which is derived from the others."""
    *played, last = (path / "events.jsonl").read_text().splitlines()
    assert json.loads(last)["kind"] == "run_outcome"
    return len(played)


def with_faults(*settings):
    return [word for one in settings for word in ("--set", f"virtual.{one}")]


@pytest.mark.parametrize("trained", [MADE_UP, pytest.param(NETWORKS, marks=pytest.mark.slow)])
def test_a_default_value_that_is_given_overrides_a_preset(app, tmp_path, trained):
    run(app, *trained, *with_faults("preset=extreme", "loss=0"), "--out", "here")
    stored = read_settings(tmp_path / "here" / "run.toml")["virtual"]
    assert (stored["loss"], stored["delay_rounds"]) == (0, 10)


def test_a_preset_overrides_the_plain_values_of_a_stored_run(app, tmp_path):
    run(app, *MADE_UP, "--out", "first")
    faults = with_faults("preset=extreme", "delay_rounds=0")
    run(app, "--clock", "virtual", "--config", "first/run.toml", *faults, "--out", "second")
    stored = read_settings(tmp_path / "second" / "run.toml")["virtual"]
    assert (stored["loss"], stored["delay_rounds"]) == (0.5, 0)


@pytest.mark.parametrize(("preset", "other"), [("extreme", "random"), ("random", "extreme")])
def test_a_run_resumes_with_its_own_preset_and_no_other(app, tmp_path, preset, other):
    faults = with_faults(f"preset={preset}", "loss=0")
    run(app, *MADE_UP, *faults, "--out", "here")
    again = ["--resume", "here", "-i", "50"]
    error = CliRunner().invoke(app, [*again, *with_faults(f"preset={other}", "loss=0")]).exception
    assert isinstance(error, ConfigError)
    assert "`virtual" in str(error)
    assert run(app, *again, *faults).exit_code == 0
    assert read_settings(tmp_path / "here" / "run.toml")["iterations"] == 50


@pytest.mark.slow
def test_a_replay_is_the_same(app, tmp_path):
    faults = ["--set", "virtual.preset=random", "--set", "virtual.loss=0.1", "--seed", "3"]
    run(app, *MADE_UP, *faults, "--out", "first")
    result = run(app, "--replay", "first", "--out", "second")
    assert result.exit_code == 0
    count = played_records(tmp_path / "first")
    assert result.stderr.splitlines()[-1] == f"the same as first: {count} records"


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--train", "none"], "`none`"),
        (["-n", "5", "--set", "virtual.loss=0.1"], "at --replay"),
        (["quickstart"], "`quickstart`"),
        ([], "not a run directory"),
    ],
)
def test_wrong_input_is_one_line_and_writes_nothing(app, tmp_path, arguments, told):
    result = CliRunner().invoke(app, ["--replay", "first", *arguments])
    assert isinstance(result.exception, P2PGanError)
    assert told in str(result.exception)
    assert "\n" not in str(result.exception)
    assert list(tmp_path.iterdir()) == []


def test_a_bar_goes_to_terminals_only(capsys):
    values = {"virtual_s": 1.0, "horizon_s": 4.0, "living": 2, "nodes": 3}
    with virtual_progress() as (on_progress, on_interrupt):
        on_progress(sim.Progress(**values, iterations=5, events=6, fid=None))
        on_progress(sim.Progress(**values, iterations=5, events=6, fid=7.25))
        assert capsys.readouterr().err == ""
        on_interrupt()
    assert capsys.readouterr().err.splitlines() == [STOPPING_ALL]
