"""Probabilities become logits, and pixels of [0, 1] those of [-1, 1]."""

import torch
from torch import nn

from p2pgan.gan.modules.model import Model
from p2pgan.gan.modules.trial import noise
from tests.gan.modules.pairs import Labelled, TwoHeads, pair


def adapters(value):
    return [network.layers[0].module for network in pair(value).networks.values()]


def test_a_saturated_sigmoid_keeps_its_logit_and_an_inner_one_stays():
    d, x = TwoHeads(), noise(3, 1, 8, 8)
    nn.init.constant_(d.layers[-1].bias, 50)
    _, adapter = adapters(Model(Labelled(), d, classes=10))
    torch.testing.assert_close(adapter(x)[:, 0], d.layers(x)[:, 0])
    torch.testing.assert_close(adapter(x)[:, 1:].softmax(1), d(x)[1])


def test_a_generator_gets_the_labels_that_latents_ask_for():
    g, z, labels = Labelled(), noise(2, 4), torch.tensor([7, 2])
    adapter, _ = adapters(Model(g, TwoHeads(), classes=10))
    torch.testing.assert_close(adapter(torch.cat([z, torch.eye(10)[labels]], 1)), g(z, labels))


def test_modules_for_pixels_from_0_to_1_see_such():
    g, d, z = nn.Sequential(nn.Linear(6, 64), nn.Sigmoid()), nn.Linear(64, 1), noise(3, 6)
    made, judged = adapters((g, d))
    torch.testing.assert_close(made(z), (2 * g(z) - 1).view(3, 1, 8, 8))
    torch.testing.assert_close(judged(made(z)), d(g(z)))
