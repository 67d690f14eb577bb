"""What a discriminator knows of each class, against a count of all pairs."""

import math

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.gan.models import model
from p2pgan.gan.scoring.merit import logits, recognition

LOGITS = st.lists(st.integers(-3, 3).map(float), min_size=1, max_size=20)


@pytest.mark.slow
@given(real=LOGITS, fake=LOGITS, seed=st.integers(0, 99))
def test_it_is_the_share_of_pairs_that_are_in_order(real, fake, seed):
    labels = np.random.default_rng(seed).integers(0, 3, len(real))
    found = recognition(torch.tensor(real), torch.from_numpy(labels), torch.tensor(fake), 3)
    for of_class in range(3):
        pairs = [
            1.0 if x > y else 0.5 if x == y else 0.0
            for x, label in zip(real, labels, strict=True)
            if label == of_class
            for y in fake
        ]
        expected = sum(pairs) / len(pairs) if pairs else math.nan
        assert found[of_class] == pytest.approx(expected, nan_ok=True)


def test_a_discriminator_that_has_diverged_knows_nothing():
    numbers, labels = torch.tensor([1.0, 2.0]), torch.tensor([0, 1])
    assert all(map(math.isnan, recognition(numbers, labels, torch.tensor([math.nan]), 2)))


def test_logits_are_one_for_each_image_and_do_not_depend_on_the_others():
    pair = model("mlp-digits")
    vector_P = pair.discriminator.initial_vector(np.random.default_rng(0), "he")
    images = torch.rand(5, *pair.image_shape) * 2 - 1
    together = logits(pair, vector_P, images)
    assert together.shape == (5,)
    alone = torch.cat([logits(pair, vector_P, image[None]) for image in images])
    torch.testing.assert_close(together, alone, rtol=1e-5, atol=1e-6)
