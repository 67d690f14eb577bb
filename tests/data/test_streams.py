"""Nodes get disjoint shares of a user's data set, apart from its held-out examples."""

import numpy as np
import pytest
from torch.utils.data import DataLoader

from p2pgan.data.streams import Stream, whole_batches
from p2pgan.errors import DataError


def examples(stream, **options):
    return [int(batch) for batch in stream.loader(1, **options)]


def test_shares_and_held_out_examples_cover_the_data_set_once():
    streams = Stream(range(47)).shared_by(3)
    held = examples(streams[0], is_held_out=True)
    assert held == [0, 10, 20, 30, 40]
    assert sorted(held + [one for stream in streams for one in examples(stream)]) == [*range(47)]


def test_one_loader_cannot_be_shared():
    with pytest.raises(DataError):
        Stream(DataLoader(range(9))).shared_by(2)


@pytest.mark.parametrize(("count", "expected"), [(2, [0, 1, 0]), (7, [0, 1, 2, 3, 4, 5])])
def test_batches_are_always_full(count, expected):
    assert whole_batches(np.arange(count), 3).tolist() == expected
