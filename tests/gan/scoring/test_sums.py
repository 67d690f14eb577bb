"""Sums of several nodes against statistics of all images in one place."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.gan.privacy import noise_for
from p2pgan.gan.scoring.scores import Reference, frechet_distance
from p2pgan.gan.scoring.sums import (
    STEP,
    PrivacyBudget,
    Sums,
    bytes_of,
    everybody,
    features_of,
    images_min,
    most_nodes,
    noisy,
    reach,
    sums_of,
)

FEATURES = 7


def features_of_nodes(seed, sizes, scale=1.0):
    """Of images that differ from node to node, none below 0, as after ReLU."""
    rng = np.random.default_rng(seed)
    return [
        torch.from_numpy(
            scale * np.maximum(rng.normal(rng.uniform(0, 3, FEATURES), 1, (size, FEATURES)), 0)
        )
        for size in sizes
    ]


def total(parts):
    """As nodes add up what travels: modulo 2⁶⁴."""
    words = [np.frombuffer(Sums.of(part).encode(), "<u8") for part in parts]
    return Sums.decode(np.sum(words, axis=0, dtype=np.uint64).tobytes())


@pytest.mark.parametrize("scale", [1e-2, 1.0, 100.0])
@pytest.mark.parametrize("seed", range(3))
def test_sums_of_nodes_give_the_statistics_of_all_images(seed, scale):
    parts = features_of_nodes(seed, (20, 300, 45), scale)

    found, whole = total(parts).reference, Reference.of(torch.cat(parts))

    assert found.samples == 365
    torch.testing.assert_close(found.mean_F, whole.mean_F, rtol=1e-5, atol=STEP)
    torch.testing.assert_close(found.covariance_FF, whole.covariance_FF, rtol=1e-4, atol=STEP)
    other = Reference.of(features_of_nodes(seed + 99, (100,), scale)[0])
    fids = [
        frechet_distance(real.mean_F, real.covariance_FF, other.mean_F, other.covariance_FF)
        for real in (found, whole)
    ]
    assert fids[0] == pytest.approx(fids[1], rel=1e-3)


def test_sums_add_up_one_by_one():
    parts = features_of_nodes(0, (4, 5))

    both = Sums.of(parts[0]) + Sums.of(parts[1])

    naive = sum(torch.outer(image, image) for image in torch.cat(parts))
    assert both.count == 9
    torch.testing.assert_close(both.sum_F, torch.cat(parts).sum(0))
    torch.testing.assert_close(both.products_FF, naive)


@pytest.mark.parametrize("features", [1, 2, 32, 64, 512, 2048])
def test_a_size_tells_the_number_of_features(features):
    assert features_of(bytes_of(features)) == features


def test_one_megabyte_holds_512_features():
    assert bytes_of(512) == 1_054_744


def test_fewer_images_than_needed_are_told_by_their_products():
    """Why a node needs more images than there are features."""
    rng = np.random.default_rng(1)
    inside, outside = rng.normal(size=(2, FEATURES))

    def is_told(count):
        """Whether the span of the products has the one image and not the other."""
        images = np.vstack([inside, rng.normal(size=(count - 1, FEATURES))])
        products = Sums.of(torch.from_numpy(images)).products_FF.numpy()
        values, vectors = np.linalg.eigh(products)
        nothing = vectors[:, values < 1e-9 * values.max()]
        rests = [np.linalg.norm(image @ nothing) for image in (inside, outside)]
        return bool(rests[0] < 1e-6 < rests[1])

    assert is_told(FEATURES - 1)
    assert not is_told(images_min(FEATURES))


@pytest.mark.parametrize("value", [1e8, float("nan"), float("inf")])
def test_features_that_do_not_fit_are_refused(value):
    features = torch.ones(5, FEATURES, dtype=torch.float64)
    features[2, 3] = value

    with pytest.raises(ConfigError, match=r"score\.scorer"):
        Sums.of(features).encode()


def test_sums_of_one_image_are_no_reference():
    with pytest.raises(ConfigError, match="at least 2"):
        _ = Sums.of(torch.ones(1, FEATURES)).reference


ONES = SimpleNamespace(standard_normal=np.ones)
"""A source of noise whose every draw is one standard deviation."""


def test_only_features_beyond_the_reach_are_clipped():
    found = noisy(torch.tensor([[0.3, 0.4], [30, 40]]), 2.0, 0.0, ONES)
    clipped = torch.tensor([[0.3, 0.4], [1.2, 1.6]]).double()
    torch.testing.assert_close(found.sum_F, clipped.sum(0))
    torch.testing.assert_close(found.products_FF, clipped.T @ clipped)


def test_the_largest_contribution_of_an_image_is_one_sigma_th_of_the_noise():
    noise = noisy(torch.zeros(0, 2), 3.0, 5.0, ONES)
    image = noisy(torch.tensor([[30.0, 40.0]]), 3.0, 0.0, ONES)
    products = (image.products_FF / noise.products_FF).triu()
    ratios = [image.count / noise.count, *image.sum_F / noise.sum_F, *products.flatten()]
    assert np.linalg.norm(ratios) == pytest.approx(1 / 5)


def test_the_noise_of_pooled_sums_is_declared_with_its_variances_added_up():
    noise = noisy(torch.zeros(0, 2), 30.0, 0.5, ONES)
    own = (Sums.of(torch.ones(50, 2)) + noise).encode()
    nodes, real = everybody([(3, own), (4, own)])
    count = 2 * (50 + noise.count)
    assert (nodes, real.samples) == (7, round(count))
    wanted = [2**0.5 * float(one) / count for one in (noise.sum_F[0], noise.products_FF[0, 0])]
    assert real.noise == pytest.approx(wanted, rel=1e-4)
    assert everybody([]) is None


class Pixels:
    """A scorer whose features are the four pixels of an image."""

    image_shape = (1, 2, 2)

    def __call__(self, images):
        return torch.ones(len(images), 1), images.flatten(1)


def test_a_privacy_budget_gives_the_sums_the_noise_of_one_release_of_all_images():
    images = torch.linspace(-1, 1, 24).view(6, 1, 2, 2)
    assert reach(Pixels()) == 1.5 * 2  # the norm of black and white pixels is 2
    exact = sums_of(Pixels(), iter(images.split(4)))
    assert exact == Sums.of(images.flatten(1)).encode()
    guarded = sums_of(Pixels(), iter(images.split(4)), PrivacyBudget(2.0, 1e-5), ONES)
    assert guarded == noisy(images.flatten(1), 3.0, noise_for(2.0, 1e-5, 1.0, 1), ONES).encode()


@pytest.mark.parametrize(("size", "nodes"), [(1000, 200), (2**20, 64), (2**27, 0)])
def test_the_nodes_in_a_sum_are_limited_by_their_number_and_by_their_bytes(size, nodes):
    assert most_nodes(size) == nodes
