"""Every form of `data` gives the same pixels, or an error."""

from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch.utils.data import DataLoader, Dataset, IterableDataset, Subset, TensorDataset

from p2pgan.api.data import settings_of
from p2pgan.errors import DataError, P2PGanError
from p2pgan.images.given import stack_of
from tests.api.given import pixels

X = pixels(12, (3, 6, 5))
T, Y = torch.tensor(X), np.arange(12) % 3


def held(data):
    return settings_of(data, is_own=False)[1]


@pytest.mark.parametrize(
    "data",
    [
        X,
        X / 255,
        X / 127.5 - 1,
        X.astype(float),
        X.transpose(0, 2, 3, 1),
        X.astype(np.uint16) * 257,
        (T / 255).requires_grad_(),
        T.contiguous(memory_format=torch.channels_last),
        TensorDataset(T),
    ],
)
def test_ranges_and_layouts_give_the_same_images_and_name(data):
    found = held(data)
    assert np.array_equal(found.sites[""][0].images, X)
    assert found.name == held(X).name
    assert not np.shares_memory(found.sites[""][0].images, X)


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (X / 255 * 16, "0 … 255"),
        ((X - X.mean()) / X.std(), "without normalizing"),
        (X * np.nan, "nan"),
        (X.reshape(12, -1), "got 12 x 90"),
        (pixels(12, (3, 8, 3)), "only one axis"),
        (X[0], "several images"),
        (list(T), "torch.stack"),
        ([X, Y], "images, labels"),
        ((X, X[:, 0, 0].reshape(len(X), -1).repeat(2, axis=1)), "one for each image"),
        ((X, Y[1:]), "one for each image"),
        ((X, Y - 1), "from 0"),
        ([X / 255, X * 1.0], r"as in data\[0\]"),
        ([X / 255, X / 127.5 - 1], r"as in data\[0\]"),
        ([(X, Y), X], "got no labels"),
        ([], "for each node"),
        (DataLoader(TensorDataset(T)), "loader.dataset"),
        (7, "`int`"),
    ],
)
def test_what_could_be_misread_is_refused(data, said):
    with pytest.raises(DataError, match=said):
        held(data)


@pytest.mark.parametrize(("data", "said"), [(X // 16, "dark"), (X / 255 - 0.3, "-1 as black")])
def test_what_is_unusual_is_warned_of_at_the_callers_line(data, said):
    with pytest.warns(UserWarning, match=said) as caught:
        held(data)
    assert caught[0].filename == __file__


def test_a_dark_site_stays_darker():
    wide = X.astype(np.uint16) * 4
    assert held([wide * 4, wide]).sites["1"][0].images.max() == 64


def test_names_and_paths(tmp_path):
    np.savez(tmp_path / "a.npz", images=X)
    assert held(tmp_path / "a.npz").name == held(X).name
    assert held([X, tmp_path]).sites["1"] == tmp_path
    assert settings_of("mnist", is_own=True) == ({"dataset": "mnist"}, None)
    assert settings_of(tmp_path, is_own=False) == ({"dataset": f"folder:{tmp_path}"}, None)
    assert settings_of(tmp_path, is_own=True) == ({"data": str(tmp_path)}, None)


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


@pytest.mark.filterwarnings("ignore:the random transforms")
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
