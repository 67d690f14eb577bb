"""The segmenter that scores samples with masks does not miss a label for being rare."""

import numpy as np
import pytest
import torch

from p2pgan.gan.scoring import segmenter


@pytest.mark.slow
def test_a_label_of_few_images_is_learned(monkeypatch):
    monkeypatch.setattr(segmenter, "STEPS", 150)
    rng, cpu = np.random.default_rng(1), torch.device("cpu")
    masks = np.zeros((2000, 16, 16), "u1")
    for mask, (top, left) in zip(masks, rng.integers(8, size=(2000, 2)), strict=True):
        mask[top : top + 8, left : left + 8] = 1
    masks[:8] *= 2
    images = 200 * np.eye(3, dtype="u1")[masks].transpose(0, 3, 1, 2)
    network = segmenter.trained_segmenter([(images[4:], masks[4:])], 3, rng, cpu)
    tested = [*range(4), *range(8, 12)]
    found = segmenter.segmented(network, images[tested], cpu)
    assert min(segmenter.dice_by_label(found, masks[tested], 2)) > 0.8
