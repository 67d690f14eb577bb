"""A user's single network trains as a plain loop of PyTorch does."""

import copy

import pytest
import torch
from torch import nn

import p2pgan
from p2pgan.errors import ConfigError


def table(*shape):
    x = 50 * torch.randn(24, *shape, generator=torch.Generator().manual_seed(0))
    return x / 25, x.flatten(1)[:, :1] / 40


def trained(module, shape, **settings):
    x, y = table(*shape)
    learner = p2pgan.Learner(module, nn.MSELoss(), input_shape=shape, batch_size=20)
    site = x[:20], y[:20], x[20:], y[20:]
    settings = {"iterations": 6, "exchange_every": 3, "train": {"optimizer": "sgd"}, **settings}
    return p2pgan.simulate(model=learner, data=[site, site], progress=False, **settings)


class Recurrent(nn.Module):
    def __init__(self):
        super().__init__()
        self.lstm, self.out = nn.LSTM(3, 4, batch_first=True), nn.Linear(4, 1)

    def forward(self, x):
        return self.out(self.lstm(x)[0][:, -1])


class Counting(nn.Linear):
    def __init__(self):
        super().__init__(3, 1)
        self.register_buffer("steps", torch.tensor(0))

    def forward(self, x):
        self.steps += int(self.training)
        return super().forward(x / 2 if self.steps > 4 else x)


class NonNegative(nn.Linear):
    def forward(self, x):
        with torch.no_grad():
            self.weight.clamp_(min=0)
        return super().forward(x)


class Halving(nn.Linear):
    def forward(self, x):
        y = super().forward(x)
        if y.requires_grad:
            y.register_hook(lambda gradient: gradient / 2)
        return y


def masked():
    module = nn.Linear(3, 1)
    module.weight.register_hook(lambda gradient: gradient * torch.tensor([0, 1, 1]))
    return module


MODULES = {
    "plain": (lambda: nn.Sequential(nn.Linear(3, 4), nn.ReLU(), nn.Linear(4, 1)), (3,)),
    "batch norm": (lambda: nn.Sequential(nn.BatchNorm1d(3), nn.Linear(3, 1)), (3,)),
    "lstm": (Recurrent, (5, 3)),
    "counting": (Counting, (3,)),
    "non-negative": (lambda: NonNegative(3, 1), (3,)),
    "hook in forward": (lambda: Halving(3, 1), (3,)),
    "hook of a parameter": (masked, (3,)),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", MODULES)
def test_two_equal_nodes_descend_as_a_loop_in_float64(name):
    make, shape = MODULES[name]
    with torch.random.fork_rng():
        torch.manual_seed(1)
        module = make()
    run = trained(module, shape)
    x, y = (part.double() for part in table(*shape))
    optimiser = torch.optim.SGD(module.double().parameters(), 0.05)
    for _ in range(6):
        optimiser.zero_grad()
        (module(x[:20]) - y[:20]).square().mean().backward()
        optimiser.step()
    wanted = module.eval()(x[20:]).detach()
    assert torch.allclose(run.network("1")(x[20:].float()).double(), wanted, atol=1e-5)
    assert run.scores[-1]["loss"] == pytest.approx(float((wanted - y[20:]).square().mean()), 1e-4)
    assert run.scores[-1]["accuracy"] is None


@pytest.mark.slow
def test_dropout_repeats_and_a_trained_network_trains_on():
    module = nn.Sequential(nn.Dropout(0.1), nn.Linear(3, 1))
    first, second = (trained(copy.deepcopy(module), (3,)).network("0") for _ in range(2))
    assert torch.equal(first[1].weight, second[1].weight)
    assert not torch.equal(trained(first, (3,)).network("0")[1].weight, first[1].weight)


@pytest.mark.parametrize(
    ("make", "told"),
    [
        (lambda: p2pgan.Learner(nn.Linear(3, 1), nn.MSELoss), "a function of outputs"),
        (lambda: p2pgan.Learner(nn.Linear(64, 1)), "pass a loss"),
        (lambda: p2pgan.Learner(Recurrent(), nn.MSELoss()), "input_shape"),
        (lambda: p2pgan.Learner(nn.Linear(64, 10), lambda a, b: 1.0), "to return a tensor"),
    ],
)
def test_mistakes_are_named(make, told):
    with pytest.raises(ConfigError, match=told):
        p2pgan.simulate(model=make(), nodes=2, iterations=1)
