"""Studies and a run of a site model that `bf7adb4f` wrote open, sample and train on.

`begun` has the sites `a` and `b` after 4 of 8 iterations. `finished` is that study at its end, with
the folder of `a` renamed on the way, so that `bf7adb4f` could no longer open it. `run` has trained
for 72 iterations. The `.npy` files are samples of that commit. The initial weights repeat along
their wide axes, so that the archive is small. Such a generator counts as collapsed, for which a
command that trains it ends with status 1.
"""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.library import study
from p2pgan.record.rundir import RunDirectory, records_of
from tests.docs.terminal import done, p2pgan
from tests.released.archives import unpack
from tests.study.processes import run_stored, status

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    unpack("bf7adb4f-sites", tmp_path)
    monkeypatch.chdir(tmp_path)


def samples(folder):
    out = Path(f"{folder}-now.npy")
    done(f"sample {folder} --count 4 --out {out}")
    return np.load(out).astype(float)


def test_a_finished_study_samples_as_before_even_from_its_locked_folder():
    for folder in ("finished/b", "finished/renamed"):
        np.testing.assert_allclose(samples(folder), np.load("study.npy"), atol=1e-4)
        done(f"logs summary {folder}")


def test_a_begun_study_finishes():
    assert run_stored("begun/a", "begun/b") == [8, 8]
    np.testing.assert_array_equal(samples("begun/a"), samples("begun/b"))


def test_a_finished_study_is_extended():
    before = status("finished/b")["digest"]
    assert study.extend(Path("finished/renamed"), iterations=4) == 12
    assert run_stored("finished/renamed", "finished/b") == [12, 12]
    assert status("finished/b")["digest"] != before


def test_a_run_samples_as_before_and_resumes_with_its_own_step(monkeypatch):
    """The losses are those of `bf7adb4f` without bfloat16. Later ones depend on the processor."""
    for module in ("sites.task", "hardware"):
        monkeypatch.setattr(f"p2pgan.gan.{module}.has_bfloat16", lambda device: False)
    np.testing.assert_allclose(samples("run"), np.load("run.npy"), atol=1e-4)
    resumed = p2pgan("train images/a images/b --resume run -i 73")
    assert "73 iterations in 10 rounds" in resumed.output, resumed.output
    rounds = [one for one in records_of(RunDirectory(Path("run"))) if one.kind == "round_finished"]
    losses = {one.node: one.body.loss_g for one in rounds if one.body.iterations == 73}
    assert losses == pytest.approx({"0": 6.0773, "1": 4.9258}, rel=5e-3)
