"""What may be asked of generated images."""

import pytest

from p2pgan.config.training import ReplayConfig
from p2pgan.errors import ConfigError


@pytest.mark.parametrize(
    ("key", "value"),
    [("share", 1.0), ("share", -0.1), ("images", 0), ("images", 10_001), ("alone", 1.0)],
)
def test_values_out_of_range_are_refused(key, value):
    with pytest.raises(ConfigError) as caught:
        ReplayConfig(**{key: value})
    assert (caught.value.at, caught.value.got) == (f"replay.{key}", f"`{value}`")
