"""Learners and GANs whose data are not images, or that noise cannot run."""

import pytest
import torch
from torch import nn
from torch.nn.functional import mse_loss

import p2pgan
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan import models
from p2pgan.gan.modules.untried import register_or_defer
from p2pgan.plan.own_code.loading import admit
from p2pgan.user_code import Brought

pytestmark = pytest.mark.slow

QUICK = {"nodes": 2, "iterations": 40, "progress": False, "score": {"times": 1, "samples": 64}}
RNG = torch.Generator().manual_seed(0)
TOKENS = torch.randint(1, 5, (200, 6), generator=RNG)
SHARES = torch.rand(200, 3, generator=RNG).softmax(1)


class OfShares(nn.Linear):
    def forward(self, x):
        if not (x.sum(1) - 1).abs().max() < 1e-4:
            raise ValueError("the shares must add up to 1")
        return super().forward(30 * x - 10)


def of_tokens():
    net = nn.Sequential(nn.Embedding(5, 4), nn.Flatten(), nn.Linear(24, 2))
    return p2pgan.Learner(net, learning_rate=0.1)


def of_shares():
    return p2pgan.Learner(OfShares(3, 3), learning_rate=0.1)


@pytest.mark.parametrize(
    ("learner", "x", "y"),
    [(of_tokens, TOKENS, TOKENS[:, 0] % 2), (of_shares, SHARES, SHARES.argmax(1))],
    ids=["tokens", "shares"],
)
def test_a_learner_is_tried_on_real_examples_and_opens_without_them(learner, x, y):
    run = p2pgan.simulate(model=learner, data=(x, y), **QUICK)
    network = p2pgan.open(run.path, model=learner).network("0")
    assert (network(x).argmax(1) == y).float().mean() > 0.9
    with pytest.raises(ConfigError):
        p2pgan.simulate(model=learner, **QUICK)


@pytest.mark.parametrize("data", [SHARES, (torch.rand(99, 1, 8, 8, generator=RNG) * 255).byte()])
def test_inputs_without_targets_are_their_own_targets(data):
    width = data[0].numel()
    learner = p2pgan.Learner(nn.Linear(width, width), mse_loss, learning_rate=0.02)
    first, last = p2pgan.simulate(
        model=learner, data=data, **QUICK | {"nodes": 1, "score": {"times": 2}}, exchange_every=20
    ).scores
    assert last["loss"] < first["loss"]
    for loss in (None, mse_loss):
        with pytest.raises(DataError):
            p2pgan.simulate(model=p2pgan.Learner(nn.Linear(width, 2), loss), data=data, **QUICK)
    alone = p2pgan.Learner(nn.Linear(width, 2), lambda outputs: outputs.square().mean())
    assert p2pgan.simulate(model=alone, data=data, **QUICK).scores[-1]["loss"] >= 0


@pytest.mark.always
def test_the_trial_of_a_lazy_learner_leaves_its_statistics_alone():
    net = nn.Sequential(nn.LazyLinear(4), nn.BatchNorm1d(4), nn.LazyBatchNorm1d(), nn.Linear(4, 2))
    name = admit("model", p2pgan.Learner(net, input_shape=(3,)))
    module = models.model(name).generator.made(1).module
    assert [float(module[place].running_mean.abs().sum()) for place in (1, 2)] == [0, 0]


def test_a_learner_keeps_a_constant_that_float32_cannot_hold():
    class Hashing(nn.Linear):
        def forward(self, x):
            return super().forward(x) * (self.prime % 10)

    net = Hashing(3, 3)
    net.register_buffer("prime", torch.tensor(2654435761))
    learner = p2pgan.Learner(net, learning_rate=0.1)
    run = p2pgan.simulate(model=learner, data=(SHARES, SHARES.argmax(1)), **QUICK | {"nodes": 3})
    assert run.network().prime == 2654435761
    assert not run.network().weight.equal(net.weight)


def test_a_gan_of_volumes_trains_and_a_positive_generator_is_told_the_range():
    maker = nn.Sequential(nn.Linear(8, 64), nn.Tanh(), nn.Unflatten(1, (1, 4, 4, 4)))
    judge = nn.Sequential(nn.Flatten(), nn.Linear(64, 1))
    run = p2pgan.simulate(model=(maker, judge), data=torch.zeros(99, 1, 4, 4, 4), **QUICK)
    assert run.sample(3).shape == (3, 1, 4, 4, 4)
    with pytest.raises(ConfigError, match="range"):
        admit("model", (nn.Sequential(nn.Linear(8, 64), nn.ReLU()), judge))


def test_labels_that_the_loss_ignores_are_left_out_of_training_and_scores():
    x, y = 30 * SHARES - 10, SHARES.argmax(1)
    y[::3] = -100
    learner = p2pgan.Learner(nn.Linear(3, 3), nn.CrossEntropyLoss(), learning_rate=0.1)
    run = p2pgan.simulate(model=learner, data=(x, y, x[:60], y[:60]), **QUICK | {"nodes": 1})
    outputs, wanted = run.network()(x[:60]), y[:60]
    accuracy = (outputs.argmax(1) == wanted)[wanted >= 0].float().mean().item()
    assert run.scores[-1]["accuracy"] == pytest.approx(accuracy)
    assert accuracy > 0.8
    assert run.scores[-1]["loss"] == pytest.approx(learner.loss(outputs, wanted).item(), rel=1e-4)
    with pytest.raises(DataError, match="ignore_index"):
        p2pgan.simulate(model=learner, data=(x, y.clamp(min=-1)), **QUICK)


@pytest.mark.always
def test_a_learner_of_tokens_gets_integers_from_data_and_from_a_checkpoint():
    def learner():
        return p2pgan.Learner(of_tokens().module, learning_rate=0.1, batch_size=7)

    waiting = models.model(register_or_defer(Brought(learner, "", "here"), lambda _: ""))
    tried = waiting.completion.from_data(TOKENS[:8].float())
    assert tried.outline[0] == "network: takes (6,) integers"
    for one in (tried, waiting.completion.from_outline(tried.outline)):
        assert (one.name, one.image_shape) == (waiting.name, (6,))
        assert (one.batch_size, one.learning_rate, one.generator.size) == (7, 0.1, 5 * 4 + 25 * 2)
    with pytest.raises(ConfigError):
        waiting.completion.from_data(None)
