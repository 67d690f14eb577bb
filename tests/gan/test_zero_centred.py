"""The written-out gradients of R1 and R2, and the whole relativistic step, against autograd."""

import numpy as np
import pytest
import torch
from torch.nn.functional import cross_entropy, softplus

from p2pgan.config.training import TrainConfig
from p2pgan.gan.cohort import game_of
from p2pgan.gan.models import model
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.players import Player
from p2pgan.gan.tasks import mean_losses
from p2pgan.gan.training_step import Batch, Critics, is_piecewise_linear
from tests.gan.pairs import narrowed

GAMMA = 0.7


def naive(network, vector, real, fake, labels, conditional):
    """The discriminator's loss of one node, and the generator's."""
    views = network.views(vector[None])
    outputs = [network.apply(views, images[None], training=True)[0] for images in (real, fake)]
    gap = outputs[0][:, 0] - outputs[1][:, 0]
    loss_d, loss_g = softplus(-gap).mean(), softplus(gap).mean()
    for output, images in zip(outputs, (real, fake), strict=True):
        (slope,) = torch.autograd.grad(output[:, 0].sum(), images, create_graph=True)
        classes = cross_entropy(output[:, 1:], labels) if conditional else 0
        loss_d = loss_d + GAMMA / 2 * slope.square().sum() / len(images) + classes
    return loss_d, loss_g + classes


@pytest.mark.parametrize(
    ("name", "conditional", "is_written_out"),
    [
        ("mlp-digits", False, True),
        ("res-28-gray", True, True),
        ("res-32", False, True),
        ("cnn-mnist", True, False),
    ],
)
def test_a_relativistic_step_is_that_of_autograd(name, conditional, is_written_out):
    pair, rng = narrowed(model(name)), np.random.default_rng(0)
    network = pair.discriminator
    assert is_piecewise_linear(network.layers) == is_written_out
    vectors = torch.from_numpy(rng.normal(0, 0.05, (2, network.size)))
    real, fake = torch.from_numpy(rng.uniform(-1, 1, (2, 2, 3, *pair.image_shape)))
    labels = torch.from_numpy(rng.integers(10, size=(2, 3)))
    rows = torch.cat([vectors, torch.zeros_like(vectors), torch.zeros_like(vectors)], 1)
    game = game_of(
        TrainConfig(loss="relativistic", gradient_penalty=GAMMA, conditional=conditional)
    )
    critics = Critics(game, Player(network, rows, Adam(1e-3, 0.0, 0.9)))
    with torch.inference_mode():
        critics.player.load()
        judged, feedback = critics.feedback(fake, labels, real=real)
        step = critics.learn(Batch(real, labels), fake, labels, iter([torch.zeros(2, 3).double()]))
        critics.player.store()
        losses = mean_losses(game, [step], [judged])
    for node in range(2):
        leaves = [tensor[node].clone().requires_grad_() for tensor in (vectors, real, fake)]
        loss_d, loss_g = naive(network, *leaves, labels[node], conditional)
        (wanted,) = torch.autograd.grad(loss_d, leaves[0], retain_graph=True)
        first_moment = rows[node].split(network.size)[1]  # with beta1 = 0, the gradient
        torch.testing.assert_close(first_moment, wanted)
        torch.testing.assert_close(feedback[node], torch.autograd.grad(loss_g, leaves[2])[0])
        assert (losses.d[node], losses.g[node]) == pytest.approx((loss_d.item(), loss_g.item()))
