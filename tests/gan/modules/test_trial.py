"""What trial runs find out about modules."""

import pytest
import torch
from torch import nn

from p2pgan.errors import ConfigError
from p2pgan.gan.modules.model import Model
from tests.gan.modules.pairs import (
    PAIRS,
    Function,
    Labelled,
    TwoHeads,
    around,
    discriminator,
    generator,
    pair,
)


@pytest.mark.sampled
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


@pytest.mark.sampled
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


@pytest.mark.parametrize(
    ("last", "is_unit"),
    [
        (lambda x: (x.tanh() + 1) / 2, True),
        (lambda x: x.clamp(0, 1), True),
        (lambda x: 2 * x.sigmoid() - 1, False),
        (lambda x: x * x.sigmoid(), False),
    ],
)
def test_the_range_of_pixels(last, is_unit):
    found = pair((nn.Sequential(nn.Linear(6, 64), Function(last)), discriminator()))
    assert found.generator.layers[0].module.form.is_unit == is_unit


@pytest.mark.parametrize(
    ("last", "classes"),
    [
        (lambda y: y.sigmoid().clamp(1e-6, 1 - 1e-6), 0),
        (lambda y: y.sigmoid() + 1e-8, 0),
        (lambda y: torch.cat([y[:, :1].sigmoid(), y[:, 1:].softmax(1)], 1), 2),
    ],
)
def test_a_probability_is_not_taken_for_a_logit(last, classes):
    judge = discriminator(outputs=1 + classes).append(Function(last))
    with pytest.raises(ConfigError, match="return the logit"):
        pair(Model(generator(), judge, classes=classes))
