"""Flat backgrounds are found and reproduced exactly, and all other images are left alone."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.sketches import backgrounds_of


def scans(rng, color, noise=0.0, side=20):
    """Returns images with random content in the middle of a background."""
    images = np.reshape(color, (-1, 1, 1)) + rng.normal(0, noise, (40, len(color), side, side))
    inner = slice(side // 4, -side // 4)
    images[..., inner, inner] = rng.integers(0, 256, images[..., inner, inner].shape)
    return images.round().clip(0, 255).astype(np.uint8)


def flattened(images, row):
    generator = PartsGenerator(images.shape[1], 8, 0, 1)
    made = generator.flattened(torch.as_tensor(images) / 127.5 - 1, row.expand(len(images), -1))
    return (made * 127.5 + 127.5).numpy()


@pytest.mark.parametrize("seed", range(12))
def test_each_group_gets_its_own_background_back(seed):
    rng = np.random.default_rng(seed)
    colors, side = rng.integers(0, 256, (2, rng.choice([1, 3]))), rng.choice([20, 132])
    images = np.concatenate([scans(rng, color, side=side) for color in colors])
    *rows, unused = backgrounds_of(images, [np.arange(40), np.arange(40, 80), np.arange(0)])
    assert not unused.any()
    for color, row in zip(colors, rows, strict=True):
        rough = scans(rng, color, noise=0.8)
        made = flattened(rough, row)
        assert (made[:, :, :5].round() == color[:, None, None]).all()
        assert np.abs(made - rough).max() < PartsGenerator.MARGIN_MAX + 1e-3


@pytest.mark.parametrize("noise", [1.5, 3, 50])
@pytest.mark.parametrize("color", [(100,), (30, 200, 120)])
def test_a_noisy_background_keeps_its_noise(color, noise):
    images = scans(np.random.default_rng(0), color, noise)
    (row,) = backgrounds_of(images, [np.arange(40)])
    np.testing.assert_allclose(flattened(images, row), images, atol=1e-3)


def test_faint_tissue_narrows_the_margin():
    images = scans(np.random.default_rng(0), (100,))
    images[:, :, :11] = 103
    images[:, :, :4] = 96
    images[:, :, 4:6] = 104
    (row,) = backgrounds_of(images, [np.arange(40)])
    assert (127.5 * row[0] + 127.5, 127.5 * row[-1]) == pytest.approx((100, 3))


@pytest.mark.parametrize("margin", [2 / 127.5, 1e6, -1])
def test_grays_keep_their_order_and_move_little_whatever_a_peer_claims(margin):
    grays = np.linspace(0, 255, 2551, dtype=np.float32).reshape(1, 1, 1, -1)
    made = flattened(grays, torch.tensor([0.1, 0, 0, margin]))
    assert np.diff(made).min() > -1e-3
    assert np.diff(made).max() < 0.31  # three times the step of the input
    assert np.abs(made - grays).max() < PartsGenerator.MARGIN_MAX + 1e-3
