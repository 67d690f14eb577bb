"""Runs of a single network: scores, names and refusals."""

import json
import math

import numpy as np
import pytest
import torch
from torch import nn

import p2pgan
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import ConfigError, DataError
from p2pgan.plan import scoring
from tests.plan.experiments import experiment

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


def test_a_network_that_favors_one_class_has_the_loss_and_accuracy_of_that_guess(monkeypatch):
    monkeypatch.setattr(scoring, "AT_ONCE", 150)
    plan = experiment(model="classifier-digits", score=ScoreConfig(samples=500))
    vector = torch.zeros_like(plan.first_vectors["G"])
    vector[-1] = math.log(9)  # the last bias: half of the probability goes to the class 9
    share = np.mean(plan.dataset.test_labels == 9)
    scores = plan.score(vector, "0")
    assert scores.fid == pytest.approx(math.log(18) - share * math.log(9))
    assert (scores.ms, scores.samples) == (pytest.approx(share), 197)
    assert plan.score(0 * vector, "0").fid == pytest.approx(math.log(10))


@pytest.mark.parametrize(("weight", "loss"), [(0.0, math.log(10)), (math.nan, math.inf)])
def test_a_lower_loss_wins_votes_and_has_more_merit(weight, loss):
    plan = experiment(model="classifier-digits")
    vector = torch.full_like(plan.first_vectors["G"], weight)
    assert plan.judge(vector, "0") == pytest.approx(loss)
    assert plan.merit("G", vector, {}, "0") == pytest.approx(1 / loss)
