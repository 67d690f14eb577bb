"""A task's local moving average takes part in the last step, and nothing private does."""

import copy

import pytest
import torch
from torch import nn
from torch.optim.swa_utils import AveragedModel, get_ema_multi_avg_fn

import p2pgan
from p2pgan.config.toml import config_from
from p2pgan.gan.checkpoint import load
from p2pgan.plan.prepare import prepare

pytestmark = pytest.mark.slow

RUN = {"nodes": 3, "partition": "by-class:4", "iterations": 8, "exchange_every": 4}
RUN |= {"score": {"times": 1, "samples": 20}, "progress": False}


class Averaged(p2pgan.Task):
    local = ("ema",)

    def __init__(self):
        super().__init__()
        self.other, self.net = nn.Linear(4, 64), nn.Linear(4, 64)
        self.adam = torch.optim.Adam(self.parameters(), 0.01)
        self.ema = copy.deepcopy(self.net).requires_grad_(False)

    def step(self, batch):
        noise, real = torch.randn(len(batch[0]), 4), batch[0].flatten(1)
        self.adam.zero_grad()
        loss = (self.net(noise) - real).square().mean() + self.other(noise).square().mean()
        loss.backward()
        self.adam.step()
        with torch.no_grad():
            self.update(real)
        return loss

    def update(self, real):
        for mean, now in zip(self.ema.parameters(), self.net.parameters(), strict=True):
            mean.lerp_(now, 0.001)

    def sample(self, count):
        return self.ema(torch.randn(count, 4)).tanh().view(-1, 1, 8, 8)


class Wrapped(Averaged):
    def __init__(self):
        super().__init__()
        self.ema = AveragedModel(self.net, multi_avg_fn=get_ema_multi_avg_fn(0.9))

    def update(self, real):
        self.ema.update_parameters(self.net)


class Private(Averaged):
    def update(self, real):
        super().update(real)
        self.ema.bias.lerp_(real[0], 0.001)


class SeldomPrivate(Averaged):
    steps = 0

    def update(self, real):
        super().update(real)
        self.steps += 1
        if self.steps % 4 == 0:
            self.ema.bias.lerp_(real[0], 0.001)


class Anchored(Averaged):
    def __init__(self):
        super().__init__()
        self.net.register_buffer("anchor", torch.zeros(64))
        self.ema.register_buffer("anchor", torch.zeros(64))

    def update(self, real):
        super().update(real)
        self.ema.anchor.copy_(real[0])


def averages(task, **settings):
    run = p2pgan.simulate(model=task, **RUN | settings)
    weights = [run.task(node).ema.parameters() for node in "012"]
    return torch.stack([*map(nn.utils.parameters_to_vector, weights)])


@pytest.mark.parametrize(
    ("task", "clock"), [(Averaged, "lockstep"), (Averaged, "virtual"), (Wrapped, "lockstep")]
)
def test_all_nodes_end_with_one_average(task, clock):
    first, *others = averages(task, clock=clock)
    assert all(map(first.equal, others))


def test_a_plan_without_a_clock_knows_the_average_as_a_child_of_up_must(tmp_path):
    run = p2pgan.simulate(model=Averaged, **RUN)
    plan = prepare(config_from(run.settings, at="run"), tmp_path)
    assert [entry.names for entry in plan.averages.values()] == [("ema.weight",), ("ema.bias",)]


def test_that_average_is_the_mean_of_the_nodes_own():
    own = averages(Averaged, final="none")
    assert not own[0].equal(own[1])
    torch.testing.assert_close(averages(Averaged)[0], own.mean(0), rtol=0, atol=1e-6)


@pytest.mark.parametrize("task", [Private, SeldomPrivate])
def test_a_copy_that_also_follows_real_images_stays_at_its_node(task):
    with pytest.warns(UserWarning, match="`sample` needs `ema`"):
        kept = averages(task)
    assert kept.equal(averages(task, final="none"))


@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_the_buffers_of_an_average_never_leave(clock):
    run = p2pgan.simulate(model=Anchored, clock=clock, **RUN)
    assert run.task("0").ema.weight.equal(run.task("1").ema.weight)
    assert not run.task("0").net.anchor.any()


def test_a_node_keeps_its_trained_weights_for_a_longer_run(tmp_path):
    run = p2pgan.simulate(model=Averaged, clock="virtual", out=tmp_path / "run", **RUN)
    saved = load(tmp_path / "run/nodes/0/checkpoint.safetensors", None)
    weights = run.task("0").net.weight.flatten()
    assert torch.isin(weights, saved.vectors["G"]).all()
    assert not torch.isin(weights, saved.kept["G.trained"]).all()
