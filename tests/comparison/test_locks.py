"""A lock that is taken differs from a file system without locks."""

import errno
from unittest.mock import Mock

import pytest

from p2pgan.comparison.locks import try_lock
from p2pgan.errors import RecordError


def test_one_has_it_until_the_file_is_closed(tmp_path):
    with (tmp_path / "lock").open("wb") as second:
        with (tmp_path / "lock").open("wb") as first:
            assert (try_lock(first), try_lock(second)) == (True, False)
        assert try_lock(second)


def test_a_file_system_without_locks_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr("fcntl.flock", Mock(side_effect=OSError(errno.ENOSYS, "not implemented")))
    with (tmp_path / "lock").open("wb") as file, pytest.raises(RecordError, match="flock"):
        try_lock(file)
