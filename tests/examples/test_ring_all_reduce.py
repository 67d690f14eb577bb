"""examples/thesis/ring_all_reduce.py against plain sums, the thesis's count and one large batch."""

import importlib
import math
import sys
from pathlib import Path

import pytest
import torch

VALUES, STEPS = (12, 13, 2), 3  # pieces that are equal, unequal and, for n > 2, empty


@pytest.fixture(scope="module")
def example():
    with pytest.MonkeyPatch.context() as patch:  # spawned agents import it by its name
        patch.syspath_prepend(Path(__file__).parents[2] / "examples/thesis")
        yield importlib.import_module("ring_all_reduce")
    del sys.modules["ring_all_reduce"]


@pytest.fixture(scope="module", params=[1, 2, 3, 4])
def agents(request, example):
    return example.main(request.param, VALUES, STEPS)


@pytest.mark.slow
@pytest.mark.parametrize("P", VALUES)
def test_every_agent_gets_the_same_sum(agents, P):
    sums = [agent["sums"][P] for agent in agents]
    naive = [math.fsum(one["own"][i].item() for one in sums) for i in range(P)]
    for one in sums:
        assert one["ring"].tolist() == pytest.approx(naive, rel=0, abs=1e-14)
        torch.testing.assert_close(one["ring"], one["built_in"], rtol=0, atol=1e-14)
        assert torch.equal(one["ring"], sums[0]["ring"])


@pytest.mark.slow
@pytest.mark.parametrize("P", VALUES)
def test_messages_and_bytes_follow_the_formula(agents, P):
    n, sent = len(agents), [agent["sums"][P]["sent"] for agent in agents]
    for sizes in sent:
        assert len(sizes) == 2 * (n - 1)
        assert set(sizes) <= {8 * math.floor(P / n), 8 * math.ceil(P / n)}
    assert sum(map(sum, sent)) == 2 * (n - 1) * 8 * P


@pytest.mark.slow
def test_synchronous_sgd_is_one_large_batch(agents, example):
    inputs, hidden, batch = example.INPUTS, example.HIDDEN, len(agents) * example.BATCH
    rng = torch.Generator().manual_seed(0)
    theta = torch.randn((inputs + 1) * hidden, generator=rng, dtype=torch.float64) / 4
    first, second = theta[:-hidden].view(inputs, hidden), theta[-hidden:]
    for images in torch.randn(STEPS, batch, inputs, generator=rng, dtype=torch.float64):
        total = torch.zeros_like(theta)
        for x in images:
            h = (x @ first).tanh()
            slope = 2 * (h @ second - x.sum().sin())
            total += slope * torch.cat([x.outer(second * (1 - h * h)).flatten(), h])
        theta -= example.RATE * total / batch
    for agent in agents:
        torch.testing.assert_close(agent["theta"], theta, rtol=0, atol=1e-14)
