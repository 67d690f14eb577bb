"""`compare.toml` is written and read back, and what is none is refused."""

import errno
from unittest.mock import Mock

import pytest

from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest, try_lock
from p2pgan.errors import RecordError

CELL = Cell(
    run="gossip-n2-s0", algorithm="gossip", nodes=2, seed=0, vary={"exchange.fanout": 2, "x": "a"}
)


def test_what_is_written_is_read_back(tmp_path):
    directory = ComparisonDirectory(tmp_path / "new")
    manifest = Manifest(vary=("exchange.fanout",), cells=(CELL,), base={"train": {"loss": "hinge"}})
    directory.write(manifest)
    assert directory.read() == manifest


def test_places(tmp_path):
    directory = ComparisonDirectory(tmp_path)
    assert directory.run(CELL).path == tmp_path / "runs" / "gossip-n2-s0"
    assert directory.table("md") == tmp_path / "table.md"
    assert directory.figures == tmp_path / "figures"
    assert str(directory) == str(tmp_path)


@pytest.mark.parametrize("name", ["../../home", "a/b", "", ".."])
def test_a_run_that_lies_elsewhere_is_refused(tmp_path, name):
    """An unfinished run is removed: never what a foreign file names."""
    directory = ComparisonDirectory(tmp_path)
    directory.write(Manifest(cells=(Cell(run=name, algorithm="gossip", nodes=2, seed=0),)))
    with pytest.raises(RecordError, match=r"compare\.toml"):
        directory.read()


def test_no_comparison(tmp_path):
    with pytest.raises(RecordError, match="a folder without that file"):
        ComparisonDirectory(tmp_path).read()
    with pytest.raises(RecordError, match="no such folder"):
        ComparisonDirectory(tmp_path / "none").read()
    (tmp_path / "compare.toml").write_text('cells = "many"')
    with pytest.raises(RecordError, match=r"cells.* - at .*toml"):
        ComparisonDirectory(tmp_path).read()


def test_one_has_it_until_the_file_is_closed(tmp_path):
    with (tmp_path / "lock").open("wb") as second:
        with (tmp_path / "lock").open("wb") as first:
            assert (try_lock(first), try_lock(second)) == (True, False)
        assert try_lock(second)


def test_a_file_system_without_locks_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr("fcntl.flock", Mock(side_effect=OSError(errno.ENOSYS, "not implemented")))
    with (tmp_path / "lock").open("wb") as file, pytest.raises(RecordError, match="flock"):
        try_lock(file)
