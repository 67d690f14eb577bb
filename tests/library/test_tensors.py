"""Data sets as they are written in practice."""

from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch.utils.data import Dataset, IterableDataset, Subset

from p2pgan.errors import P2PGanError
from p2pgan.library.tensors import stack_of


class Items(Dataset):
    classes = ("zebra", "ant")

    def __init__(self, make):
        self.make = make

    def __len__(self):
        return 4

    def __getitem__(self, place):
        return self.make(place)


def test_a_palette_gives_colours_and_a_subset_has_the_names():
    image = Image.new("RGB", (6, 5), (255, 0, 0)).quantize()
    stack = stack_of(Subset(Items(lambda i: {"image": image, "label": i % 2}), [1, 2]), "data")
    assert stack.images[0, 0, 0].tolist() == [255, 0, 0]
    assert (stack.labels.tolist(), stack.classes) == ([1, 0], ("zebra", "ant"))


def test_a_stream_may_use_one_buffer():
    class Stream(IterableDataset):
        def __iter__(self):
            return map(torch.zeros(5, 5).fill_, range(3))

    assert stack_of(Stream(), "data").images[:, 0, 0].tolist() == [0, 1, 2]


def test_random_transforms_repeat():
    items = Items(lambda _: torch.rand(5, 5))
    assert np.array_equal(stack_of(items, "data").images, stack_of(items, "data").images)


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda i: np.zeros((5, 5 + i)), "item 1"),
        (lambda i: 1 / i, rf"{Path(__file__).name}:\d+"),
        (lambda i: {"scan": i}, "`scan`"),
    ],
)
def test_a_wrong_item_is_named(make, said):
    with pytest.raises(P2PGanError, match=said):
        stack_of(Items(make), "data")
