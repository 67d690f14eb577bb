"""The generator's distances equal plain loops, and have gradients for degenerate images."""

import pytest
import torch

from p2pgan.gan.sites._shared.distances import (
    energy_distance,
    relative_errors,
    roughness_distance,
    twin_distance,
)


def images(side):
    return torch.linspace(-1, 1, 10 * side**2).view(2, 5, 1, side, side).sin().mul(70).cos()


@pytest.mark.parametrize("side", [4, 8, 10])
def test_the_energy_distance_is_that_of_a_plain_loop(side):
    def mean(ones, others):
        pairs = [(a.double() - b).norm() for a in ones for b in others if not torch.equal(a, b)]
        return sum(pairs) / len(pairs)

    real, fake = (torch.nn.functional.adaptive_avg_pool2d(one, 4) for one in images(side))
    expected = (2 * mean(real, fake) - mean(fake, fake)) / (mean(real, real) + 1e-3)
    assert float(energy_distance(*images(side), 4)) == pytest.approx(float(expected), rel=1e-5)


def test_the_twin_distance_is_the_energy_distance_within_each_group():
    real, fake = (one[:4] for one in images(4))

    def mean(ones, others, pairs):
        return sum((ones[i].double() - others[j]).norm() for i, j in pairs) / len(pairs)

    twins = [(0, 2), (1, 3)]
    between = mean(real, fake, [(i, j) for group in twins for i in group for j in group])
    expected = (2 * between - mean(fake, fake, twins)) / (mean(real, real, twins) + 1e-3)
    assert float(twin_distance(real, fake, 4)) == pytest.approx(float(expected), rel=1e-5)


def test_the_twin_distance_is_least_when_a_group_varies_as_much_as_its_real_images():
    random = torch.Generator().manual_seed(0)
    centers = 5 * torch.randn(2000, 1, 4, 4, generator=random).repeat(2, 1, 1, 1)
    real, noise = torch.randn(2, *centers.shape, generator=random)
    losses = [twin_distance(centers + real, centers + s * noise, 4) for s in (0, 0.5, 1, 1.5)]
    assert torch.stack(losses).argmin() == 2


def test_groups_of_a_single_image_keep_the_twin_distance_small():
    real, fake = images(4)
    assert twin_distance(real[:2].repeat(2, 1, 1, 1), fake[:4], 4) < 20


@pytest.mark.parametrize("side", [8, 25, 64])
def test_roughness_sees_a_checkerboard_but_not_brightness(side):
    real, signs = torch.zeros(2, 3, side, side), (-1.0) ** torch.arange(side)
    assert roughness_distance(real, real + 0.5) == 0
    # One of the three details is four times the amplitude, against a floor of 0.02.
    expected = torch.tensor(0.22 / 0.02).log() / 3
    torch.testing.assert_close(roughness_distance(real, real + 0.05 * signs.outer(signs)), expected)


def test_errors_in_pale_images_count_more():
    real = images(8)[0]
    vivid, pale = (relative_errors(one, one + 0.1).mean() for one in (real, real / 10))
    assert pale > 3 * vivid > 0


def test_equal_blank_images_give_finite_gradients():
    real, fake = torch.zeros(3, 1, 16, 16), torch.zeros(3, 1, 16, 16, requires_grad=True)
    loss = energy_distance(real, fake, 4) + roughness_distance(real, fake)
    loss = loss + twin_distance(real[:2], fake[:2], 4)
    (loss + relative_errors(real, fake).sum()).backward()
    assert fake.grad.isfinite().all()
