"""The example of synchronous SGD and its relatives."""

import copy
import runpy
from pathlib import Path

import pytest
import torch
from torch import nn

import p2pgan

pytestmark = pytest.mark.slow

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "thesis" / "synchronous.py"))


def test_synchronous_sgd_among_stragglers_is_sgd_with_one_large_batch():
    """Section 2.3.1. A batch is a whole shard, so that the large batch is known."""
    workers, batch, steps, rate = 4, 5, 12, 0.3
    with torch.random.fork_rng():
        torch.manual_seed(0)
        network = nn.Sequential(nn.Linear(6, 8), nn.Tanh(), nn.Linear(8, 3))
        x, y = torch.randn(workers * batch, 6), torch.arange(workers * batch) % 3
    naive = copy.deepcopy(network).double()
    for _ in range(steps):
        naive.zero_grad()
        nn.functional.cross_entropy(naive(x.double()), y).backward()
        for parameter in naive.parameters():
            parameter.data -= rate * parameter.grad

    run = p2pgan.simulate(
        model=p2pgan.Learner(network),
        data=(x, y, x, y),
        nodes=workers,
        batch_size=batch,
        iterations=steps,
        train={"optimizer": "sgd", "learning_rate": rate},
        clock="virtual",
        virtual=EXAMPLE["stragglers"](0) | {"pauses": 300},
        progress=False,
        **EXAMPLE["methods"](workers, 1, 2)["synchronous"],
    )
    assert run.summary["virtual"]["faults"]["pause"] > 0
    for ours, theirs in zip(run.network().parameters(), naive.parameters(), strict=True):
        torch.testing.assert_close(ours.double(), theirs, rtol=0, atol=1e-6)


def test_waiting_for_all_makes_the_fewest_rounds(tmp_path):
    out = tmp_path / "figure.png"
    curves = EXAMPLE["main"](workers=5, backups=2, buffer=2, seconds=15, rate=0.05, out=out)
    waiting, *others = curves.values()
    assert len(others) == 3
    assert all(len(curve) > len(waiting) > 0 for curve in others)
    assert all(curve[-1][1] > curve[0][1] for curve in others)
    assert out.read_bytes().startswith(b"\x89PNG")
