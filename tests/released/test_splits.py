"""Runs of released versions stored no test split, so a score knows it only if it can be proven."""

from pathlib import Path

import pytest

from p2pgan.errors import DataError
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.run_evaluation import UNKNOWN, split_doubt
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from p2pgan.stored.splits import other_cause
from p2pgan.text.notes import unheard
from tests.released.archives import unpack

pytestmark = pytest.mark.slow


def doubt(folder, node="0", images=None):
    run = Run.open(Path(folder))
    data = training_images(run, node, images, Path(), unheard)
    return split_doubt(run, node, data, is_given=bool(images))


@pytest.mark.parametrize("version", ["0.4.0", "0.7.0"])
def test_only_a_simulation_with_its_state_proves_its_split(tmp_path, monkeypatch, version):
    unpack(f"{version}-sites", tmp_path)
    monkeypatch.chdir(tmp_path)
    settings = Path("run/run.toml")
    settings.write_text(settings.read_text().replace("/stored/", ""))
    assert doubt("run") == ""
    assert doubt("a", "a", Path("images/a")) == UNKNOWN
    next(Path("images/a").rglob("*.png")).unlink()
    assert doubt("run") == UNKNOWN
    assert "earlier version" in other_cause(RunDirectory(Path("run")))


def test_a_run_that_had_no_limit_on_patients_is_read_whole_but_trains_under_it(
    tmp_path, monkeypatch
):
    """`scans` has 6 patients for training."""
    unpack("2bead5ad-layout", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Run, "saved_nodes", ["0"])
    monkeypatch.setattr(LoadedPlan, "read_local_states", lambda *_: None)
    run = Run.open(Path("run"))
    plan = run.prepared(Path(), run.config.score, None)("0")
    assert sum(map(len, plan.shards.values())) == len(plan.dataset.images)
    with pytest.raises(DataError, match="at least 16 patients"):
        run.prepared(Path(), run.config.score, None, trains=True)("0")


def test_a_run_that_overlooked_the_marked_split_has_an_unknown_one(tmp_path, monkeypatch):
    """Each class of `scans` has its own `train` and `test`, which the run did not see."""
    unpack("2bead5ad-layout", tmp_path)
    monkeypatch.chdir(tmp_path)
    assert doubt("run") == UNKNOWN
