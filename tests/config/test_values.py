"""Checks of configured values."""

import pytest

from p2pgan.config.values import check
from p2pgan.errors import ConfigError


def test_what_is_right_passes():
    check(True, "a.b", "anything", 1)


def test_what_is_wrong_says_what_where_and_what_would_be_right():
    with pytest.raises(ConfigError) as caught:
        check(False, "train.loss", "a loss", "hing")
    error = caught.value
    assert (error.expected, error.got, error.at) == ("a loss", "`hing`", "train.loss")


def test_infinity_is_told_from_what_is_large():
    with pytest.raises(ConfigError, match="more than 0 seconds, and a finite number, got `inf`"):
        check(False, "swap.wait_s", "more than 0 seconds", float("inf"))
