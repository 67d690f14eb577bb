"""The classifier that images are judged by."""

import numpy as np
import pytest
import torch

from p2pgan.gan.scoring.utility import Accuracy, guesses, trained_classifier

CPU = torch.device("cpu")


def test_rare_classes_count_as_much_and_absent_ones_not_at_all():
    found = Accuracy.of(np.array([0, 0, 0, 1]), np.array([0, 0, 0, 2]), 3)
    assert (found.accuracy, found.balanced) == (0.75, 0.5)
    np.testing.assert_array_equal(found.by_class, [1, np.nan, 0])


@pytest.mark.slow
@pytest.mark.parametrize("shape", [(1, 2, 2), (3, 5, 11)])
def test_any_shape_is_learned_whatever_state_pytorch_is_in(shape):
    rng, labels = np.random.default_rng(0), np.arange(40) % 2
    images = rng.integers(100, size=(40, *shape), dtype=np.uint8)
    images[labels == 1] += 150
    state = torch.get_rng_state()
    with torch.inference_mode():
        network = trained_classifier(images[:20], labels[:20], 2, rng, CPU)
    np.testing.assert_array_equal(guesses(network, images[20:], CPU), labels[20:])
    assert torch.equal(state, torch.get_rng_state())
