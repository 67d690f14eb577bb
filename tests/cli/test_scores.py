"""What the commands say of final scores, in daemons and in both simulators."""

import json
import re

import pytest
import torch
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.record.history import RunHistory
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from p2pgan.text.wording import figure_text
from tests.sites import write_sites

pytestmark = pytest.mark.slow

SHORT = ["-i", "60", "--no-pictures", "--set", "score.samples=100", "--set", "score.times=1"]
SHELLS = {"lockstep": ["simulate"], "virtual": ["simulate", "--clock", "virtual"], "up": ["up"]}


def said(*words):
    """Runs a command that must succeed, and returns its output in one line."""
    result = CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return " ".join(result.stdout.split())


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.thinned
def test_one_generator_gets_one_score_with_its_interval(tmp_path, shell, algorithm):
    out = tmp_path / "run"
    text = said(*SHELLS[shell], "-n", 3, "--algorithm", algorithm, *SHORT, "--out", out)
    summary, last = RunDirectory(out).read_summary(), RunHistory.of(RunDirectory(out)).counted()
    (fid,) = {one.fid for one in last.values()}
    assert {one.uncertainty.draws for one in last.values()} == {3}
    interval = f"FID {figure_text(fid)} ± {figure_text(summary['uncertainty']['margin'])}"
    assert interval in text
    assert interval in (told := said("logs", "summary", out))
    assert "best.safetensors" not in told
    assert summary["verdict"]["trend"] not in ("flat", "unknown")
    if algorithm == "gossip":
        assert summary["together"]["fid"] == pytest.approx(fid, rel=1e-5)
    again = json.loads(said("score", out, "--json"))["nodes"]
    assert all(one["fid"] == pytest.approx(fid, rel=1e-5) for one in again.values())


@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_scoring_leaves_the_networks_as_they_are(tmp_path, clock):
    often = ["--set", "score.every=1", "--set", "score.final_samples=50"]
    for name, more in (("rarely", []), ("often", often)):
        said("simulate", "--clock", clock, "-n", 3, *SHORT, *more, "--out", tmp_path / name)
    rarely, often = (Run.open(tmp_path / name).checkpoint("1") for name in ("rarely", "often"))
    assert all(torch.equal(rarely.vectors[net], often.vectors[net]) for net in "GD")


def test_too_few_test_images_give_a_sentence_instead_of_a_table(tmp_path):
    sites, out = write_sites(tmp_path / "sites", {"a": (0,), "b": (1,)}, 20), tmp_path / "run"
    data = ["--data", sites / "a", "--data", sites / "b"]
    text = said("simulate", *data, *SHORT, "--out", out)
    assert "too few test images" in text
    assert "FID" not in text
    assert not re.search(r"FID +\d", said("logs", "summary", out))
    for more in ([], ["--quality", "--samples", 50]):
        assert said("score", out, *more).count("no scores: too few test images") == 1


def test_a_small_site_is_named_below_the_table_of_the_others(tmp_path):
    write_sites(tmp_path, {"large": (0, 1, 2)}, 100)
    write_sites(tmp_path, {"small": (3,)}, 20)
    data = ["--data", tmp_path / "large", "--data", tmp_path / "small"]
    said("simulate", *data, *SHORT, "--out", tmp_path / "run")
    text = said("logs", "summary", tmp_path / "run")
    assert "covered by real images large" in text
    assert "too few test images to say how well the generator covers `small`" in text
