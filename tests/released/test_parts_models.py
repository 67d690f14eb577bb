"""A rotation and a study of a `parts-` model that version 0.3.0 wrote open, sample and train on."""

import math
from pathlib import Path

import numpy as np
import pytest

from p2pgan.dashboard.run_list import RunRow, _Entry
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.library import study
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.results.saved import Run
from tests.docs.terminal import done, p2pgan
from tests.released.archives import unpack
from tests.study.processes import run_stored, status

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    unpack("0.3.0-sites", tmp_path)
    monkeypatch.chdir(tmp_path)


def parts_in(folder, node):
    run = Run.open(Path(folder))
    return Parts.of(run.checkpoint(node).generator, run.model.sites)


@pytest.mark.parametrize("folder", ["rotation", "study"])
def test_the_samples_are_the_same(folder):
    done(f"sample {folder} --count 4 --out now.npy")
    np.testing.assert_allclose(np.load("now.npy"), np.load(f"{folder}.npy"), atol=1e-4)
    done(f"logs summary {folder}")


def test_the_study_knows_its_members():
    assert [row["name"] for row in status("study")["members"]] == ["a", "b"]


@pytest.mark.usefixtures("pretrained")
def test_the_study_goes_on_with_the_parts_that_its_sites_have_passed_round():
    before = parts_in("study", "b")
    assert before.routes_KSJ.any()
    assert study.extend(Path("a"), iterations=4) == 16
    assert min(run_stored("a", "study")) >= 16
    after = parts_in("study", "b")
    assert (after.ages_S > before.ages_S).all()
    assert after.routes_KSJ.equal(before.routes_KSJ)


@pytest.mark.usefixtures("pretrained")
def test_the_rotation_resumes():
    resumed = p2pgan("train images/a images/b --resume rotation -i 12")
    assert "12 iterations in 6 rounds" in resumed.output, resumed.output
    parts = parts_in("rotation", "0")
    assert parts.iterations() == [12, 12]
    assert parts.routes_KSJ.any()


def test_the_summary_of_a_rotating_study_names_the_rotation():
    assert "rotation of parts on" in p2pgan("logs summary study").output
    log = Path("study/nodes/b/events.jsonl")
    log.write_text(log.read_text().replace('["G","D"]', '["G"]'))  # no site has taken turns
    assert "gossip-sites on" in p2pgan("logs summary study").output


@pytest.mark.parametrize("has_summary", [True, False])
def test_the_list_of_runs_names_the_rotation(has_summary):
    directory = RunDirectory(Path("study"))
    if not has_summary:
        directory.summary.unlink()
    entry = _Entry(directory, (), RunRow(name="study"))
    entry.refresh()
    if not has_summary:
        entry.read(until_s=math.inf)
    assert entry.row.about.startswith("rotation of parts")
