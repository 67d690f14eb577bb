"""Objects saved as plain data, and restored in place."""

from types import SimpleNamespace
from typing import ClassVar

import numpy as np
import pytest
import torch

from p2pgan.data.samplers import BatchSampler
from p2pgan.errors import CheckpointError
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.stored.state import FORMAT


class Walker:
    STATE: ClassVar = {"steps": "steps", "rng": "rng", "rows": "rows"}

    def __init__(self, seed):
        self.seed = self.steps = seed
        self.rng, self.rows = np.random.default_rng(seed), {"G": torch.full((2,), seed)}


def test_only_named_attributes_are_restored_and_views_follow():
    saved, other = Walker(1), Walker(2)
    view = other.rows["G"][:1]
    restored(other, unpacked(packed(saved), torch.device("cpu")))
    assert (other.seed, other.steps, view.item()) == (2, 1, 1)
    assert other.rng.random() == saved.rng.random()


def test_state_that_is_keyed_by_attributes_is_read_and_what_it_lacks_starts_afresh():
    round_ = SimpleNamespace(STATE={"tracked": "tracked"}, tracked={"G": 0})
    names = {"round": "_round", "attackers": "_a", "left": "_b", "guards": "_c"}
    run = SimpleNamespace(STATE=names, _round=round_, _a=0, _b=0, _c="fresh")
    restored(run, {"_tracked": [1], "_liars": 2, "_left_NT": 3})
    assert (round_.tracked, run._a, run._b, run._c) == ({"G": 1}, 2, 3, "fresh")


def test_an_attribute_can_be_renamed_without_changing_what_is_stored():
    saved = packed(SimpleNamespace(STATE={"left": "_left_NT"}, _left_NT=7))
    renamed = SimpleNamespace(STATE={"left": "residual"}, residual=0)
    assert restored(renamed, unpacked(saved, torch.device("cpu"))).residual == 7


@pytest.mark.parametrize(
    ("saved", "error"),
    [({"format": FORMAT + 1}, CheckpointError), ({"format": FORMAT, "steps": 1}, KeyError)],
)
def test_newer_or_incomplete_state_is_refused(saved, error):
    with pytest.raises(error):
        restored(Walker(1), saved)


def test_containers_lose_the_items_that_the_saved_state_lacks():
    state = {"shorter": [1, 2, 3], "longer": [], "empty": torch.zeros(0), "stale": 1}
    saved = {"shorter": [np.int64(4)], "longer": [5, 6], "empty": torch.ones(2)}
    restored(state, unpacked(packed(saved), torch.device("cpu")))
    assert state.pop("empty").tolist() == [1, 1]
    assert state == {"shorter": [4], "longer": [5, 6]}


def test_a_restored_array_keeps_its_type_and_can_be_written():
    array = unpacked(packed(np.eye(2, 3, dtype=np.int16)), torch.device("cpu"))
    array += 1
    assert (array.dtype, array.tolist()) == (np.int16, [[2, 1, 1], [1, 2, 1]])


def test_a_restored_sampler_goes_on_with_the_same_batches():
    one, other = (BatchSampler(np.arange(9), 2, np.random.default_rng(seed)) for seed in (0, 1))
    one.take(3)
    restored(other, unpacked(packed(one), torch.device("cpu")))
    np.testing.assert_array_equal(other.take(4), one.take(4))
