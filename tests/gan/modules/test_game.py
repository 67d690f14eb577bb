"""The steps of a user's GAN that autograd trains."""

from itertools import repeat
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import torch
from torch import nn
from torch.nn.functional import softplus

from p2pgan.gan.losses import loss
from p2pgan.gan.model import Network
from p2pgan.gan.modules import game
from p2pgan.gan.modules.layer import ModuleLayer, ModuleTraits
from p2pgan.gan.modules.model import Model
from p2pgan.gan.optimizers import Sgd
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Batch, Feed, Game


def line(slope, offset):
    module = nn.Linear(1, 1)
    nn.init.constant_(module.weight, slope)
    nn.init.constant_(module.bias, offset)
    return module


def cost(logit):
    """Returns the loss of calling an example with this logit fake."""
    return softplus(torch.tensor(float(logit))).item()


def test_a_bound_module_trains_the_nodes_own_weights():
    layer = ModuleLayer(line(0, 0), "here", ModuleTraits(is_random=False, couples_samples=False))
    row = torch.tensor([[2.0, 1]])
    player = Player(Network((layer,)), row, Sgd(0.5, 0, 0))
    player.load()
    bound = game.Bound(player)
    output = bound.module(torch.tensor([3.0]))
    assert output.item() == 2 * 3 + 1
    bound.descend(output)
    player.store()
    assert row.tolist() == [[2 - 0.5 * 3, 1 - 0.5]]


def test_real_images_are_judged_with_their_labels_and_fakes_with_those_asked_for(monkeypatch):
    block, one = Mock(), torch.ones(1, 1, dtype=torch.long)
    maker, judge = block.generator, block.critics.player
    monkeypatch.setattr(game, "Bound", lambda player: player)
    maker.module = lambda z: z / 10
    judge.module.logits = lambda images, labels: [images - labels]
    latents = (SimpleNamespace(z_NBZ=z * one[None].float(), labels_NB=one) for z in (1, 2, 3))
    feed = Feed(repeat(Batch(torch.full((1, 1, 1), 2.5), 2 * one)), latents, iter(()))
    rules = Game(loss("nonsaturating"), 0.0, discriminator_steps=2, conditional=False)
    losses = game.ModuleGame(rules).train(block, feed, [0], 1)
    of_judge = [call.args[0].item() for call in judge.descend.call_args_list]
    assert of_judge == pytest.approx([cost(-0.5) + cost(fake - 1) for fake in (0.1, 0.2)])
    assert maker.descend.call_args.args[0].item() == pytest.approx(cost(1 - 0.3))
    assert [losses.d[0], losses.g[0]] == pytest.approx([of_judge[-1], cost(1 - 0.3)])
    for done in (maker.follow, maker.correct, judge.correct, maker.write_back, judge.write_back):
        done.assert_called_once_with()


def test_a_plain_gan_steps_its_discriminator_and_then_its_generator():
    gan = game.PlainGan(Model(line(0, -1), line(1, 0), learning_rate=0.25), (1,))
    losses = gan.step(torch.full((3, 1), 2.0))
    assert losses["loss_d"].item() == pytest.approx(cost(-2) + cost(-1))
    # Adam's first step changes each weight by the learning rate.
    assert (gan.discriminator.weight.item(), gan.generator.bias.item()) == pytest.approx(
        (1.25, -0.75)
    )
    assert losses["loss_g"].item() == pytest.approx(cost(1.25 + 0.25))


def test_a_plain_gan_is_scored_by_its_energy_distance():
    gan = game.PlainGan(Model(line(0, -1), line(1, 0)), (1,))
    assert gan.evaluate(torch.tensor([[1.0], [4]])).item() == pytest.approx(2 * 3.5 - 3)
