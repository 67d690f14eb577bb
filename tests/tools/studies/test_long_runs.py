"""The study of long runs goes on after an interruption. Training and judging are stand-ins."""

import subprocess
import sys
from pathlib import Path

import pytest

from tools.studies import long_runs


class Sites:
    def __init__(self, source, trial, out):
        out.mkdir(parents=True, exist_ok=True)
        self.folders, self.pooled = [out / "north", out / "south"], [out / "all"]

    def measures(self, runs, picture):
        return dict.fromkeys(long_runs.MEASURES, len(runs)) | {"problems": []}

    def real_measures(self, picture):
        return self.measures([], picture)


@pytest.fixture
def study(tmp_path, monkeypatch):
    """Runs the study, and returns the run, the length and whether it resumed, of each training."""
    monkeypatch.setattr(long_runs, "Sites", Sites)
    monkeypatch.setattr(long_runs, "draw_curves", lambda results, path: None)
    monkeypatch.setattr(long_runs.p2pgan, "open", Path)
    (tmp_path / "set.npz").touch()

    def run_study(*options, interrupted_after=None):
        finished = []

        def train(words, **_):
            resumes = "--resume" in words
            run = Path(words[words.index("--resume" if resumes else "--out") + 1])
            (run / "nodes/0").mkdir(parents=True, exist_ok=True)
            (run / "nodes/0/checkpoint.safetensors").touch()
            if len(finished) == interrupted_after:
                raise subprocess.CalledProcessError(1, words)
            finished.append((f"{run.parent.name}/{run.name}", int(words[-1]), resumes))

        monkeypatch.setattr(long_runs.subprocess, "run", train)
        words = [str(tmp_path / "set.npz"), "--out", str(tmp_path), "--trials", "labeled", *options]
        monkeypatch.setattr(sys, "argv", ["long_runs", *words])
        if interrupted_after is None:
            long_runs.main()
        else:
            with pytest.raises(subprocess.CalledProcessError):
                long_runs.main()
        return finished

    return run_study


@pytest.mark.parametrize("done", range(6))
def test_an_interrupted_study_trains_each_stretch_once(study, capsys, done):
    options = ["--ways", "gossip", "apart", "--iterations", "5", "9"]
    before = study(*options, interrupted_after=done)
    capsys.readouterr()
    after = study(*options)
    runs = ["apart-1/0", "apart-1/1", "gossip-1/0"]
    assert [one[:2] for one in before + after] == [(run, end) for end in (5, 9) for run in runs]
    assert after[0][2], "the interrupted run goes on from its checkpoint"
    names = [line.partition(":")[0] for line in capsys.readouterr().out.splitlines()]
    assert (len(names), names[0]) == (5, "set-labeled/real images")
    assert study(*options) == []


def test_a_length_that_a_run_has_passed_is_refused(study):
    study("--ways", "gossip", "--iterations", "9")
    with pytest.raises(SystemExit, match="trained further"):
        study("--ways", "gossip", "--iterations", "5")


def test_other_settings_for_a_begun_study_are_refused(study):
    study("--ways", "gossip", "--iterations", "5")
    with pytest.raises(SystemExit, match="was made with"):
        study("--ways", "gossip", "--iterations", "9", "--set", "batch_size=6")
