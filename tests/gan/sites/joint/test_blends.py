"""The targets of an MD-GAN worker follow a description, and never give away one patient."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._joint.blends import LEVERAGE_MAX, Blender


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
