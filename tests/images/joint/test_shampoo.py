"""The optimizers of a site's part, against plain loops in float64."""

import numpy as np
import pytest
import torch

from p2pgan.images.joint.shampoo import RmsProp, Shampoo, is_observed, step_all


def plain_shampoo(gradients, rate):
    weight = np.zeros(gradients[0].shape)
    covariances = [np.zeros((n, n)) for n in weight.shape]
    roots = [np.eye(n) for n in weight.shape]
    for number, gradient in enumerate(gradients, 1):
        if number < 16 or number * (1 + 5**0.5) / 2 % 1 < 1 / 4:
            share = max(1 / number, 0.08) if number < 16 else 0.08
            for axis, n in enumerate(weight.shape):
                others = [np.eye(n) if k == axis else root for k, root in enumerate(roots)]
                seen = np.einsum("abc,ai,bj,ck->ijk", gradient, *others)
                rows = np.moveaxis(seen, axis, 0).reshape(n, -1)
                products = rows @ rows.T * n / (rows**2).sum()
                covariances[axis] += share * (products - covariances[axis])
        if number in (1, 2, 4, 8, 16, 32, 64):
            for axis, covariance in enumerate(covariances):
                values, vectors = np.linalg.eigh(covariance)
                roots[axis] = vectors / np.sqrt(values + max(1e-4, number**-2)) @ vectors.T
        change = np.einsum("abc,ai,bj,ck->ijk", gradient, *roots)
        weight -= rate * min(1, number / 16) * change / np.sqrt((change**2).mean())
    return weight


@pytest.mark.parametrize("seed", range(3))
def test_shampoo_equals_a_plain_loop(seed):
    gradients = np.random.default_rng(seed).normal(size=(70, 5, 4, 3)) * [1, 5, 25]
    weight = torch.zeros(5, 2, 2, 3)
    shampoo = Shampoo(weight)
    for number, gradient in enumerate(gradients, 1):
        step_all([shampoo], [torch.from_numpy(gradient).float().view(weight.shape)], [0.01], number)
    np.testing.assert_allclose(weight.view(5, 4, 3), plain_shampoo(gradients, 0.01), atol=1e-4)


@pytest.mark.always
@pytest.mark.parametrize("seed", range(4))
def test_the_covariances_see_every_place_in_a_round_whatever_its_length_and_start(seed):
    first = int(np.random.default_rng(seed).integers(16, 10**7))
    for length in range(1, 33):
        rounds = np.arange(first, first + 800 * length).reshape(800, length)
        assert np.vectorize(is_observed)(rounds).mean(0) == pytest.approx(1 / 4, abs=0.04)


def test_a_gradient_of_zero_moves_nothing_and_a_diverged_one_shows():
    weight = torch.ones(3, 4)
    shampoo = Shampoo(weight)
    step_all([shampoo], [torch.zeros(3, 4)], [0.01], 1)
    assert (weight == 1).all()
    step_all([shampoo], [torch.full((3, 4), torch.nan)], [0.01], 2)
    assert weight.isnan().all()


def test_biases_follow_adam_without_momentum():
    bias, other = torch.zeros(6), torch.zeros(6, dtype=torch.float64)
    ours, adam = RmsProp(bias), torch.optim.Adam([other], 0.005, (0.0, 0.99))
    for number, gradient in enumerate(np.random.default_rng(0).normal(size=(30, 6)), 1):
        other.grad = torch.from_numpy(gradient)
        adam.step()
        step_all([ours], [other.grad.float()], [0.01], number)
    np.testing.assert_allclose(bias, other, atol=1e-6)


@pytest.mark.parametrize("seed", range(3))
def test_optimizers_that_step_together_do_what_each_does_alone(seed):
    rng = np.random.default_rng(seed)
    shapes = [tuple(rng.integers(1, 6, rng.integers(1, 5))) for _ in range(8)]
    rates = rng.uniform(0.001, 0.1, len(shapes)).tolist()
    tensors = [[torch.zeros(shape) for shape in shapes] for _ in range(2)]
    together, alone = (
        [Shampoo(one) if one.ndim > 1 else RmsProp(one) for one in side] for side in tensors
    )
    for number in range(1, 35):
        gradients = [torch.from_numpy(rng.standard_normal(one, np.float32)) for one in shapes]
        step_all(together, gradients, rates, number)
        for optimizer, gradient, rate in zip(alone, gradients, rates, strict=True):
            step_all([optimizer], [gradient], [rate], number)
    assert all(one.any() and one.equal(other) for one, other in zip(*tensors, strict=True))
