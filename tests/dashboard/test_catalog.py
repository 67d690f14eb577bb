"""Which runs there are, and what they are called."""

import shutil
from pathlib import Path

import pytest

from p2pgan.comparison.directory import default_path
from p2pgan.dashboard.catalog import OPEN_MAX, Catalog
from p2pgan.errors import RecordError


def test_names_are_the_same_from_a_folder_and_from_its_parts(folder):
    folder.plan("grid", 1)
    for name in ("demo", "may/demo", "grid/runs/s0", "grid/runs/.removed-s0"):
        folder.add(name)
    assert set(Catalog([folder.path])) == {"demo", "may:demo", "grid:s0"}
    parts = Catalog([folder.path / "demo", folder.path / "grid"])
    assert (list(parts), list(parts.comparisons)) == (["demo", "grid:s0"], ["grid"])


def test_a_link_back_finds_no_run_twice(folder):
    folder.add("demo")
    (folder.path / "again").symlink_to(folder.path)
    assert list(Catalog([folder.path])) == ["demo"]


def test_runs_come_go_and_are_made_anew(folder):
    catalog = Catalog([folder.path])
    folder.add("demo")
    catalog.search()
    first = catalog["demo"]
    shutil.rmtree(folder.path / "demo")
    assert catalog.get("demo") is None
    folder.add("demo")
    assert first is not catalog["demo"] is catalog["demo"]


@pytest.mark.slow
def test_only_the_latest_runs_stay_in_memory(folder):
    for number in range(OPEN_MAX + 1):
        folder.add(str(number))
    catalog = Catalog([folder.path])
    first, second, *_ = catalog.values()
    assert catalog["1"] is second
    assert catalog["0"] is not first


def test_without_a_path_runs_are_looked_for_where_they_lie(folder, monkeypatch):
    monkeypatch.chdir(folder.path)
    assert (default_path(), len(Catalog([default_path()]))) == (Path("runs"), 0)
    folder.add("demo")
    for place in (folder.path.parent, folder.path, folder.path / "demo"):
        monkeypatch.chdir(place)
        assert list(Catalog([default_path()])) == ["demo"]


def test_a_missing_folder_and_one_of_other_things_are_refused(tmp_path, monkeypatch):
    with pytest.raises(RecordError, match="no such folder"):
        Catalog([tmp_path / "typo"])
    monkeypatch.setattr("p2pgan.comparison.directory.ENTRIES_MAX", 2)
    for name in "abc":
        (tmp_path / name).touch()
    with pytest.raises(RecordError, match="2 unrelated files"):
        Catalog([tmp_path])
