"""Gain and membership have their stated values for samples whose worth is known."""

import numpy as np
import pytest

from tools.studies import worth


def drawn(rng, count, signal=1.0):
    labels = rng.integers(0, 8, count)
    return worth.Labeled(rng.standard_normal((count, 40)) + 2 * signal * np.eye(40)[labels], labels)


@pytest.mark.slow
def test_real_images_are_as_useful_as_pooling_and_noise_is_useless():
    rng = np.random.default_rng(0)
    sites, test = [drawn(rng, 40) for _ in range(4)], drawn(rng, 1000)
    pool = worth.Labeled(*map(np.concatenate, zip(*sites, strict=True)))
    assert worth.gain(sites, pool, test) == pytest.approx(1)
    assert worth.gain(sites, drawn(rng, 160, signal=0), test) < 0.1
    assert np.isnan(worth.gain(sites[:1], pool, test))


@pytest.mark.slow
def test_copies_reveal_their_images_and_new_images_do_not():
    trained, unseen, spare, new = np.random.default_rng(0).integers(0, 256, (4, 300, 1, 8, 8), "u1")
    assert worth.membership(trained, trained, unseen, spare) == 1
    assert worth.membership(new, trained, unseen, spare) == pytest.approx(0.5, abs=0.07)
