"""Run directories are found again by what they hold, not by what they would be called today."""

import fcntl
import os
import random
import signal
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml, with_settings
from p2pgan.config.training import ScoreConfig, TrainConfig
from p2pgan.daemon.directory import (
    find_run,
    join_directory,
    name_of,
    node_lock,
    resumed_config,
    run_name,
    share_directory,
)
from p2pgan.daemon.earlier import is_locked
from p2pgan.daemon.up.forks import warm_up
from p2pgan.errors import ConfigError, RecordError
from p2pgan.overlay import files as overlay_files
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory, note_withdrawal
from p2pgan.record.schema import NodeStarted
from p2pgan.record.writer import RecordWriter
from tests.daemon.plans import addressed, experiment_of


def started(runs, node="0", **settings):
    """The directory of a run in which a node was started."""
    usual = {"nodes": 2, "iterations": 20, "device": "cpu"}
    experiment = prepare(RunConfig(**usual | settings), Path("nowhere"))
    name = run_name(experiment)
    directory = share_directory(experiment, runs / name, name, node)
    log = directory.node_events(node)
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text("{}\n")
    return directory


def test_a_run_is_found_whatever_the_defaults_are(tmp_path):
    """Its settings are another version's defaults: nobody has typed them, and nobody has to."""
    old = started(tmp_path, train=TrainConfig(loss="hinge", beta1=0.25))
    found = find_run(tmp_path, "0", {"nodes": 2})
    assert found is not None
    assert (found.path, name_of(found)) == (old.path, old.path.name)
    config = resumed_config(found, {"nodes": 2})
    assert (config.train.loss, config.train.beta1) == ("hinge", 0.25)
    assert config.overlay == str(old.overlay_json)


def test_a_run_has_to_be_of_the_node_and_the_settings_that_are_named(tmp_path):
    started(tmp_path, node="0")
    assert find_run(tmp_path, "1", {}) is None
    assert find_run(tmp_path, "0", {"iterations": 1}) is None
    assert find_run(tmp_path, "0", {"iterations": 40}) is not None, "it is trained on"
    assert find_run(tmp_path / "none", "0", {}) is None
    (tmp_path / "something else").mkdir()
    assert find_run(tmp_path, None, {"iterations": 20}) is not None


def test_of_several_runs_one_has_to_be_named(tmp_path):
    first, second = started(tmp_path, seed=1), started(tmp_path, seed=2)
    with pytest.raises(RecordError, match="--out") as told:
        find_run(tmp_path, "0", {})
    assert first.path.name in str(told.value)
    found = find_run(tmp_path, "0", {"seed": 2})
    assert found is not None
    assert found.path == second.path


def test_other_settings_than_those_of_the_run_are_refused(tmp_path):
    directory = started(tmp_path)
    with pytest.raises(ConfigError, match="change `algorithm`"):
        resumed_config(directory, {"algorithm": "gossip-ind"})
    assert resumed_config(directory, {"daemon": {"wait_s": 1.0}}).daemon.wait_s == 1.0


def test_the_place_of_a_folder_is_no_part_of_a_name(tmp_path):
    from tests.sites import write_sites

    sites = write_sites(tmp_path, {"a": (0,), "b": (1,)}, count=40)
    names = {
        run_name(
            prepare(
                RunConfig(nodes=2, dataset=f"folder:{sites / node}", model="mlp-digits"),
                Path("nowhere"),
            )
        )
        for node in "ab"
    }
    assert len(names) == 1


def test_a_run_goes_on_with_its_scorer_so_that_its_curve_has_one_scale(tmp_path):
    directory = started(tmp_path)
    with pytest.raises(ConfigError, match=r"change `score\.scorer`"):
        resumed_config(directory, {"score": {"scorer": "random"}})
    given = {"score": {"scorer": "digits", "shared": False}}
    assert not resumed_config(directory, given).score.shared


def test_a_run_goes_on_with_its_test_images(tmp_path):
    with pytest.raises(ConfigError, match=r"change `site\.\w+`"):
        resumed_config(started(tmp_path), {"site": {"together": "folder"}})


@pytest.mark.parametrize("node", ["coordinator", "0"])
def test_a_node_that_has_lost_its_log_cannot_go_on(tmp_path, node):
    experiment = experiment_of(tmp_path, algorithm="fl-gan")
    path = tmp_path / "run"
    with pytest.raises(RecordError, match=r"not a run directory"):
        share_directory(experiment, path, "name", node, resume=True)
    directory = share_directory(experiment, path, "name", node)
    share_directory(experiment, path, "name", node, resume=True)  # it was killed before its log
    log = directory.node_events(node)
    log.parent.mkdir(parents=True)
    directory.checkpoint(node).touch()
    with pytest.raises(RecordError, match=f"node `{node}`.*without `--resume`"):
        share_directory(experiment, path, "name", node, resume=True)
    log.write_text("")
    share_directory(experiment, path, "name", node, resume=True)
    with pytest.raises(RecordError, match=r"already holds a log.*`--resume`"):
        share_directory(experiment, path, "name", node)


def test_equal_settings_give_equal_names(tmp_path):
    name = run_name(experiment_of(tmp_path))
    assert name.startswith("standalone-digits-n2-s0-")
    local = {"daemon": DaemonConfig(wait_s=1.0), "score": ScoreConfig(samples=30)}
    assert run_name(experiment_of(tmp_path, **local)) == name
    for change in ({"seed": 1}, {"iterations": 7}, {"nodes": 3}, {"batch_size": 8}):
        assert run_name(experiment_of(tmp_path, **change)) != name


def test_the_second_node_joins_the_directory_of_the_first(tmp_path):
    experiment = experiment_of(tmp_path)
    first = share_directory(experiment, tmp_path / "run", "name", "0")
    written = first.run_toml.read_bytes()
    second = share_directory(experiment, tmp_path / "run", "name", "1")
    assert second.run_toml.read_bytes() == written
    assert RunDirectory.open(tmp_path / "run").overlay_json.is_file()


@pytest.mark.parametrize(
    ("changes", "name", "message"),
    [
        ({"seed": 5}, "name", "`seed = 0`.*`seed = 5` - at"),
        (
            {"seed": 5, "train": TrainConfig(beta1=0.1, beta2=0.9), "partition": "by-class"},
            "name",
            "`partition = by-class`, `seed = 5`, `train.beta1 = 0.1` and 1 more - at",
        ),
        ({}, "another", "run `name`"),
        ({"batch_size": 7}, "another", "run `another` with `batch_size = 7`"),
    ],
)
def test_another_run_in_the_directory_is_refused(tmp_path, changes, name, message):
    share_directory(experiment_of(tmp_path), tmp_path / "run", "name", "0")
    before = (tmp_path / "run" / "run.toml").read_bytes()
    with pytest.raises(RecordError, match=message):
        share_directory(experiment_of(tmp_path, **changes), tmp_path / "run", name, "1")
    assert (tmp_path / "run" / "run.toml").read_bytes() == before


def test_an_earlier_log_of_the_node_is_not_written_over(tmp_path):
    experiment = experiment_of(tmp_path)
    directory = share_directory(experiment, tmp_path / "run", "name", "0")
    log = directory.node_events("0")
    log.parent.mkdir(parents=True)
    log.write_text("precious\n")
    with pytest.raises(RecordError, match="`0`"):
        share_directory(experiment, tmp_path / "run", "name", "0")
    assert log.read_text() == "precious\n"


def test_two_nodes_may_make_the_directory_side_by_side(tmp_path, monkeypatch):
    """As `node start … & node start …` do: the other takes its steps between any of our looks."""
    experiment, rng, steps = experiment_of(tmp_path), random.Random(0), []
    made = share_directory(experiment, tmp_path / "made", "name", "0")

    def preempted(look, *arguments, **named):
        if steps and rng.random() < 0.25:
            with suppress(FileExistsError):
                steps.pop(0)()
        return look(*arguments, **named)

    for name in ("stat", "listdir"):
        monkeypatch.setattr(os, name, partial(preempted, getattr(os, name)))
    for number in range(100):
        path = tmp_path / str(number)
        steps[:] = [
            partial(os.mkdir, path),
            *(partial(os.link, one, path / one.name) for one in (made.overlay_json, made.run_toml)),
            partial(os.mkdir, path / "nodes"),
        ]
        assert name_of(share_directory(experiment, path, "name", "1")) == "name"


def test_something_else_in_the_directory_is_refused(tmp_path):
    (tmp_path / "run").mkdir()
    (tmp_path / "run" / "thesis.tex").write_text("mine")
    with pytest.raises(RecordError):
        share_directory(experiment_of(tmp_path), tmp_path / "run", "name", "0")


def test_an_address_that_was_changed_in_the_overlay_file_counts(tmp_path):
    share_directory(addressed(tmp_path), tmp_path / "run", "r", "0")
    moved = addressed(tmp_path, **{"1": "ipc://moved"})
    directory = share_directory(moved, tmp_path / "run", "r", "0")
    assert overlay_files.read(directory.overlay_json).address("1") == "ipc://moved"


def test_a_setting_that_may_differ_has_no_part_in_the_run_s_name(tmp_path):
    def name(rate, may_differ):
        values = {"train.learning_rate_g": rate, "daemon.may_differ": may_differ}
        experiment = experiment_of(tmp_path)
        return run_name(replace(experiment, config=with_settings(experiment.config, values)))

    assert name(0.1, ["train.learning_rate_g"]) == name(0.2, ["train.learning_rate_g"])
    assert name(0.1, ["train.beta1"]) != name(0.2, ["train.beta1"])


def test_a_resumed_node_refuses_another_overlay(tmp_path):
    directory = share_directory(addressed(tmp_path), tmp_path / "run", "r", "0")
    directory.node_events("0").parent.mkdir(parents=True)
    directory.node_events("0").touch()
    share_directory(
        addressed(tmp_path, **{"1": "ipc://moved"}), directory.path, "r", "0", resume=True
    )
    with pytest.raises(ConfigError, match="cannot change the nodes"):
        share_directory(experiment_of(tmp_path, nodes=3), directory.path, "r", "0", resume=True)


pytest.importorskip("fcntl")


def hold_lock(directory, pipe):
    with node_lock(directory, "0"):
        pipe.send("held")
        pipe.recv()


@pytest.fixture
def directory(tmp_path):
    return RunDirectory(tmp_path)


@pytest.fixture
def other(directory):
    """A process that holds node `0`."""
    context = warm_up()
    ours, theirs = context.Pipe()
    started = context.Process(target=hold_lock, args=(directory, theirs))
    with ours:
        with theirs:
            started.start()
        assert ours.recv() == "held"
        yield started
        started.kill()
        started.join()


def log_start(directory, pid):
    with RecordWriter(
        directory.node_events("0"), "run", "0", wall=lambda: datetime.now(UTC), time_s=lambda: 0.0
    ) as writer:
        writer.write(NodeStarted(pid=pid, address="tcp://a:1", control="ipc://c"))


def test_a_frozen_process_is_named_and_a_killed_one_is_gone(directory, other):
    log_start(directory, 1)
    log_start(directory, other.pid)
    os.kill(other.pid, signal.SIGSTOP)
    told = f"process {other.pid} - at .*0 .hint: .*kill -9"
    with pytest.raises(RecordError, match=told), node_lock(directory, "0"):
        pytest.fail("two are one node")
    other.kill()
    other.join()
    with node_lock(directory, "0"):
        pass


def test_other_nodes_of_the_run_do_not_matter(directory, other):
    with node_lock(directory, "1"):
        pass
    with pytest.raises(RecordError, match="running - at"), node_lock(directory, "0"):
        pytest.fail("two are one node")


def test_asking_whether_a_node_runs_does_not_keep_it_from_starting(directory, monkeypatch):
    assert not is_locked(directory, "0")
    folder = directory.node_events("0").parent
    folder.mkdir(parents=True, exist_ok=True)
    asking = os.open(folder, os.O_RDONLY)
    fcntl.flock(asking, fcntl.LOCK_SH)
    assert not is_locked(directory, "0")
    monkeypatch.setattr("time.sleep", lambda _: os.close(asking))
    with node_lock(directory, "0"):
        assert is_locked(directory, "0")


def test_whoever_lets_go_leaves_nothing(directory):
    for _ in range(2):
        with node_lock(directory, "0"):
            pass
    assert list(directory.node_events("0").parent.iterdir()) == []


def test_where_nothing_can_be_locked_nothing_is_held(tmp_path):
    """Whoever writes there next says what is wrong."""
    (tmp_path / "file").touch()
    with node_lock(RunDirectory(tmp_path / "file"), "0"):
        pass


def stored(path, **settings):
    """The directory of a run with these settings, and an empty log of node `0`."""
    directory = RunDirectory(path)
    directory.node_events("0").parent.mkdir(parents=True)
    directory.node_events("0").touch()
    directory.run_toml.write_text(to_toml(RunConfig(**settings)))
    return directory


@pytest.mark.parametrize(
    ("was", "given", "words"),
    [
        ({"iterations": 20}, {"minutes": 1.0}, "not by time"),
        ({"minutes": 2.0}, {"minutes": 1.0}, "limited by time"),
        ({"minutes": 2.0}, {"iterations": 10**6}, "limited by time"),
        ({"iterations": 20}, {"iterations": 19}, "at least 20"),
        ({}, {"overlay": "star"}, "change `overlay`"),
        ({}, {"start_from": "other"}, "change `start_from`"),
    ],
)
def test_a_whole_run_resumes_no_shorter_and_with_its_limit_overlay_and_start(
    tmp_path, was, given, words
):
    with pytest.raises(ConfigError, match=words):
        resumed_config(stored(tmp_path, **was), given, has_its_overlay=True)


def test_a_time_limit_may_stay_or_grow_on_a_resume(tmp_path):
    directory = stored(tmp_path, minutes=2.0)
    found = [resumed_config(directory, given).minutes for given in ({}, {"minutes": 3.0})]
    assert found == [2.0, 3.0]


def test_a_run_from_which_a_site_has_withdrawn_cannot_resume(tmp_path):
    directory = stored(tmp_path)
    note_withdrawal(directory, "0", is_finished=True)
    with pytest.raises(ConfigError, match="has withdrawn"):
        resumed_config(directory, {})


def test_a_run_of_the_requested_length_is_resumed_rather_than_a_shorter_one_extended(tmp_path):
    for iterations in (20, 40):
        stored(tmp_path / str(iterations), iterations=iterations)
    assert find_run(tmp_path, "0", {"iterations": 40}).path.name == "40"


def test_a_newcomer_takes_neither_another_run_s_directory_nor_an_earlier_log(tmp_path):
    experiment, directory = experiment_of(tmp_path), RunDirectory(tmp_path)
    assert name_of(join_directory(experiment, directory, "ours", "x", resume=False)) == "ours"
    with pytest.raises(RecordError, match="belongs to run `ours`"):
        join_directory(experiment, directory, "theirs", "y", resume=False)
    directory.node_events("x").parent.mkdir(parents=True)
    directory.node_events("x").touch()
    with pytest.raises(RecordError, match="already holds a log"):
        join_directory(experiment, directory, "ours", "x", resume=False)
