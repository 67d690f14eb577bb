"""The generator's distances equal plain loops, and have gradients for degenerate images."""

import pytest
import torch

from p2pgan.gan.sites._shared.distances import (
    relative_errors,
    roughness_of,
)


def roughness_distance(real, fake):
    return (roughness_of(fake) - roughness_of(real)).abs().mean()


def images(side):
    return torch.linspace(-1, 1, 10 * side**2).view(2, 5, 1, side, side).sin().mul(70).cos()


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
    loss = roughness_distance(real, fake)
    (loss + relative_errors(real, fake).sum()).backward()
    assert fake.grad.isfinite().all()
