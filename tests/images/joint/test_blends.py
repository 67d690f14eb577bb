"""The targets of an MD-GAN worker follow a description, and never give away one patient."""

import numpy as np
import pytest
import torch

from p2pgan.images.joint.examples import Described
from p2pgan.images.joint.md_gan_step import LEVERAGE_MAX, Blender, Blends
from tests.images.stand_ins import DESCRIBED, examples_of


@pytest.mark.parametrize("seed", range(20))
def test_no_combination_of_blends_singles_out_a_patient(seed):
    rng = np.random.default_rng(seed)
    count = int(rng.integers(2, 36))
    patients = rng.permutation(np.r_[np.arange(count), rng.integers(count, size=seed % 3 * 9)])
    descriptions = rng.standard_t(2, (len(patients), 80))  # with outliers
    fitted = Blender.of(torch.from_numpy(descriptions).float(), patients)
    of_patients = fitted.weights_AM.double().numpy() @ np.eye(count)[patients]
    # No vector of a subspace is nearer to a patient than that patient's projection onto it.
    projection = np.linalg.pinv(of_patients) @ of_patients
    assert projection.diagonal().max() <= LEVERAGE_MAX + 1e-4
    np.testing.assert_allclose(of_patients[0], 1 / count, rtol=1e-5)


def test_a_blend_has_the_description_that_was_asked_for():
    rng = np.random.default_rng(0)
    plane = rng.standard_normal((2, 80))
    descriptions = torch.from_numpy(3 + rng.uniform(-1, 1, (30, 2)) @ plane).float()
    fitted = Blender.of(descriptions, np.arange(30))
    asked = torch.from_numpy(3 + np.array([0.4, -0.7]) @ plane).float()
    weights = fitted.shares(asked) @ fitted.weights_AM
    torch.testing.assert_close(weights @ descriptions, asked, atol=1e-3, rtol=0)
    assert weights.sum().item() == pytest.approx(1, abs=1e-5)


def test_copies_of_one_image_have_only_their_mean():
    fitted = Blender.of(torch.ones(12, 80), np.arange(12))
    weights = fitted.shares(torch.zeros(80)) @ fitted.weights_AM
    torch.testing.assert_close(weights, torch.full((12,), 1 / 12))


def test_a_blend_follows_a_description_for_three_standard_deviations_at_most():
    fitted = Blender.of(torch.tensor([[-2.0], [2.0]]).repeat(5, 1), np.arange(10))
    shares = torch.stack([fitted.shares(torch.tensor([one])) for one in (4.0, 100.0, -100.0)])
    torch.testing.assert_close(shares.abs(), torch.tensor([[1.0, 2], [1, 3], [1, 3]]))


def test_a_target_comes_from_the_own_class_or_else_from_the_nearest_one():
    examples = examples_of([6, 6])
    examples.images[3:9], examples.images[9:] = 51, 204
    asked = Described(None, torch.full((4, DESCRIBED), 0.6), torch.tensor([0, 1, 2, 2]))
    asked.descriptions_BD[3] = -0.5
    targets = Blends(examples).images(asked)
    assert targets.mean((1, 2, 3)).tolist() == pytest.approx([-0.6, 0.6, 0.6, -0.6], abs=1e-5)


def test_two_patients_are_only_ever_a_target_as_their_mean_however_many_images_one_has():
    examples = examples_of([4], [0, 0, 0, 1], least=2)
    members, patients = examples.members(0)
    shares, blends = torch.tensor(np.where(patients, 1 / 2, 1 / 6)).float(), Blends(examples)
    wanted = torch.tensordot(shares, members.images, 1)
    torch.testing.assert_close(blends.images(members), wanted.expand(4, -1, -1, -1))
    own = examples.look(members, examples.seen(members, iter(torch.zeros(3, 1, 1)))).spectrum
    wanted = torch.tensordot(shares, own, 1)
    torch.testing.assert_close(blends.look(members, 0).spectrum, wanted.expand_as(own))


def test_requests_are_draws_from_the_gaussians_of_the_clusters():
    examples = examples_of([25, 0, 9])
    clusters = examples.clusters
    descriptions, labels = Blends(examples).requests(np.random.default_rng(0), 600)
    assert (labels.bincount() / 600).tolist() == pytest.approx([5 / 8, 0, 3 / 8], abs=0.05)
    for cluster, label in enumerate([0, 2]):
        offsets = descriptions[labels == label] - clusters.means_GD[cluster]
        scores = offsets @ clusters.axes_GDD[cluster] / clusters.variances_GD[cluster].sqrt()
        assert scores.square().mean(0).tolist() == pytest.approx([1] * DESCRIBED, abs=0.35)
