"""A split column that the user names is used, or the run is refused."""

import numpy as np
import pytest

import p2pgan
from p2pgan.errors import DataError
from tests.sites import write_shaded


def test_a_named_column_is_not_replaced_by_the_split_of_the_folders(tmp_path):
    write_shaded(tmp_path / "a" / "train", "dark", side=8)
    write_shaded(tmp_path / "a" / "test", "dark", 8, side=8)
    with pytest.raises(DataError, match="no table has a column `fold`"):
        p2pgan.simulate(dataset=f"sites:{tmp_path}", site={"split": "fold"}, progress=False)


def test_a_named_column_is_not_replaced_by_the_split_of_arrays(tmp_path):
    images = np.random.default_rng(0).integers(256, size=(40, 8, 8), dtype=np.uint8)
    np.savez(tmp_path / "a.npz", x_train=images[:30], x_test=images[30:])
    with pytest.raises(DataError, match="no table has a column `fold`"):
        p2pgan.simulate(dataset=f"sites:{tmp_path}", site={"split": "fold"}, progress=False)
