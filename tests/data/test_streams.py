"""Nodes get disjoint shares of a user's data set, apart from its held-out examples."""

import random

import pytest
from torch.utils.data import DataLoader, IterableDataset

from p2pgan.data.memory import Stream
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


def test_a_large_data_set_holds_out_250_examples_at_most():
    (held,) = Stream(range(2501)).loader(2501, is_held_out=True)
    assert held.tolist() == [*range(0, 2501, 11)]


@pytest.mark.parametrize(("batch", "sizes"), [(4, [4, 4]), (20, [9])])
def test_an_epoch_drops_its_last_short_batch_unless_that_is_the_only_one(batch, sizes):
    assert [len(one) for one in Stream(range(10)).loader(batch)] == sizes


class Draws(IterableDataset):
    def __init__(self):
        self.numbers, self.rng = iter(range(100)), random.Random(0)

    def __iter__(self):
        return (number + self.rng.random() for number in self.numbers)


@pytest.mark.parametrize("wrap", [lambda source: source, lambda source: DataLoader(source, 2)])
def test_a_look_at_the_first_batches_does_not_use_up_an_iterable_data_set(wrap):
    stream = Stream(wrap(Draws()))
    first, again = ([one.tolist() for one in stream.some(2, 3, is_held_out=False)] for _ in "12")
    assert len(first) == 2
    assert first == again
