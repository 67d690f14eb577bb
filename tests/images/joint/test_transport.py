"""The second critic's pull is the gradient of the Fréchet distance between two Gaussians."""

import numpy as np
import pytest
import torch
from scipy.linalg import sqrtm

from p2pgan.images.joint import transport
from p2pgan.images.joint.transport import GaussianTransport, TokenMoments

CLASSES, WIDTH = 2, 5


class Source:
    """Draws tokens with a mean for each class and place, and one covariance."""

    def __init__(self, seed, places):
        self.rng = np.random.default_rng(seed)
        self.means = self.rng.normal(size=(CLASSES, places, WIDTH))
        self.mixing = np.eye(WIDTH) + self.rng.normal(0, 0.4, (WIDTH, WIDTH))

    def __call__(self, count):
        classes = np.arange(count) % CLASSES
        noise = self.rng.normal(size=(count, *self.means.shape[1:]))
        return torch.tensor(self.means[classes] + noise @ self.mixing).float(), torch.tensor(
            classes
        )


def aimed(tokens, classes):
    moments, result = TokenMoments(CLASSES), GaussianTransport()
    for piece in zip(tokens.split(7), classes.split(7), strict=True):
        moments.add(*piece)
    result.aim(moments, is_new=True)
    return result


def following(critic, source, images=4320):
    for seen in range(0, images, 24):
        tokens, classes = source(24)
        critic.follow(critic.whitened(tokens), classes, seen)
        if (seen + 24) % 144 == 0:
            transport.refresh([critic])
    return critic


def gaussians(tokens, classes):
    """Returns the mean of each class at each place, and the covariance about each class's mean."""
    tokens, classes = tokens.double().numpy(), classes.numpy()
    means = np.array([tokens[classes == one].mean(0) for one in range(CLASSES)])
    offsets = [
        token - means[one].mean(0)
        for row, one in zip(tokens, classes, strict=True)
        for token in row
    ]
    return means, np.cov(offsets, rowvar=False) + transport._RIDGE * np.eye(WIDTH)


@pytest.mark.parametrize("places", [1, 9])
@pytest.mark.parametrize("seed", range(3))
def test_the_pull_agrees_with_the_closed_form(seed, places):
    real, fake = Source(seed, places)(600), Source(100 + seed, places)
    critic = following(aimed(*real), fake)
    tokens, classes = fake(2000)
    tokens = critic.whitened(tokens)
    goals, wanted = gaussians(critic.whitened(real[0]), real[1])
    means, made = gaussians(tokens, classes)
    root = np.linalg.inv(sqrtm(made))
    carry = root @ sqrtm(sqrtm(made) @ wanted @ sqrtm(made)) @ root
    expected = []
    for own, one in zip(tokens.numpy(), classes, strict=True):
        gaps = means[one] - goals[one]
        goal = goals[one].mean(0) + (own - means[one].mean(0)) @ carry
        of_class = transport._CLASSES * (gaps.mean(0) - (means - goals).mean((0, 1)))
        of_class -= transport._APART * (goals[one].mean(0) - goals.mean((0, 1)))
        expected.append(own - goal + transport._PLACES * (gaps - gaps.mean(0)) + of_class)
    found = critic.gradient(tokens, classes)
    assert np.corrcoef(found.flatten(), np.ravel(expected))[0, 1] > 0.995


@pytest.mark.parametrize("seed", range(3))
def test_tokens_that_follow_the_pull_get_the_real_means_and_covariance(seed, monkeypatch):
    monkeypatch.setattr(transport, "_APART", 0)
    real, (tokens, classes) = Source(seed, 9)(600), Source(100 + seed, 9)(200)
    critic = aimed(*real)
    tokens = critic.whitened(tokens)
    for step in range(400):
        critic.follow(tokens, classes, 200 * step)
        transport.refresh([critic])
        tokens = tokens - 0.25 * (1 - step / 400) * critic.gradient(tokens, classes)
    wanted = gaussians(critic.whitened(real[0]), real[1])
    for found, expected in zip(gaussians(tokens, classes), wanted, strict=True):
        np.testing.assert_allclose(found, expected, atol=0.05)


@pytest.mark.parametrize("value", [0.0, 19.0])
def test_images_that_are_all_alike_give_numbers(value):
    alike = torch.full((32, 9, WIDTH), value), torch.arange(32) % CLASSES
    for source in (lambda _: alike, Source(0, 9)):
        critic, (tokens, classes) = following(aimed(*alike), source, 300), source(8)
        assert critic.gradient(critic.whitened(tokens), classes).isfinite().all()
