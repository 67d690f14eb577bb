"""What trial runs find out about modules."""

import pytest
from torch import nn

from p2pgan.gan.modules.model import Model
from tests.gan.modules.pairs import PAIRS, Labelled, TwoHeads, around, discriminator, pair


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (PAIRS["plain"], (False, False, True)),
        (PAIRS["frozen"], (False, False, True)),
        (PAIRS["dcgan"], (False, True, True)),
        (PAIRS["batch statistics"], (False, True, True)),
        (PAIRS["batch norm in eval"], (False, False, True)),
        (PAIRS["branch on values"], (False, False, False)),
        (around(nn.Dropout), (True, False, True)),
    ],
)
def test_traits(make, expected):
    traits = pair(make).discriminator.layers[0].traits
    assert (traits.is_random, traits.couples_samples, traits.is_batched) == expected


@pytest.mark.parametrize(
    ("make", "latent", "shape"),
    [
        (PAIRS["dcgan"], 6, (1, 8, 8)),
        (lambda: (nn.Linear(9, 784), nn.Linear(784, 1)), 9, (1, 28, 28)),
        (lambda: (nn.Linear(9, 48), nn.Conv2d(3, 1, 4)), 9, (3, 4, 4)),
        (lambda: Model(nn.Linear(9, 60), nn.Linear(60, 1), image_shape=(1, 6, 10)), 9, (1, 6, 10)),
        (lambda: Model(nn.LazyLinear(64), nn.LazyLinear(1), latent=5), 5, (1, 8, 8)),
        (lambda: (nn.DataParallel(nn.Linear(9, 64).double()), discriminator()), 9, (1, 8, 8)),
        (lambda: Model(Labelled(), TwoHeads(), classes=10), 4 + 10, (1, 8, 8)),
    ],
)
def test_latent_and_images(make, latent, shape):
    found = pair(make)
    assert (found.latent, found.image_shape) == (latent, shape)
