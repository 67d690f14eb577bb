"""A generator with spectral norm whose vectors have been averaged."""

import numpy as np
import pytest
import torch
from torch import nn

from p2pgan.gan.modules.trial import noise
from tests.gan.modules.pairs import discriminator, pair

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("norm", [nn.utils.spectral_norm, nn.utils.parametrizations.spectral_norm])
@pytest.mark.parametrize("make", [lambda: nn.Linear(6, 64), lambda: nn.ConvTranspose2d(6, 1, 8)])
def test_shortened_vectors_do_not_scale_the_images(norm, make):
    def modules():
        layer = norm(make())
        for _ in range(200):
            layer(noise(1, 6) if isinstance(layer, nn.Linear) else noise(1, 6, 1, 1))
        return layer, discriminator()

    network, z = pair(modules).generator, noise(3, 6)
    vector = network.initial_vector(np.random.default_rng(0), "he")
    expected = network.with_weights(vector)(z)
    vector[network.parameters :] /= 2
    before = vector.clone()
    torch.testing.assert_close(network.with_weights(vector)(z), expected)
    scored = network.apply(network.views(vector[None]), z[None], training=False)
    torch.testing.assert_close(scored[0], expected)
    assert torch.equal(vector, before)
