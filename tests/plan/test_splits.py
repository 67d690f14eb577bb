"""A score or an audit gets the test images that the run held out, or is told that it may not."""

import json
import shutil
import stat
import sys
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.errors import RecordError
from p2pgan.plan.prepare import prepare
from p2pgan.plan.splits import NAME, forget_split, record_split, stored_splits
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.run_evaluation import CHANGED, UNKNOWN, split_doubt
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from p2pgan.text.notes import unheard
from tests.docs import terminal
from tests.docs.terminal import done
from tests.images.reading.formats import picture

QUICK = "--model mlp-digits -i 2 --set score.scorer=random --set score.samples=8"


@pytest.fixture(autouse=True)
def sites(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")
    for seed, site in enumerate(("north", "south")):
        add(site, range(30), seed)


def add(site, patients, seed):
    rng = np.random.default_rng(seed)
    for patient in patients:
        for n in range(2):
            pixels = rng.integers(256, size=(8, 8), dtype=np.uint8)
            picture(Path(site, f"MRN{48210 + patient}_{n}.png"), pixels)


def loaded(path=None):
    """Returns the stored run's test images, and the doubt about them."""
    run = Run.open(Path("run"))
    data = training_images(run, "0", path, Path(), unheard)
    return {*map(bytes, data.test_images)}, split_doubt(run, "0", data, is_given=bool(path))


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["train north south", "simulate --dataset folder:north --nodes 2 --clock virtual"]
)
def test_the_stored_split_outlasts_another_way_of_choosing_and_new_images(command, monkeypatch):
    done(f"{command} --out run {QUICK} --set batch_size=4")
    tests, doubt = loaded()
    assert (len(tests) >= 2, doubt) == (True, "")
    shutil.rmtree("store")
    monkeypatch.setattr("p2pgan.images.reading.held_out._draw", lambda name: name[-1] % 7 / 7)
    assert loaded() == (tests, "")
    run = Run.open(Path("run"))
    assert {
        *map(bytes, run.prepared(Path(), run.config.score, None)("0").dataset.test_images)
    } == tests
    assert UNKNOWN not in terminal.p2pgan("score run").output
    add("north", range(30, 60), 2)
    assert loaded() == (tests, CHANGED)
    add("other", range(30), 3)
    assert loaded(Path("other"))[1] == ""
    stored = Path("run", NAME)
    assert "MRN" not in stored.read_text()
    assert sys.platform == "win32" or stat.S_IMODE(stored.stat().st_mode) == 0o600


@pytest.mark.slow
def test_without_a_record_the_split_is_unknown_unless_the_saved_state_proves_it(monkeypatch):
    done(f"train north south --out run {QUICK} --set batch_size=4")
    Path("run", NAME).unlink()
    assert loaded()[1] == ""
    shutil.rmtree("store")
    monkeypatch.setattr("p2pgan.images.reading.held_out._draw", lambda name: name[-1] % 7 / 7)
    assert loaded()[1] == UNKNOWN
    assert UNKNOWN in terminal.p2pgan("score run").output


def planned(**settings):
    given = {"model": "mlp-digits", "batch_size": 4, "data": "north", "nodes": 1} | settings
    return prepare(with_settings(RunConfig(), given), Path())


def test_a_daemon_keeps_only_the_test_images_that_no_start_has_trained_on():
    directory = RunDirectory(Path("run"))
    record_split(planned(), "0", directory)
    (first,) = stored_splits(directory)
    directory.checkpoint("0").touch()
    record_split(larger := planned(**{"site.test_share": 0.4}), "0", directory)
    assert stored_splits(directory)[0].tests == first.tests < larger.dataset.splits[0].tests
    Path("run/nodes/0", NAME).unlink()
    record_split(larger, "0", directory)
    assert not stored_splits(directory)


def test_a_private_run_records_nothing_of_its_training_images():
    record_split(planned(**{"privacy.noise": 1.0}), None, directory := RunDirectory(Path("run")))
    assert [split.training for split in stored_splits(directory)] == [""]


def test_a_site_that_withdraws_leaves_no_digest():
    plan = planned(data=None, dataset="sites:north|south|", nodes=2)
    record_split(plan, None, directory := RunDirectory(Path("run")))
    forget_split(directory, "0")
    assert stored_splits(directory) == [plan.dataset.splits[1]]


@pytest.mark.parametrize(("content", "words"), [({"format": 2}, "newer"), ([], "backup")])
def test_a_record_that_cannot_be_read_is_a_clear_error(content, words):
    Path(NAME).write_text(json.dumps(content))
    with pytest.raises(RecordError, match=words):
        stored_splits(RunDirectory(Path()))
