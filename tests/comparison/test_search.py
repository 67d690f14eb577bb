from p2pgan.comparison.search import search


def test_runs_are_found_in_folders_and_comparisons_but_not_hidden_or_deep(tmp_path):
    for folder in ("a", "b/c", "grid/runs/d", ".hidden", "1/2/3/4", "a/inside"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "run.toml").touch()
    (tmp_path / "grid/compare.toml").touch()
    assert [":".join(parts) for parts, _, _ in search(tmp_path)] == ["a", "b:c", "grid", "grid:d"]
