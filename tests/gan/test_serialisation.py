"""Objects saved as plain data, and restored in place."""

from types import SimpleNamespace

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


def test_former_names_in_a_snapshot_are_read():
    round_ = SimpleNamespace(STATE=("tracked",), tracked={"G": 0})
    names = ("_round", "_attackers", "_lossy")
    run = SimpleNamespace(STATE=names, _round=round_, _attackers=0, _lossy=0)
    restored(run, {"_tracked": [1], "_liars": 2, "_telling": 3})
    assert (round_.tracked, run._attackers, run._lossy) == ({"G": 1}, 2, 3)
