"""What a site draws from its Gaussians."""

import numpy as np
import pytest
import torch

from tests.images.joint.prior.populations import SIZE, Population, clusters_of


@pytest.mark.parametrize("seed", range(3))
def test_nearby_descriptions_follow_the_nearest_gaussian_of_their_class(seed):
    values, _, clusters = clusters_of(Population.of(seed, 4))
    clusters.labels_G.remainder_(2)
    rng, own, label = np.random.default_rng(seed), values[seed], 1 - seed % 2
    means, draws = clusters.nearby(rng, own.expand(8000, -1), torch.full((8000,), label))
    nearest = min((label, label + 2), key=lambda one: (clusters.means_GD[one] - own).norm())
    assert (means == clusters.means_GD[nearest]).all()
    along = (draws - means) @ clusters.axes_GDD[nearest] / clusters.variances_GD[nearest].sqrt()
    torch.testing.assert_close(along.T @ along / 8000, torch.eye(SIZE), atol=0.07, rtol=0)


def test_draws_follow_the_clusters_as_often_as_training_does():
    *_, clusters = clusters_of(Population.of(0))
    clusters.chances_G[:] = 0.2, 0.8
    draws, labels = clusters.drawn(np.random.default_rng(0), 5000)
    assert labels.float().mean() == pytest.approx(0.8, abs=0.02)
    torch.testing.assert_close(draws[labels == 1].mean(0), clusters.means_GD[1], atol=0.06, rtol=0)


def test_the_velocity_is_the_mean_over_all_paths_to_the_gaussian():
    *_, clusters = clusters_of(Population.of(0))
    labels, *flow = clusters.flow(np.random.default_rng(0), 20)
    for label, point, time, velocity in zip(labels, *(one.double() for one in flow), strict=True):
        mean, axes = clusters.means_GD[label].double(), clusters.axes_GDD[label].double()
        covariance, eye = axes * clusters.variances_GD[label] @ axes.T, torch.eye(SIZE)
        solved = torch.linalg.solve(
            time**2 * covariance + (1 - time) ** 2 * eye, point - time * mean
        )
        end, start = mean + time * covariance @ solved, (1 - time) * solved
        torch.testing.assert_close(velocity, end - start, atol=2e-3, rtol=0)


def test_only_images_of_another_class_or_kind_are_foreign():
    values, labels, clusters = clusters_of(Population.of(0))
    assert not clusters.are_foreign(values.lerp(clusters.means_GD[labels], 0.01), labels).any()
    assert clusters.are_foreign(values, labels + 2).all()
    assert clusters.are_foreign(values + 10, labels).all()
