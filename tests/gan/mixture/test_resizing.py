"""A site's released statistics fit any number of sites, and keep what each class looks like."""

import numpy as np
import pytest
import torch

from p2pgan.gan.mixture._resizing import resized
from p2pgan.gan.mixture.generator import MixtureGenerator


def release_of(shape, labels, rng):
    """Returns rows whose classes each vary along few axes, so that no merge needs to drop one."""
    rows = np.zeros((shape.rows, 1 + sum(shape.parts)))
    classes, _, factors, knots = shape.parts
    low = (shape.channels, shape.coarse, shape.coarse)
    axes = rng.normal(size=(classes, 9, factors // shape.NOISE))
    for row, label in zip(rows, labels, strict=False):
        mean = np.full((shape.channels, shape.fine, shape.fine), float(label))
        mean[:, : shape.coarse, : shape.coarse] += (rng.normal(size=9) @ axes[label]).reshape(low)
        spread = rng.normal(size=(shape.NOISE, 9)) @ axes[label]
        size = np.eye(classes)[label] * rng.uniform(0.001, 1)
        row[:] = np.r_[1, size, mean.ravel(), spread.ravel(), np.arange(knots) + label]
    return torch.from_numpy(rows).float().flatten()


def moments(release, shape, label):
    """Returns a class's size, mean, second moment and tone curve, by a plain loop in float64."""
    total, first, second, curves = 0, 0, 0, set()
    for row in release.view(-1, 1 + sum(shape.parts)).double():
        sizes, mean, factors, knots = (one.numpy() for one in row[1:].split(shape.parts))
        if size := sizes[label]:
            assert (row[0], np.count_nonzero(sizes)) == (1, 1)
            low = mean.reshape(-1, shape.fine, shape.fine)[:, : shape.coarse, : shape.coarse]
            factors = factors.reshape(shape.NOISE, -1)
            total, first = total + size, first + size * mean
            second += size * (factors.T @ factors + np.outer(low, low))
            curves.add(tuple(knots))
    return total, first / total, second / total, np.array([*curves])


@pytest.mark.parametrize("seed", range(12))
def test_each_class_keeps_its_size_its_mean_and_its_covariance(seed):
    rng = np.random.default_rng(seed)
    image = rng.choice([1, 3]), rng.choice([4, 8, 16])
    classes = rng.choice([0, 3, 20])
    before, after = (MixtureGenerator(*image, classes, n) for n in rng.choice([2, 3, 5, 32], 2))
    labels = np.arange(rng.choice([2, before.rows])) % max(1, classes)
    release = release_of(before, labels, rng)
    fitted = resized(release, after)
    assert fitted.shape == after.table[0, 0].shape
    assert fitted.view(after.rows, -1).any(1).sum() == min(len(labels), after.rows)
    for label in set(labels):
        pairs = zip(moments(fitted, after, label), moments(release, before, label), strict=True)
        for now, was in pairs:
            np.testing.assert_allclose(now, was, rtol=1e-3, atol=0.05)


def test_the_components_that_are_most_alike_are_merged():
    before, after = MixtureGenerator(1, 8, 0, 9), MixtureGenerator(1, 8, 0, 10)
    rows = release_of(before, [0] * 17, np.random.default_rng(0)).view(17, -1)
    rows[11, 2:66] = rows[4, 2:66] + 0.01
    fitted = resized(rows.flatten(), after).view(16, -1)
    assert torch.equal(fitted[:15], rows[[n for n in range(17) if n not in (4, 11)]])
