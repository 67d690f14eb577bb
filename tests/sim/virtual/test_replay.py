"""Playing a run once more: the same to the record, or the first difference is named."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual import replay as module
from p2pgan.sim.virtual.replay import check_same, first_play
from p2pgan.sim.virtual.run import simulate

pytestmark = pytest.mark.slow


EVENTFUL = {
    "train": "gradient-free",
    "preset": "random",
    "loss": 0.1,
    "crash": 0.005,
    "restart_s": 0.1,
}


def again(first, out):
    config, name = first_play(first.directory.path)
    return simulate(config, Path("no-data-needed"), out, name=name)


def test_a_run_is_the_same_twice(virtual, tmp_path):
    """And a replay can be replayed."""
    first = virtual("a name of its own", nodes=8, made_up=EVENTFUL)
    second = again(first, tmp_path / "second")
    count = check_same(first.directory, second.directory)
    *played, _outcome = first.directory.events.read_text().splitlines()
    assert count == len(played) > 100
    third = again(second, tmp_path / "third")
    assert check_same(second.directory, third.directory) == count


def test_networks_are_the_same_twice(virtual, tmp_path):
    first = virtual(made_up={"speeds": "lognormal:0.5", "latency_s": "0.003"})
    second = again(first, tmp_path / "second")
    check_same(first.directory, second.directory)
    for node in "012":
        one, other = (run.directory.checkpoint(node).read_bytes() for run in (first, second))
        assert one == other


@pytest.fixture
def pair(virtual, tmp_path):
    """A run, and what will be its replay once the test has changed it."""
    first = virtual(made_up=EVENTFUL)
    return first.directory, again(first, tmp_path / "second").directory


def test_a_record_that_differs_is_named(pair):
    first, second = pair
    lines = second.events.read_text().splitlines()
    changed = json.loads(lines[20])
    changed["time_s"] += 1e-9
    second.events.write_text("\n".join([*lines[:20], json.dumps(changed), *lines[21:], ""]))
    with pytest.raises(RecordError) as caught:
        check_same(first, second)
    assert caught.value.at == f"{second.events}, record 21"
    assert str(changed["time_s"]) in caught.value.message
    assert str(first.run_toml) in caught.value.hint


@pytest.mark.parametrize("shorter", [0, 1])
def test_a_log_that_ends_early_is_another(pair, shorter):
    *lines, _outcome = pair[shorter].events.read_text().splitlines(keepends=True)
    pair[shorter].events.write_text("".join(lines[:-1]))
    with pytest.raises(RecordError, match="no further record") as caught:
        check_same(*pair)
    assert f"record {len(lines)}" in caught.value.at


def test_what_each_play_has_of_its_own_is_no_difference(pair):
    first, second = pair
    lines = second.events.read_text().splitlines()
    started = json.loads(lines[0])
    started["config"]["engine"]["threads"] = 7
    started["wall"] = "2001-01-01T00:00:00Z"
    second.events.write_text("\n".join([json.dumps(started), *lines[1:], ""]))
    check_same(first, second)


@pytest.mark.parametrize("content", [None, b"{", b"\xff", b"5\n", b'{"no": "kind"}\n'])
def test_a_log_that_is_none_is_one_line(pair, content):
    first, second = pair
    if content is None:
        first.events.unlink()
    else:
        first.events.write_bytes(content)
    with pytest.raises(RecordError) as caught:
        check_same(first, second)
    assert "\n" not in str(caught.value)


# -- what cannot be replayed -----------------------------------------------------------------------


def test_a_run_by_another_clock_is_refused(simulated):
    finished = simulated(iterations=10)
    with pytest.raises(P2PGanError, match="virtual time") as caught:
        first_play(finished.directory.path)
    assert "--clock virtual" in caught.value.hint


@pytest.mark.always
def test_a_folder_without_a_run_is_refused(tmp_path):
    for path in (tmp_path, tmp_path / "none"):
        with pytest.raises(RecordError, match="a run directory"):
            first_play(path)


def test_a_run_that_was_interrupted_is_refused(virtual):
    finished = virtual(made_up=EVENTFUL)
    finished.directory.write_summary({**finished.summary, "interrupted": True})
    with pytest.raises(P2PGanError, match="interrupted"):
        first_play(finished.directory.path)


def test_the_threads_of_the_first_play_are_those_of_the_second(virtual):
    finished = virtual(made_up=EVENTFUL)
    config, name = first_play(finished.directory.path)
    assert config.engine.threads == finished.directory.read_run_toml()["run"]["threads"]
    assert name == "run"


@pytest.mark.always
@pytest.mark.parametrize(
    ("losses", "rounds", "drift"),
    [
        ((1.0, 2.0000001, 3.5), (1, 2, 3), [2]),
        ((1.0, 2.01, 3.0), (1, 2, 3), None),
        ((1.0, 2.0000001, 3.5), (1, 2, 4), None),
    ],
)
def test_only_a_difference_that_begins_as_rounding_is_drift(tmp_path, losses, rounds, drift):
    def written(name, losses, rounds):
        directory = RunDirectory(tmp_path / name)
        directory.path.mkdir()
        records = [{"round": r, "loss_g": loss} for r, loss in zip(rounds, losses, strict=True)]
        directory.events.write_text("".join(json.dumps(record) + "\n" for record in records))
        return directory

    logs, told = (written("a", (1.0, 2.0, 3.0), (1, 2, 3)), written("b", losses, rounds)), []
    with pytest.raises(RecordError, match="record 2"):
        check_same(*logs)
    if drift is None:
        with pytest.raises(RecordError):
            check_same(*logs, told.append)
    else:
        assert (check_same(*logs, told.append), told) == (3, drift)


@pytest.mark.always
@pytest.mark.parametrize(
    ("interrupted", "reached_s", "kept"), [(True, 4, "old"), (True, 6, "new"), (False, 4, "new")]
)
def test_a_resumed_run_replaces_the_old_one_unless_it_is_interrupted_sooner(
    tmp_path, monkeypatch, interrupted, reached_s, kept
):
    def played(folder, mark, interrupted, duration_s):
        summary = {"mark": mark, "interrupted": interrupted, "virtual": {"duration_s": duration_s}}
        directory = RunDirectory(folder)
        directory.checkpoint(mark).parent.mkdir(parents=True)
        directory.checkpoint(mark).touch()
        directory.summary.write_text(json.dumps(summary))
        directory.run_toml.write_text("[run]\nname = 'first'\n")
        return SimpleNamespace(directory=directory, summary=summary)

    def rerun(config, data_dir, out, name):
        assert name == "first"
        return played(out, "new", interrupted, reached_s)

    monkeypatch.setattr(module, "new_run", rerun)
    monkeypatch.setattr(module, "run_to_end", lambda run, on_progress, on_interrupt: run)
    directory = played(tmp_path, "old", True, 5).directory
    assert module.resume(RunConfig(), Path(), directory).summary["mark"] == kept
    assert json.loads(directory.summary.read_text())["mark"] == kept
    assert [*tmp_path.rglob("*.safetensors")] == [directory.checkpoint(kept)]


@pytest.mark.always
@pytest.mark.parametrize(
    ("first", "last", "is_same"),
    [(1 + 1e-7, {"fid": 9.0}, True), (1.01, {}, False), (1 + 1e-7, {"round": 3}, False)],
)
def test_only_scores_may_drift_and_only_after_a_difference_of_rounding(
    tmp_path, first, last, is_same
):
    logs = {"a": [{"fid": 1.0}, {"round": 2}], "b": [{"fid": first}, {"round": 2, **last}]}
    for name, records in logs.items():
        (tmp_path / name).mkdir()
        RunDirectory(tmp_path / name).events.write_text(
            "".join(f"{json.dumps(one)}\n" for one in records)
        )
    pair, drifts = [RunDirectory(tmp_path / name) for name in logs], []
    if is_same:
        assert (check_same(*pair, drifts.append), drifts) == (2, [1])
    with pytest.raises(RecordError, match="the replay logged"):
        check_same(*pair, None if is_same else drifts.append)
