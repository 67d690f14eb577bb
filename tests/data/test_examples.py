"""Arrays for a single network stay as they are."""

import numpy as np
import pytest

from p2pgan.data.examples import examples_of, read_examples
from p2pgan.errors import DataError
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own

X = np.random.default_rng(0).normal(300, 900, (40, 5, 2)).astype(np.float32)


def test_a_file_is_split_with_its_values_and_pairs_kept(tmp_path):
    np.savez(path := tmp_path / "site.npz", x=X, y=X[:, 0])
    data = read_own(path, ImageSpec(shape=(1, 8, 8), is_exact=True), store=None, say=print).dataset
    assert {row.tobytes() for row in (*data.images, *data.test_images)} == {r.tobytes() for r in X}
    assert np.array_equal(data.targets, data.images[:, 0])
    assert np.array_equal(data.test_targets, data.test_images[:, 0])


@pytest.mark.parametrize(
    "arrays",
    [
        {"x": X, "y": X[1:]},
        {"x": X * np.nan, "y": X},
        {"x": X, "y": np.array(["a"] * 40)},
        {"x": X, "y": X, "x_test": X[:, 1:], "y_test": X},
    ],
)
def test_what_does_not_fit_is_refused(arrays):
    with pytest.raises(DataError):
        examples_of(arrays, "data")


def test_floats_under_other_names_are_not_rescaled_as_images(tmp_path):
    np.savez(path := tmp_path / "site.npz", images=X, labels=X[:, 0, 0])
    with pytest.raises(DataError, match="arrays `x` and `y`"):
        read_examples(path)
