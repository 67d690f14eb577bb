"""Codes and latents mean the same at every site, so that a part can learn from several."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._parts.networks import SKETCH
from p2pgan.gan.sites._parts.sketches import codes_of, latent_axes, sketches_of
from p2pgan.gan.sites._shared.clusters import Clustering, narrow_clusters
from p2pgan.gan.sites.groups import Groups

RAMP = np.linspace(-1, 1, 16)


def groups_of(seed, pattern, channels=1):
    """Returns the group of 24 images that show `pattern` at a varying brightness."""
    rng = np.random.default_rng(seed)
    images = 128 + 60 * pattern + rng.normal(0, 20, (24, 1, 1, 1))
    images = (images + rng.normal(0, 2, (24, channels, 16, 16))).clip(0, 255).astype(np.uint8)
    shape = (1, 4)
    return Groups.of(
        images,
        np.zeros(24, int),
        np.arange(24),
        shape,
        rng,
        _clustering=Clustering(divide=narrow_clusters),
    )


@pytest.mark.parametrize("channels", [1, 3])
@pytest.mark.parametrize("seed", range(3))
def test_alike_groups_of_two_sites_have_near_sketches(seed, channels):
    own, alike, unlike = (
        sketches_of(groups_of(3 * seed + site, pattern, channels))
        for site, pattern in enumerate([RAMP, RAMP, RAMP[:, None]])
    )
    assert (own[0] - alike[0]).norm() < 0.2 * (own[0] - unlike[0]).norm()
    assert own[0].square().mean() == pytest.approx(1, abs=0.1)
    assert not own[1:].any()


def test_a_code_holds_its_sketch_and_unused_groups_have_none():
    groups = groups_of(0, RAMP)
    codes = codes_of(groups)
    torch.testing.assert_close(codes[:, :SKETCH], 1.5 * sketches_of(groups))
    assert codes[0, SKETCH:].all()
    assert not codes[1:].any()


@pytest.mark.parametrize("seed", range(5))
def test_the_same_latent_value_brightens_the_images_of_every_group(seed):
    groups = groups_of(seed, RAMP if seed % 2 else RAMP[:, None])
    directions_ZA, axes_DA = latent_axes(groups)[0], groups.axes_KJDA[0, 0]
    used = int(axes_DA.any(0).sum())
    torch.testing.assert_close(
        (directions_ZA.T @ directions_ZA)[:used, :used], torch.eye(used), atol=1e-4, rtol=0
    )
    assert directions_ZA[0, 0] * axes_DA[:, 0].sum().sign() > 0.9
