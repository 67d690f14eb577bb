"""A rotation and a study of a `parts-` model that version 0.3.0 wrote open, sample and train on."""

import json
import tarfile
from pathlib import Path

import numpy as np
import pytest

from p2pgan.gan.sites._parts import Parts
from p2pgan.run.results.saved import Run
from tests.docs.terminal import done, p2pgan


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("0.3.0-sites.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("folder", ["rotation", "study"])
def test_the_samples_are_the_same(folder):
    done(f"sample {folder} --count 4 --out now.npy")
    np.testing.assert_allclose(np.load("now.npy"), np.load(f"{folder}.npy"), atol=1e-4)
    done(f"logs summary {folder}")


def test_the_study_knows_its_members():
    status = json.loads(done("study status study --json"))
    assert [(row["name"], row["iterations"]) for row in status["members"]] == [("a", 8), ("b", 8)]


@pytest.mark.usefixtures("pretrained")
def test_the_rotation_resumes():
    resumed = p2pgan("train images/a images/b --resume rotation -i 12")
    assert "12 iterations in 6 rounds" in resumed.output, resumed.output
    run = Run.open(Path("rotation"))
    parts = Parts.of(run.checkpoint("0").generator, run.model.sites)
    assert parts.iterations() == [12, 12]
    assert parts.routes_KSJ.any()
