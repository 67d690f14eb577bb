"""The term that keeps a generator near what it was, against autograd."""

import numpy as np
import pytest
import torch

from p2pgan.gan.judges import Reminder
from tests.gan.pairs import CONV, DIGITS


@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=["mlp", "batch norm"])
def test_the_gradient_is_that_of_the_mean_square_difference(pair):
    network, rng = pair.generator, np.random.default_rng(3)
    then_1P, now_1P = (network.initial_vector(rng, "he").double()[None] for _ in range(2))
    z_KBZ = torch.from_numpy(rng.normal(size=(2, 5, pair.latent)))

    def images(vector_1P):
        views = network.views(vector_1P.clone())
        return torch.cat([network.apply(views, z_1BZ, training=True) for z_1BZ in z_KBZ[:, None]])

    made = images(now_1P).requires_grad_()
    (wanted,) = torch.autograd.grad(3.0 * (made - images(then_1P)).square().mean(), made)
    reminder = Reminder(network, then_1P, 3.0)
    then_1P.zero_()  # it has a copy
    with torch.inference_mode():
        torch.testing.assert_close(reminder.gradient(made.detach(), z_KBZ), wanted)
