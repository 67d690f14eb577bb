"""Transformations against NumPy, and how their probability follows the discriminator."""

import numpy as np
import pytest
import torch

from p2pgan.gan.training_step import BRIGHTNESS, PROBABILITY_MAX, RAMP_IMAGES, Augmenter

IMAGES = torch.from_numpy(np.random.default_rng(0).normal(size=(2, 40, 3, 8, 16)))
UNIFORMS = torch.from_numpy(np.random.default_rng(1).random((6, 2, 40)))


def distortion():
    augmenter = Augmenter(2, torch.device("cpu"))
    augmenter.probability_N[1] = 0.5
    return augmenter.draw(IMAGES, iter(UNIFORMS))


def test_each_image_is_flipped_moved_and_shifted_by_its_own_draws():
    made = distortion()(IMAGES)
    assert torch.equal(made[0], IMAGES[0])
    for number, (flip, move, shift, down, right, light) in enumerate(UNIFORMS[:, 1].T.tolist()):
        image = IMAGES[1, number].numpy()[..., :: -1 if flip < 0.25 else 1]
        top, left = (int(3 * down), int(5 * right)) if move < 0.5 else (1, 2)
        image = np.pad(image, ((0, 0), (1, 1), (2, 2)), "reflect")[:, top:, left:][:, :8, :16]
        wanted = image + (shift < 0.5) * BRIGHTNESS * (2 * light - 1)
        np.testing.assert_allclose(made[1, number], wanted)


def test_the_gradient_is_that_of_autograd():
    leaf, above = IMAGES.clone().requires_grad_(), IMAGES.flip(1)
    (wanted,) = torch.autograd.grad(distortion()(leaf), leaf, above)
    torch.testing.assert_close(distortion().pull(above), wanted)


def test_the_probability_rises_where_a_discriminator_is_sure_and_stays_below_leaking():
    augmenter = Augmenter(3, torch.device("cpu"))
    augmenter.places = [0, 2]
    logits = torch.ones(2, RAMP_IMAGES // 10)
    logits[0, ::2] = -1
    for _ in range(12):
        augmenter.adapt(logits)
    assert augmenter.probability_N.tolist() == pytest.approx([0, 0, PROBABILITY_MAX])
    augmenter.adapt(-logits)
    assert augmenter.probability_N.tolist() == pytest.approx([0, 0, PROBABILITY_MAX - 0.1])


@pytest.mark.parametrize(("sure", "sign"), [(79, -1), (81, 1)])
def test_a_discriminator_overfits_once_it_takes_four_in_five_real_images_for_real(sure, sign):
    augmenter = Augmenter(1, torch.device("cpu"))
    augmenter.probability_N += 0.5
    augmenter.adapt(torch.tensor([[0.1] * sure + [-9.0] * (100 - sure)]))
    assert float(augmenter.probability_N) == pytest.approx(0.5 + sign * 100 / RAMP_IMAGES)
