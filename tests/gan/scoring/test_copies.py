"""Generated images that are training images, or next to them."""

import numpy as np
import pytest
import torch
from torch import Tensor

from p2pgan.gan.scoring.copies import Copies
from p2pgan.gan.scoring.quality import nearest_distances

CPU = torch.device("cpu")


def images(count: int, seed: int) -> Tensor:
    values = np.random.default_rng(seed).uniform(-1, 1, (count, 1, 4, 4))
    return torch.from_numpy(values).float()


def copies(generated: Tensor, tests: Tensor, training: Tensor) -> Copies:
    distances = [nearest_distances(each, [training], CPU) for each in (generated, tests)]
    return Copies.of(distances[0], distances[1], len(training))


def test_training_images_among_the_tests_hide_no_copies() -> None:
    training = images(300, 0)
    found = copies(training[:50], torch.cat([images(90, 2), training[:10]]), training)
    assert (found.near, found.tests) == (50, 90)


def test_copies_are_counted_among_others() -> None:
    training = images(300, 0)
    generated = torch.cat([images(70, 1), training[:30] + 0.01])
    found = copies(generated, images(200, 2), training)
    assert (found.images, found.training, found.tests) == (100, 300, 200)
    assert 30 <= found.near <= 33  # of the others one in 100, as of test images
    assert found.are_many


@pytest.mark.parametrize("tests", [2, 20, 500])
def test_images_like_test_images_are_no_copies(tests: int) -> None:
    found = copies(images(500, 1), images(tests, 2), images(300, 0))
    assert not found.are_many


@pytest.mark.parametrize(
    ("near", "tests", "are_many"),
    [(50, 1000, False), (51, 1000, True), (900, 3, False), (901, 3, True)],
)
def test_few_test_images_prove_less(near: int, tests: int, are_many: bool) -> None:
    assert Copies(images=1000, near=near, training=9, tests=tests).are_many is are_many
