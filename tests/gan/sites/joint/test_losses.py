"""The losses on whole feature maps, and the orientations in which the features are taken."""

import itertools

import numpy as np
import pytest
import torch
from scipy.spatial.distance import cosine

from p2pgan.gan.sites._joint.examples import ORIENTATIONS, oriented
from p2pgan.gan.sites._joint.losses import feature_distances


def unlikeness(one, other):
    return cosine(*((maps - maps.mean((1, 2), keepdims=True)).ravel() for maps in (one, other)))


@pytest.mark.parametrize("views", [1, 2])
@pytest.mark.parametrize(("batch", "paired"), [(1, 1), (4, 4), (6, 2)])
def test_the_feature_distances_equal_a_plain_loop(views, batch, paired):
    rng = np.random.default_rng(batch)
    real, fake = rng.normal(0.3, 1, (2, 3 * views, batch, 5, 4, 4))
    sums = dict.fromkeys(["features", "content", "variety"], 0.0)
    for wanted, made in zip(real, fake, strict=True):
        for one in range(paired):
            sums["features"] += cosine(wanted[one].ravel(), made[one].ravel())
            sums["content"] += cosine(wanted[one].mean((1, 2)), made[one].mean((1, 2)))
        for one, other in itertools.permutations(range(batch), 2):
            gap = unlikeness(wanted[one], wanted[other]) - unlikeness(made[one], made[other])
            sums["variety"] += abs(gap) / (batch - 1)
    found = feature_distances(torch.tensor(real), torch.tensor(fake), paired)
    for name, total in sums.items():
        assert float(found[name]) == pytest.approx(total / batch / views, abs=1e-5)


def test_blank_images_give_finite_gradients():
    made = torch.zeros(3, 5, 4, 4, requires_grad=True)
    sum(feature_distances([torch.zeros(3, 5, 4, 4)], [made], 3).values()).backward()
    assert made.grad.isfinite().all()


def test_the_orientations_hide_no_mirrored_or_turned_samples():
    """Any mix of an image's eight forms can be told from what the discriminator sees of it."""
    forms = [oriented(torch.arange(4).view(1, 1, 2, 2), number) for number in range(8)]
    assert forms[0].flatten().tolist() == [0, 1, 2, 3]
    counts = [
        [sum(oriented(made, one).equal(seen) for one in ORIENTATIONS) for seen in forms]
        for made in forms
    ]
    assert np.linalg.matrix_rank(counts) == 8
