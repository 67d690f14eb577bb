"""The generator of the site models mixes its groups by their sizes."""

import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.gan.modules.state import seeded
from p2pgan.gan.sites.networks import SiteGenerator


class Telling(SiteGenerator):
    """Returns the group of each latent in place of its image."""

    def code(self, groups):
        return groups

    def decode(self, noise, code):
        return code


@pytest.fixture
def telling():
    generator = Telling(1, 16, 2)
    generator.sizes[0, 7, 0], generator.sizes[0, 200, 3], generator.sizes[1, 7, 1] = 0.1, 0.3, 0.6
    return generator


def shares(generator, latents):
    counts = torch.bincount(generator(latents), minlength=generator.sizes.numel())
    return counts.view_as(generator.sizes) / len(latents)


@pytest.mark.slow
@pytest.mark.parametrize("scale", [1.0, 0.3])
def test_groups_are_drawn_as_often_as_they_have_images(telling, scale):
    with seeded(0):
        latents = torch.cat([scale * torch.randn(4000, 68), torch.zeros(4000, 2)], 1)
    found = shares(telling, latents)
    torch.testing.assert_close(found, telling.sizes, atol=0.025, rtol=0)
    assert not found[telling.sizes == 0].any()


@pytest.mark.slow
def test_a_class_comes_only_from_the_sites_that_have_it(telling):
    with seeded(0):
        latents = torch.cat([torch.randn(4000, 68), torch.eye(2)[[0] * 4000]], 1)
    found = shares(telling, latents)
    assert [found[0, 7, 0], found[0, 200, 3]] == pytest.approx([0.25, 0.75], abs=0.025)
    assert not found[1].any()


@pytest.mark.slow
def test_codes_of_different_groups_are_far_apart():
    codes = SiteGenerator(1, 16, 0).code(torch.arange(256 * 16))
    likeness = torch.corrcoef(codes).fill_diagonal_(0)
    assert likeness.abs().max() < 0.8


@pytest.mark.parametrize("side", [16, 28, 64, 100, 256])
def test_every_side_has_a_model(side):
    pair = model(f"projected-{side}")
    with seeded(0):
        assert pair.generator.made(0)(torch.randn(2, pair.latent)).shape == (2, 3, side, side)


@pytest.mark.parametrize("name", ["projected-7", "projected-257", "pixel-064", "projected-"])
def test_other_sides_are_refused(name):
    with pytest.raises(ConfigError):
        model(name)
