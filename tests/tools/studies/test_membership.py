"""The attacks on membership: their figures mean what they say, and each is really made."""

from pathlib import Path

import pytest
import torch

from p2pgan.plan.prepare import prepare
from tools.defaults import with_defaults
from tools.studies import membership as attack_membership
from tools.studies.membership import by_images, by_neighbors, in_split_runs, measured


def test_whoever_knows_everything_has_everything():
    inside, outside = torch.linspace(2, 3, 50), torch.linspace(0, 1, 200)
    leak = measured("x", [inside, 10 * inside], [outside, 10 * outside])
    assert (leak.auc, leak.caught) == (1.0, 1.0)
    leak = measured("x", [outside], [outside])
    assert leak.auc == pytest.approx(0.5)
    assert leak.caught == pytest.approx(0.01, abs=0.006)


def prepared(algorithm):
    tables = {"nodes": 2, "images": 32, "iterations": 40, "batch_size": 8, "device": "cpu"}
    return prepare(with_defaults({"algorithm": algorithm, **tables}, at="test"), Path())


@pytest.mark.slow
def test_neighbors_are_heard_out():
    leaks = by_neighbors(prepared("gossip"))
    assert [leak.attacker for leak in leaks] == ["neighbor", "calibrated"]
    assert all(0 <= figure <= 1 for leak in leaks for figure in leak[1:])


@pytest.mark.slow
def test_images_are_looked_at():
    (leak,) = by_images(prepared("gossip-samples"))
    assert leak.attacker == "images"
    assert all(0 <= figure <= 1 for figure in leak[1:])


@pytest.mark.slow
def test_workers_and_coordinator_are_heard_out(monkeypatch):
    monkeypatch.setattr(attack_membership, "SURROGATE_STEPS", 3)
    leaks = in_split_runs(prepared("md-gan"))
    assert [leak.attacker for leak in leaks] == ["next worker", "coordinator"]
    assert all(0 <= figure <= 1 for leak in leaks for figure in leak[1:])
