"""A simulation survives signals, kills and a full disk, and stops when it has diverged."""

import errno
import os
import signal
import subprocess
import sys

import pytest
import torch
from typer.testing import CliRunner

import p2pgan
from p2pgan import files
from p2pgan.cli.app import app
from p2pgan.daemon.health import Observed
from p2pgan.protocol.instructions import Record
from p2pgan.record.writer import LogFile
from p2pgan.sim.lockstep.simulation import Simulation

pytestmark = pytest.mark.slow

SMALL = {"nodes": 2, "iterations": 8, "exchange_every": 2, "progress": False}
SMALL |= {"score": {"samples": 8, "times": 1}}


class Killed(BaseException):
    pass


def at_round(monkeypatch, number, action):
    flush = Simulation._flush

    def flushing(simulation):
        flush(simulation)
        if simulation.round == number:
            action()

    monkeypatch.setattr(Simulation, "_flush", flushing)


@pytest.fixture(scope="module")
def whole():
    return p2pgan.simulate(**SMALL).sample(2)


@pytest.mark.parametrize("every_s", [1e-9, 60])
def test_a_killed_run_resumes_from_its_last_save_or_its_start(
    tmp_path, monkeypatch, whole, every_s
):
    def kill():
        raise Killed

    with monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        at_round(patch, 2, kill)
        p2pgan.simulate(out=tmp_path / "run", engine={"checkpoint_s": every_s}, **SMALL)
    assert (tmp_path / "run" / "state.zip").exists() == (every_s < 1)
    assert p2pgan.simulate(resume=tmp_path / "run", progress=False).sample(2).equal(whole)


def test_a_closed_terminal_saves_the_run(tmp_path, monkeypatch):
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    at_round(monkeypatch, 1, lambda: signal.raise_signal(signal.SIGHUP))
    words = ["simulate", "-n", "2", "-i", "60", "--no-pictures", "--out", str(tmp_path / "run")]
    result = CliRunner().invoke(app, words)
    signal.signal(signal.SIGHUP, before)
    assert result.exit_code == 130
    assert "--resume" in result.stdout
    assert (tmp_path / "run" / "state.zip").exists()


def test_a_run_waits_while_the_disk_is_full_and_loses_no_record(tmp_path, monkeypatch, whole):
    def refusing(true):
        calls = iter(range(10**6))

        def call(*arguments):
            if next(calls) in (3, 4):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return true(*arguments)

        return call

    monkeypatch.setattr(files, "_ROOM_AGAIN_S", 1e-3)
    monkeypatch.setattr(os, "fsync", refusing(os.fsync))
    monkeypatch.setattr(LogFile, "append", refusing(LogFile.append))
    run = p2pgan.simulate(out=tmp_path / "run", **SMALL)
    assert torch.equal(run.sample(2), whole)
    assert (run.path / "events.jsonl").read_text().count('"round_finished"') == 2 * 4


@pytest.mark.parametrize("more", [[], ["--algorithm", "md-gan"], ["--algorithm", "fl-gan"]])
def test_a_diverged_run_stops_early_with_status_1(tmp_path, more):
    settings = (
        "defaults=plain",
        "train.loss=lsgan",
        "train.optimizer=sgd",
        "train.learning_rate=9",
    )
    words = ["simulate", "-n", "2", "-i", "2000", "--no-pictures", "--out", str(tmp_path / "run")]
    result = CliRunner().invoke(app, [*words, *more, *(f"--set={one}" for one in settings)])
    run = p2pgan.open(tmp_path / "run")
    assert (result.exit_code, run.summary["verdict"]["trend"]) == (1, "diverged")
    assert run.summary["iterations"] < 200
    with pytest.raises(p2pgan.CheckpointError):
        run.sample(2)


@pytest.mark.always
def test_a_node_knows_that_it_has_diverged_and_that_it_has_recovered():
    observed, seen = Observed(), []
    for loss in (0.7, float("nan"), float("inf"), 0.7):
        observed.note(Record(kind="round_finished", clock=0, fields={"loss_g": loss}), 0.0)
        seen.append(observed.is_diverged)
    assert seen == [False, False, True, False]


def test_real_processes_resume_after_each_stop_signal():
    words = [sys.executable, "-m", "tools.reliability.interruptions", "--count", "3"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.stdout.startswith("3 of 3 resumed"), done.stdout + done.stderr


def test_diverged_networks_do_not_replace_the_only_finite_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(Simulation, "_keep_best", lambda simulation: None)
    flush = Simulation._flush

    def flushing(simulation):
        flush(simulation)
        if simulation.round == 2 and simulation.saved_iterations == 4:
            simulation.cohort.vectors["G"].fill_(torch.nan)

    monkeypatch.setattr(Simulation, "_flush", flushing)
    with pytest.warns(UserWarning, match="is finite"), pytest.warns(UserWarning, match="diverged"):
        p2pgan.simulate(out=tmp_path / "run", engine={"checkpoint_every": 1}, **SMALL)
    words = ["sample", str(tmp_path / "run"), "--node", "0", "--out", str(tmp_path / "a.png")]
    assert CliRunner().invoke(app, words).exit_code == 1
    assert CliRunner().invoke(app, [*words, "--checkpoint", "best"]).exit_code == 0


def test_a_run_whose_state_is_gone_does_not_start_over_on_its_networks(tmp_path):
    p2pgan.simulate(out=tmp_path, **SMALL)
    for name in ("state.zip", "summary.json"):
        (tmp_path / name).unlink()
    with pytest.raises(p2pgan.P2PGanError):
        p2pgan.simulate(resume=tmp_path, progress=False)
