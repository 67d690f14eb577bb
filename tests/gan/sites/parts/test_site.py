"""What a site keeps to itself, and what it writes into the shared generator."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.site import Site
from p2pgan.gan.sites._shared.lanes import Lanes
from p2pgan.gan.sites.groups import Groups

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("at_once", [1, 2])
def test_a_site_publishes_the_running_mean_of_its_weights_and_only_into_its_slot(at_once):
    generator, rng = PartsGenerator(1, 8, 0, 3), np.random.default_rng(0)
    images, shard = rng.integers(0, 256, (20, 1, 8, 8), np.uint8), np.arange(20)
    shape = tuple(generator.sizes.shape)
    groups = Groups.of(images, np.zeros(20, int), shard, (shape[0], shape[2]), rng)
    site = Site(generator, 1, groups, shard, is_rotation=False)
    mean = site.weights_P.double()
    for done in range(at_once, 13, at_once):
        gradients = [[*map(torch.randn_like, site.tensors.values())]] * at_once
        site.descend(gradients, 0.1, Lanes(1, None))
        if done % 4 == 0:
            kept = (done / (done + 9)) ** 4
            mean = kept * mean + (1 - kept) * site.weights_P
    parts = Parts.of(
        torch.zeros(sum(one.numel() for one in generator.state_dict().values())), shape
    )
    site.publish(parts)
    torch.testing.assert_close(parts.weights_SP[1], mean.float())
    assert not torch.allclose(parts.weights_SP[1], site.weights_P, atol=1e-3)
    assert parts.iterations() == [0, 12, 0]
    assert [bool(parts.one(slot).any()) for slot in range(3)] == [False, True, False]
