"""What a run gives."""

import gc
import json
from unittest.mock import ANY, Mock

import numpy as np
import pytest
import torch
from msgspec.structs import replace
from typer.testing import CliRunner

import p2pgan
from p2pgan.api import run as runs
from p2pgan.api.simulation import with_warnings
from p2pgan.cli.app import app
from p2pgan.errors import ConfigError, RecordError
from p2pgan.gan.model import OWN_MODELS
from tests.api.given import QUICK, pair, pixels
from tests.cli.saved_runs import CLASSES, initial, save_run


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
    path = p2pgan.simulate(nodes=2, data=images, site={"test_share": 0.4}, **QUICK).path
    gc.collect()
    assert "--data" in str(CliRunner().invoke(app, f"score {path}").exception)
    np.save(tmp_path / "images.npy", images)
    assert "FID" in CliRunner().invoke(app, f"score {path} --data {tmp_path}/images.npy").stdout


@pytest.fixture(scope="module")
def untrained(tmp_path_factory):
    """Two nodes with different generators of three classes."""
    config = replace(CLASSES, model="mlp-digits", nodes=2, device="cpu")
    networks = {str(node): {"G": initial(config, seed=node)} for node in range(2)}
    return p2pgan.open(save_run(tmp_path_factory.mktemp("runs") / "run", config, networks))


def test_every_option_of_a_sample_changes_it(untrained):
    usual = {"node": 0, "label": "b"}
    images = untrained.sample(2, **usual)
    assert images.equal(untrained.sample(2, node="0", label=1))
    for change in ({"node": 1}, {"label": "c"}, {"seed": 1}, {"truncation": 0.5}):
        assert not images.equal(untrained.sample(2, **usual | change)), change
    with pytest.raises(ConfigError, match="from 0 to 2"):
        untrained.sample(2, node=0, label=3)


def test_an_animation_gets_its_sizes_and_its_class(untrained, monkeypatch, tmp_path):
    frames = Mock(return_value=[np.zeros(1)])
    monkeypatch.setattr(runs.generators, "interpolation", frames)
    monkeypatch.setattr(runs.generators, "write_gif", Mock())
    untrained.interpolate(3, latents=4, frames=5, node=0, label="c")
    untrained.animate(tmp_path / "a.gif", 3, latents=4, frames=5, node=0, label="c")
    assert [call.args[1:] for call in frames.call_args_list] == [(3, 4, 5, 2)] * 2


def test_an_evaluation_gets_its_generators_its_samples_and_its_picture(
    untrained, monkeypatch, tmp_path
):
    monkeypatch.setattr(runs, "Evaluation", evaluation := Mock())
    untrained.utility(5, node=1)
    untrained.copies(6, everybody=True, picture=tmp_path / "a.png")
    asked = [(call.args[1].nodes, call.args[2]) for call in evaluation.call_args_list]
    assert asked == [(["1"], 5), (["0", "1"], 6)]
    evaluation().utility.assert_called_once_with()
    evaluation().copies.assert_called_once_with(tmp_path / "a.png")


def test_scoring_and_fine_tuning_get_their_arguments(untrained, monkeypatch):
    monkeypatch.setattr(runs, "scores_document", lambda _, samples, data: {"plain": samples})
    monkeypatch.setattr(runs, "quality_document", lambda _, samples, data: {"quality": samples})
    monkeypatch.setattr(runs, "personalise", personalise := Mock(return_value={}))
    assert (untrained.score(5), untrained.score(6, quality=True)) == ({"plain": 5}, {"quality": 6})
    untrained.personalise(3, learning_rate=0.5)
    personalise.assert_called_once_with(ANY, ANY, 3, 0.5, None)


def test_a_saved_copy_lives_in_its_own_folder(untrained, tmp_path):
    copy = untrained.save(tmp_path / "copy")
    assert (copy.path, copy.nodes) == (tmp_path / "copy", ["0", "1"])
    with pytest.raises(RecordError, match="its own directory"):
        copy.save(copy.path / "inner")


def test_a_program_is_warned_of_an_interrupt():
    ended = Mock(summary={"warnings": []}, outcome=None, interrupted=True, path="there")
    with pytest.warns(UserWarning, match="interrupted; .* is in there"):
        assert with_warnings(ended) is ended
