"""Runs and studies of a `joint-` model that released versions wrote open. The runs train on."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.images.joint.site_table import SiteTable
from p2pgan.results.saved import Run
from tests.docs.terminal import done
from tests.released.archives import unpack

WITH_STUDIES = ["0.4.0", "0.5.0", "0.6.0", "0.7.0"]
RELEASES = [*WITH_STUDIES, "0.8.0"]


@pytest.fixture(autouse=True)
def _stored(release, tmp_path, monkeypatch):
    unpack(f"{release}-sites", tmp_path)
    monkeypatch.chdir(tmp_path)


def clocks_in(folder, node):
    run = Run.open(Path(folder))
    site_table = SiteTable.of(run.checkpoint(node).generator, run.model.sites)
    return [round(clock) for clock in site_table.clocks().values()]


@pytest.mark.parametrize(
    ("release", "folder"),
    [(one, "run") for one in RELEASES] + [(one, "study") for one in WITH_STUDIES],
)
def test_the_samples_are_the_same(folder):
    done(f"sample {folder} --count 4 --out now.npy")
    stored = np.load(f"{folder}.npy")
    assert stored.std() > 0.01
    np.testing.assert_allclose(np.load("now.npy"), stored, atol=1e-3)
    done(f"logs summary {folder}")


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("release", RELEASES)
def test_the_run_resumes():
    assert clocks_in("run", "0") == [8, 8]
    done("train images/a images/b --resume run -i 12")
    assert clocks_in("run", "0") == [12, 12]
