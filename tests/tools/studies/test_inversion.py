"""Gradient inversion: what it looks for is the node's own gradient, and it finds an image."""

from pathlib import Path

import pytest
import torch
from torch.nn import functional

from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare
from tools.studies import inversion as attack_inversion
from tools.studies._settings import with_defaults
from tools.studies.inversion import SIGHTS, attack, search
from tools.studies.sent import rounds_of

pytestmark = pytest.mark.slow


def prepared(moments: str, every: int = 1, defaults: str = "best") -> Experiment:
    tables = {
        "nodes": 2,
        "images": 160,
        "iterations": 2 * every,
        "exchange_every": every,
        "batch_size": 4,
        "exchange": {"moments": moments},
        "device": "cpu",
        "defaults": defaults,
    }
    return prepare(with_defaults(tables, at="test"), Path())


@pytest.mark.parametrize("defaults", ["best", "plain"])
def test_the_true_images_have_the_gradient_that_is_sent(defaults) -> None:
    """With the first moment, an attacker has exactly what the search compares with."""
    experiment = prepared("travel", defaults=defaults)
    assert experiment.config.train.projection == (defaults == "best")
    begun, sent = (one.rows for _, one in zip(range(2), rounds_of(experiment), strict=False))
    size = experiment.model.discriminator.size
    fake = attack_inversion._generated(experiment, begun["G"][0], 0)
    (batch,) = experiment.batches(["0"])([0], 1)
    labels_B = batch.labels_NB[0]
    gradient = attack_inversion._gradient(experiment, begun["D"][0, :size], fake, labels_B)
    found_P = gradient(batch.images[0])
    assert functional.cosine_similarity(found_P, sent["D"][0, size : 2 * size], dim=0) > 0.9999


def test_a_search_finds_what_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attack_inversion, "STEPS", 200)
    hidden = torch.tensor([[0.5, -0.5, 0.1]])
    found = search(
        lambda x: torch.cat([x[0], x[0] ** 2]),
        torch.cat([hidden[0], hidden[0] ** 2]),
        (1, 3),
        False,
    )
    torch.testing.assert_close(found, hidden, atol=0.05, rtol=0)


@pytest.mark.parametrize("sight", SIGHTS)
def test_every_sight_is_looked_at(sight: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attack_inversion, "STEPS", 2)
    every, moments, _ = SIGHTS[sight]
    found = attack(prepared(moments, every), sight, 0)
    assert 0 <= found.right <= 1
    assert 0 < found.chance < 1
