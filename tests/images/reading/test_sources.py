"""Arrays and published formats give their classes."""

import numpy as np
import pytest

from p2pgan.errors import DataError
from tests.images.reading.formats import folder_data


def classes_of(path):
    return folder_data(path).class_names


def arrays(folder, training, tests):
    images = np.random.default_rng(0).integers(0, 255, (4, 8, 8))
    np.savez(
        folder / "a.npz", x_train=images, x_test=images, y_train=[training] * 4, y_test=[tests] * 4
    )
    return folder / "a.npz"


@pytest.mark.parametrize("pair", [("Covid", "covid"), ("a", "a "), ("covid-19", "covid_19")])
def test_one_class_in_two_spellings_is_refused(tmp_path, pair):
    with pytest.raises(DataError, match=f"`{pair[0]}` and `{pair[1]}`"):
        classes_of(arrays(tmp_path, *pair))


@pytest.mark.parametrize("pair", [(-1, 1), ("HER2+", "HER2-"), ("1.5", "15"), ("か", "が")])
def test_a_sign_makes_another_class(tmp_path, pair):
    assert set(classes_of(arrays(tmp_path, *pair))) == set(map(str, pair))
