"""The host names that a user allows."""

import pytest

from p2pgan.dashboard.access import host_names
from p2pgan.errors import ConfigError


def test_names_are_as_requests_have_them():
    assert host_names(["Box.Example.", "*.example"]) == {"box.example", "*.example"}


@pytest.mark.parametrize("name", ["", "*", "box:80", "http://box", "a,b"])
def test_anything_else_is_no_name(name):
    with pytest.raises(ConfigError, match="--allow-host"):
        host_names([name])
