"""Every form of `data` gives the same pixels, or an error."""

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader, TensorDataset

from p2pgan.errors import DataError
from p2pgan.library.data import settings_of
from tests.library.given import pixels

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
        (X / 255 * 16, "near white"),
        ((X - X.mean()) / X.std(), "without normalising"),
        (X * np.nan, "nan"),
        (X.reshape(12, -1), "got 12 x 90"),
        (pixels(12, (3, 8, 3)), "but not both"),
        (X[0], "several images"),
        (list(T), "torch.stack"),
        ([X, Y], "in a tuple"),
        ((X, X), "one for each image"),
        ((X, Y[1:]), "one for each image"),
        ((X, Y - 1), "from 0"),
        ([X / 255, X * 1.0], r"range of data\[0\]"),
        ([X / 255, X / 127.5 - 1], r"range of data\[0\]"),
        ([(X, Y), X], "got no labels"),
        ([], "for each node"),
        (DataLoader(TensorDataset(T)), "loader.dataset"),
        (7, "`int`"),
    ],
)
def test_what_could_be_misread_is_refused(data, said):
    with pytest.raises(DataError, match=said):
        held(data)


@pytest.mark.parametrize(("data", "said"), [(X // 16, "dark"), (X / 255 - 0.01, "-1 as black")])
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
