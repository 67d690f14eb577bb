"""Many runs in a line each, and comparisons on their way."""

import math
import os
import shutil
from pathlib import Path

import pytest

from p2pgan.comparison.directory import default_path
from p2pgan.dashboard.run_list import OPEN_MAX, Catalog, Overview
from p2pgan.errors import RecordError
from p2pgan.record.schema import FaultInjected, Scores


@pytest.fixture(autouse=True)
def unhurried(monkeypatch):
    monkeypatch.setattr("p2pgan.dashboard.run_list.READING_S", math.inf)


def lines(overview):
    return [(row.name, row.state, row.fid) for row in overview.everything()["runs"]]


def test_runs_that_are_over_are_told_newest_first_without_their_logs(folder, monkeypatch):
    folder.add("b", 40.0)
    folder.add("c", None)
    folder.add("a").directory.write_summary({"interrupted": True})
    monkeypatch.setattr("p2pgan.dashboard.run_list._Entry.read", lambda *_: None)
    told = lines(Overview(Catalog([folder.path])))
    assert told == [("a", "stopped", None), ("c", "diverged", None), ("b", "finished", 40.0)]


def test_a_live_run_is_followed_to_its_end(folder):
    run = folder.add("demo", 40.0, is_over=False)
    overview = Overview(Catalog([folder.path]))
    assert lines(overview) == [("demo", "running", 40.0)]
    run.write("a", Scores(round=3, iterations=30, fid=20.0, samples=5), 30)
    assert lines(overview) == [("demo", "running", 30.0)]
    run.directory.write_summary({"scores": {"fid": {"mean": 25.0}}})
    assert lines(overview) == [("demo", "finished", 25.0)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("run.toml", "["),
        ("run.toml", "nodes = []"),
        ("summary.json", '{"scores": 1}'),
        ("events.jsonl", "x\n{}\n"),
    ],
)
def test_a_damaged_run_is_named_and_leaves_the_others(folder, file, text):
    folder.add("good")
    (folder.add("bad", is_over=False).directory.path / file).write_text(text)
    bad, good = Overview(Catalog([folder.path])).everything()["runs"]
    assert (bad.state, good.state) == ("unreadable", "finished")
    assert file in bad.note


@pytest.mark.slow
def test_a_comparison_has_medians_of_whole_runs_and_curves_of_all(folder, monkeypatch):
    folder.plan("grid", 4)
    for seed, fid in enumerate((10.0, 20.0, 90.0)):
        folder.add(f"grid/runs/s{seed}", fid, is_over=seed < 2)
    overview = Overview(Catalog([folder.path]))
    monkeypatch.setattr("p2pgan.dashboard.run_list.READING_S", -1)  # one finished run an answer
    assert [overview.comparison("grid")["is_whole"] for _ in range(2)] == [False, True]
    [group] = overview.comparison("grid")["groups"]
    assert group["fid"].median == 15
    assert [point[1:] for point in group["curves"]["fid"]] == [[300, 300, 300], [20, 10, 90]]
    assert [iterations for _, iterations in group["curves"]["scored"]] == [10, 20]
    states = [one["run"] and one["run"].state for one in group["runs"]]
    assert states == ["finished", "finished", "running", None]
    assert overview.comparison("other") is None


def test_a_run_that_was_trained_on_and_killed_is_told_by_its_log(folder):
    run = folder.add("demo", 40.0)
    run.write("a", Scores(round=3, iterations=30, fid=20.0, samples=5), 30)
    os.utime(run.directory.summary, (1e5, 1e5))
    os.utime(run.directory.events, (1e6, 1e6))
    assert lines(Overview(Catalog([folder.path]))) == [("demo", "silent", 30.0)]


def test_a_run_without_a_summary_may_have_diverged(folder):
    os.utime(folder.add("demo", None, is_over=False).directory.events, (1e6, 1e6))
    assert lines(Overview(Catalog([folder.path]))) == [("demo", "diverged", None)]


def test_the_curves_of_a_comparison_leave_out_hostile_nodes(folder):
    folder.plan("grid", 1)
    run = folder.add("grid/runs/s0", 10.0, is_over=False)
    run.write("c", FaultInjected(fault="attack"), 21)
    run.write("c", Scores(round=2, iterations=20, fid=900.0, samples=5), 21)
    [group] = Overview(Catalog([folder.path])).comparison("grid")["groups"]
    assert group["curves"]["fid"][-1][1] == 10


def test_a_row_has_the_settings_and_the_troubles_of_its_run(folder):
    directory = folder.add("demo").directory
    directory.run_toml.write_text(
        'algorithm = "gossip"\ndataset = "digits"\npartition = "iid"\nnodes = 3\niterations = 40\n'
    )
    directory.write_summary(
        {"iterations": 25, "virtual": {"faults": {"crash": 2}}, "failed": {"a": "x"}}
    )
    [row] = Overview(Catalog([folder.path])).rows()
    assert (row.about, row.nodes, row.iterations, row.total) == ("gossip · digits · iid", 3, 25, 40)
    assert (row.note, row.is_single) == ("crashes: 2 · failed nodes: 1", False)
    assert row.scorer == "digits"


def test_a_malformed_summary_makes_its_row_unreadable(folder):
    folder.add("demo").directory.write_summary({"scores": 1})
    [row] = Overview(Catalog([folder.path])).rows()
    assert row.state == "unreadable"
    assert "summary.json" in row.note


def test_the_curve_of_a_comparison_is_median_least_and_greatest_of_its_seeds(folder):
    folder.plan("grid", 3)
    for seed, fid in enumerate((10.0, 20.0, 90.0)):
        folder.add(f"grid/runs/s{seed}", fid)
    [group] = Overview(Catalog([folder.path])).comparison("grid")["groups"]
    assert group["fid"].median == 20
    assert group["curves"]["fid"][-1] == pytest.approx([20, 20, 10, 90])
    assert group["curves"]["ms"][-1] == pytest.approx([20, 2, 2, 2])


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
