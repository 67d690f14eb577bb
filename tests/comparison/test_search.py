from pathlib import Path

import pytest

from p2pgan.comparison.directory import default_path, search


def test_runs_are_found_in_folders_and_comparisons_but_not_hidden_or_deep(tmp_path):
    for folder in ("a", "b/c", "grid/runs/d", ".hidden", "1/2/3/4", "a/inside"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "run.toml").touch()
    (tmp_path / "grid/compare.toml").touch()
    assert [":".join(parts) for parts, _, _ in search(tmp_path)] == ["a", "b:c", "grid", "grid:d"]


@pytest.mark.parametrize(
    ("files", "wanted"),
    [(["notes.txt"], "runs"), (["a/run.toml"], "."), (["a/run.toml", "runs/b/run.toml"], "runs")],
)
def test_the_working_folder_is_searched_only_if_it_has_runs_and_no_folder_for_them(
    tmp_path, monkeypatch, files, wanted
):
    monkeypatch.chdir(tmp_path)
    for file in map(Path, files):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    assert default_path() == Path(wanted)
