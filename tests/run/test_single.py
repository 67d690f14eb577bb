"""Runs of a single network: scores, names and refusals."""

import json

import pytest
import torch
from torch import nn

import p2pgan
from p2pgan.errors import ConfigError, DataError

SHORT = {"model": "classifier-digits", "nodes": 3, "iterations": 40, "progress": False}


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_scores_are_the_loss_and_accuracy_of_the_saved_network(clock, algorithm):
    run = p2pgan.simulate(**SHORT, clock=clock, algorithm=algorithm)
    *_, x, y = p2pgan.dataset("digits")
    logits = run.network(run.best)(x).detach().double()
    last = [row for row in run.scores if row["node"] == run.best][-1]
    assert last["loss"] == pytest.approx(-float(logits.log_softmax(1)[range(197), y].mean()), 1e-5)
    assert last["accuracy"] == pytest.approx(float((logits.argmax(1) == y).double().mean()))
    assert run.score()["nodes"][run.best]["loss"] == pytest.approx(last["loss"])
    for file in (*run.path.rglob("*.jsonl"), run.path / "summary.json"):
        assert '"fid"' not in file.read_text()


@pytest.mark.slow
def test_a_resumed_run_ends_as_a_whole_one_and_is_exported(tmp_path):
    whole = p2pgan.simulate(**SHORT | {"iterations": 80})
    run = p2pgan.simulate(resume=p2pgan.simulate(**SHORT).path, iterations=80, progress=False)
    assert torch.equal(run.network("0")[2].weight, whole.network("0")[2].weight)
    run.export(tmp_path / "net.safetensors")
    assert json.loads((tmp_path / "net.json").read_text())["scores"]["loss"] > 0
    with pytest.raises(ConfigError, match="single network"):
        run.sample()


@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "md-gan"},
        {"algorithm": "gossip-swap"},
        {"train": {"conditional": True}},
        {"train": {"learning_rate_g": 0.1}},
        {"privacy": {"noise": 1.0}},
        {"score": {"scorer": "digits"}},
    ],
)
def test_what_needs_a_gan_is_refused(settings):
    with pytest.raises(ConfigError, match="single network"):
        p2pgan.simulate(**SHORT | settings)


def test_sgd_has_no_moments_to_send():
    with pytest.raises(ConfigError, match="SGD has no moments"):
        p2pgan.simulate(train={"optimizer": "sgd"}, exchange={"moments": "travel"})


@pytest.mark.parametrize(
    ("outputs", "loss", "targets", "told"),
    [
        (1, nn.MSELoss(), torch.rand(60), "broadcast"),
        (2, None, torch.rand(60), "an integer label"),
        (2, None, torch.arange(60) % 3, "at most 2 classes"),
    ],
)
def test_targets_that_would_be_misread_are_refused(outputs, loss, targets, told):
    learner, x = p2pgan.Learner(nn.Linear(2, outputs), loss), torch.arange(120.0).view(60, 2)
    with pytest.raises(DataError, match=told):
        p2pgan.simulate(model=learner, data=(x, targets), nodes=1)
