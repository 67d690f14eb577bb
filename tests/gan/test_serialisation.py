"""Objects saved as plain data, and restored in place."""

import numpy as np
import torch

from p2pgan.gan.serialisation import packed, restored, unpacked


class Walker:
    STATE = ("steps", "rng", "rows")

    def __init__(self, seed):
        self.seed = self.steps = seed
        self.rng, self.rows = np.random.default_rng(seed), {"G": torch.full((2,), seed)}


def test_only_named_attributes_are_restored_and_views_follow():
    saved, other = Walker(1), Walker(2)
    view = other.rows["G"][:1]
    restored(other, unpacked(packed(saved), torch.device("cpu")))
    assert (other.seed, other.steps, view.item()) == (2, 1, 1)
    assert other.rng.random() == saved.rng.random()
