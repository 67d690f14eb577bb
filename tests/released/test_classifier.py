"""A classifier that `bf7adb4f` trained keeps pixels in [-1, 1], and new ones get [0, 1].

`stored` is one node that has trained `classifier-digits` for 40 iterations.
"""

import runpy
import tarfile
from pathlib import Path

import pytest
import torch
from torch import nn

import p2pgan

NEW = {"model": "classifier-digits", "algorithm": "centralised", "progress": False}


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("bf7adb4f-classifier.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)


def loss_of(network, low):
    """Returns the test loss of a network's linear layers on pixels from `low` to 1."""
    *_, x, y = p2pgan.dataset("digits")
    x = low + (1 - low) * (x.flatten(1) + 1) / 2
    *hidden, last = (layer for layer in network if isinstance(layer, nn.Linear))
    for layer in hidden:
        x = layer(x).relu()
    return pytest.approx(nn.functional.cross_entropy(last(x), y).item(), rel=1e-4)


@pytest.mark.filterwarnings("ignore:changed since the last start")
def test_a_stored_run_scores_and_resumes_with_its_range():
    stored = p2pgan.open("stored")
    assert stored.scores[-1]["loss"] == loss_of(stored.network(), -1)
    assert stored.score()["nodes"]["0"]["loss"] == loss_of(stored.network(), -1)
    resumed = p2pgan.simulate(resume="stored", iterations=60, progress=False)
    assert resumed.scores[-1]["loss"] == loss_of(resumed.network(), -1)


def test_a_new_run_scores_and_exports_with_the_unit_range():
    run = p2pgan.simulate(**NEW, iterations=20)
    assert run.scores[-1]["loss"] == loss_of(run.network(), 0)
    run.export("net.safetensors")
    *_, x, y = p2pgan.dataset("digits")
    outputs = runpy.run_path("net.py")["network"](x)
    assert nn.functional.cross_entropy(outputs, y).item() == loss_of(run.network(), 0)


def test_a_new_run_starts_from_a_stored_checkpoint_with_the_same_outputs():
    start = "stored/nodes/0/best.safetensors"
    run = p2pgan.simulate(**NEW, start_from=start, iterations=1, train={"learning_rate": 1e-9})
    *_, x, _ = p2pgan.dataset("digits")
    wanted = p2pgan.open("stored").at_checkpoint("best").network()(x)
    torch.testing.assert_close(run.network()(x), wanted, atol=1e-4, rtol=0)
