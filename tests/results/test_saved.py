"""A run directory opened again: networks, images, scores and pictures out of it alone."""

import shutil
from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.config.training import TrainConfig
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.node.saving import save_samples
from p2pgan.plan.prepare import prepare
from p2pgan.results import saved
from p2pgan.results.saved import Run, kept_samples
from p2pgan.sim.lockstep.run import simulate
from p2pgan.types import NETS
from tests.cli.saved_runs import save_run
from tests.plan.experiments import NOWHERE


@pytest.fixture
def copy(finished, tmp_path):
    """The same, to be tampered with."""
    return Path(shutil.copytree(finished, tmp_path / "copy"))


def complaint(kind, run, node="0"):
    with pytest.raises(kind) as caught:
        run.images(node, 2, 0)
    assert "\n" not in str(caught.value)
    return str(caught.value)


def test_the_seed_and_the_node_decide_the_images(finished):
    run = Run.open(finished)
    images = run.images("0", 5, 1)
    assert np.array_equal(images, Run.open(finished).images("0", 5, 1))
    assert not np.array_equal(images, run.images("0", 5, 2))
    assert not np.array_equal(images, run.images("1", 5, 1))


def test_scores_are_those_of_the_summary(finished):
    run = Run.open(finished)
    scores = run.scores(NOWHERE)
    row = run.directory.read_summary()["scores"]["fid"]
    fids = sorted(score.fid for score in scores.values())
    assert scores.keys() == {"0", "1"}
    assert fids == pytest.approx([row["min"], row["max"]], rel=1e-6)
    assert next(iter(scores.values())).samples == 50


@pytest.mark.slow
def test_a_running_mean_is_what_is_scored_and_sampled(finished, tmp_path):
    """Training is the same with and without it; scores and images are not."""
    plain = Run.open(finished)
    config = msgspec.structs.replace(plain.config, train=TrainConfig(ema=0.9))
    made = simulate(config, NOWHERE, tmp_path / "mean", lambda simulation: None).directory
    run = Run.open(made.path)
    with_mean, without = run.checkpoint("0"), plain.checkpoint("0")
    assert with_mean.ema is not None
    assert all(torch.equal(with_mean.vectors[net], without.vectors[net]) for net in NETS)
    assert not np.array_equal(run.images("0", 5, 1), plain.images("0", 5, 1))
    row = made.read_summary()["scores"]["fid"]
    fids = sorted(score.fid for score in run.scores(NOWHERE).values())
    assert fids == pytest.approx([row["min"], row["max"]], rel=1e-6)
    assert fids != sorted(score.fid for score in plain.scores(NOWHERE).values())


@pytest.mark.parametrize(("asked", "final", "samples"), [(30, 0, 30), (None, 40, 40), (30, 40, 30)])
def test_quality_on_as_many_images_as_asked_for(copy, asked, final, samples):
    run_toml = copy / "run.toml"
    text = run_toml.read_text()
    assert "final_samples = 0" in text
    run_toml.write_text(text.replace("final_samples = 0", f"final_samples = {final}"))
    measured, summary = Run.open(copy).quality(NOWHERE, asked)
    assert measured.keys() == {"0", "1"}
    assert {quality.samples for quality in measured.values()} == {samples}
    assert (summary["samples"], summary["real"]["samples"]) == (samples, samples)
    assert summary["nodes"] == ["0", "1"]


def test_quality_on_ten_thousand_images_unless_told_otherwise(finished, monkeypatch):
    assert saved.QUALITY_SAMPLES == 10_000
    monkeypatch.setattr(saved, "QUALITY_SAMPLES", 25)
    measured, _ = Run.open(finished).quality(NOWHERE)
    assert measured["0"].samples == 25


@pytest.mark.slow
def test_pictures(copy):
    drawn = Run.open(copy).draw_pictures()
    assert [path.name for path in drawn] == ["samples.png", "scores.png", "overlay.png"]
    assert all(path.read_bytes().startswith(b"\x89PNG") for path in drawn)
    assert {path.parent for path in drawn} == {copy / "pictures"}


@pytest.mark.slow
def test_pictures_of_a_run_without_networks(copy):
    shutil.rmtree(copy / "nodes")
    assert "samples.png" not in {path.name for path in Run.open(copy).draw_pictures()}


def test_pictures_that_have_no_place(copy):
    (copy / "pictures").write_text("a file")
    with pytest.raises(RecordError, match="cannot create the folder"):
        Run.open(copy).draw_pictures()


def test_an_unknown_node_comes_with_the_nearest(finished, copy):
    assert "a node of the run (`0`, `1`), got `7`" in complaint(RecordError, Run.open(copy), "7")
    overlay = copy / "overlay.json"
    overlay.write_text(overlay.read_text().replace('"1"', '"attic"'))
    text = complaint(RecordError, Run.open(copy), "atic")
    assert "did you mean `attic`?" in text


def test_a_node_that_saved_nothing(copy):
    (copy / "nodes/1/checkpoint.safetensors").unlink()
    run = Run.open(copy)
    assert run.saved_nodes == ["0"]
    assert "does not exist" in complaint(CheckpointError, run, "1")
    assert run.scores(NOWHERE).keys() == {"0"}


def test_nothing_saved_at_all(copy):
    shutil.rmtree(copy / "nodes")
    with pytest.raises(RecordError, match="no saved networks"):
        Run.open(copy).scores(NOWHERE)


@pytest.mark.parametrize(
    ("content", "told"),
    [
        ("model = [", "valid TOML"),
        ("iterations = 0", "run.toml: iterations"),
        ("itertions = 5", "did you mean `iterations`?"),
    ],
)
def test_a_run_toml_that_is_not_ours(copy, content, told):
    (copy / "run.toml").write_text(content)
    with pytest.raises(ConfigError) as caught:
        Run.open(copy)
    assert told in str(caught.value)


def test_they_are_what_the_node_would_have_saved_by_then(tmp_path):
    experiment = prepare(RunConfig(nodes=2, seed=3, device="cpu"), tmp_path)
    toml, paths = tmp_path / "run.toml", [tmp_path / "last", tmp_path / "best"]
    toml.write_text(to_toml(experiment.config))
    for at, path in [(1, paths[1]), (2, paths[0]), (3, paths[0])]:
        vector_P = at * experiment.first_vectors["G"]
        networks = Checkpoint(vectors={"G": vector_P}, run="r", node="0", iterations=at)
        save(path, networks, experiment.model)
        saved = save_samples(experiment, "0", vector_P, tmp_path, at)
        assert kept_samples(toml, paths, 9).png == Path(saved.path).read_bytes()
    assert kept_samples(toml, paths, 2).iterations == 1
    assert kept_samples(toml, paths, 0) is None

    code, other = tmp_path / "nets.py", tmp_path / "other.toml"
    code.write_text("raise SystemExit('code that a run names was loaded')")
    other.write_text(f"model = '{code}:Pair'")
    assert kept_samples(other, paths, 9) is None


def without_networks(path, nodes, **settings):
    """Returns a run of three nodes, in which `nodes` have an empty checkpoint file."""
    run = Run.open(save_run(path / "run", RunConfig(model="mlp-digits", nodes=3, **settings), {}))
    for node in nodes:
        run.file(node).parent.mkdir(parents=True)
        run.file(node).touch()
    return run


@pytest.mark.parametrize(
    ("nodes", "listed", "unsaved"),
    [(["coordinator", "1"], ["coordinator"], []), (["2", "1"], ["1", "2"], ["0"])],
)
def test_a_coordinators_generator_stands_for_the_run(tmp_path, nodes, listed, unsaved):
    run = without_networks(tmp_path, nodes, algorithm="fl-gan")
    assert (run.saved_nodes, run.unsaved_nodes) == (listed, unsaved)


def test_a_node_that_joined_later_is_listed_last(tmp_path):
    run = without_networks(tmp_path, ["0late", "1"])
    shutil.copy(run.directory.overlay_json, run.file("0late").parent)
    assert run.saved_nodes == ["1", "0late"]


def test_a_run_from_a_gpu_opens_anywhere_and_takes_another_device_or_scorer(tmp_path):
    run = without_networks(tmp_path, [], device="cuda:1")
    assert run.config.device == "auto"
    changed = run.on_device("cpu").scored_by("random").config
    assert (changed.device, changed.scorer) == ("cpu", "random")
