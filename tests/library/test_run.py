"""What a run gives."""

import gc
import json

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.gan.models import OWN_MODELS
from tests.library.given import QUICK, pair, pixels


@pytest.fixture(scope="module")
def run():
    data = pixels(), np.arange(60) % 2
    return p2pgan.simulate(
        nodes=2, data=data, classes=["dog", "cat"], train={"conditional": True}, **QUICK
    )


@pytest.mark.slow
def test_scores_are_those_of_the_summary(run):
    last = {row["node"]: row["fid"] for row in run.scores if row["iterations"] == 4}
    assert np.mean([*last.values()]) == pytest.approx(run.summary["scores"]["fid"]["mean"])
    assert run.best == min(last, key=last.get)
    assert {row["ms"] for row in run.scores} == {None}
    assert repr(run).startswith("<Run gossip, 2 nodes, 4 iterations, FID ")


def test_a_class_goes_by_name_or_number(run):
    assert torch.equal(run.sample(2, label="cat"), run.sample(2, label=1))
    assert not torch.equal(run.sample(2, label="cat"), run.sample(2, label=0))


@pytest.mark.parametrize("wrong", [{"count": 0}, {"label": -1}, {"label": "cow"}, {"node": 7}])
def test_a_wrong_sample_is_refused(run, wrong):
    with pytest.raises(p2pgan.P2PGanError, match="got `{}`".format(*wrong.values())):
        run.sample(**wrong)


def test_an_export_is_compared_with_the_images_in_memory(run, tmp_path):
    path = run.export(tmp_path / "g.safetensors", node=1)
    about = json.loads(path.with_suffix(".json").read_text())
    assert (about["node"], about["classes"], about["copies"]["images"] > 0) == (
        "1",
        ["dog", "cat"],
        True,
    )
    with pytest.raises(p2pgan.ConfigError, match="--force"):
        run.export(path)


def test_a_copy_replaces_nothing(run, tmp_path):
    assert run.save(tmp_path).scores == run.scores
    with pytest.raises(p2pgan.RecordError, match="not empty"):
        run.save(tmp_path)


@pytest.mark.slow
def test_own_networks_are_needed_for_images_alone(monkeypatch):
    first = p2pgan.simulate(nodes=2, model=pair, **QUICK)
    panels = len(first.plot().axes)
    monkeypatch.setattr(OWN_MODELS, "_values", {})
    run = p2pgan.open(first.path)
    assert run.scores == first.scores
    assert len(run.plot().axes) == panels - 1
    with pytest.raises(p2pgan.ConfigError, match="your own copy"):
        run.sample()
    assert torch.equal(p2pgan.open(first.path, model=pair()).sample(), first.sample())


@pytest.mark.slow
def test_a_run_without_networks_has_curves():
    run = p2pgan.simulate(
        nodes=3, iterations=40, clock="virtual", virtual={"train": "gradient-free"}
    )
    assert run.plot().axes[0].lines
    assert "FID" not in repr(run)


@pytest.mark.slow
def test_a_run_of_images_in_memory_is_scored_with_a_file_of_them(tmp_path):
    images = pixels(seed=41)
    path = p2pgan.simulate(nodes=2, data=images, **QUICK).path
    gc.collect()
    assert "--data" in str(CliRunner().invoke(app, f"score {path}").exception)
    np.save(tmp_path / "images.npy", images)
    assert "FID" in CliRunner().invoke(app, f"score {path} --data {tmp_path}/images.npy").stdout
