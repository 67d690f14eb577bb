"""How the arguments of Python calls become settings."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.api.arguments import read_arguments
from p2pgan.errors import ConfigError, DataError
from tests.api.given import pixels


def test_numpy_values_and_paths_become_plain_settings_and_none_is_left_out():
    site = {"labels": Path("labels.csv"), "channels": np.array([1, 2])}
    given = read_arguments({"nodes": np.int64(3), "seed": None, "site": site}, None).sources.given()
    labels = str(Path.cwd() / "labels.csv")
    assert given == {"nodes": 3, "site": {"labels": labels, "channels": [1, 2]}}


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        ({"data": pixels(), "dataset": "own"}, "not both"),
        ({"dataset": pixels()}, "images as `data`"),
    ],
)
def test_images_go_into_data_alone(settings, told):
    with pytest.raises(ConfigError, match=told):
        read_arguments(settings, None)


@pytest.mark.parametrize("model", [None, "mlp-digits"])
@pytest.mark.parametrize(
    "data",
    [pixels() / 32 - 4, (pixels(), np.zeros(3, int)), pixels(shape=(64,)), [], 5],
    ids=["standardized", "too few labels", "flat", "empty", "a number"],
)
def test_unusable_data_is_explained_with_or_without_a_model(data, model):
    with pytest.raises(DataError):
        read_arguments({"data": data, "model": model}, None)
