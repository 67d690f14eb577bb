"""A grid is run once, gone on with, extended, and never mixed with another."""

import errno
import fcntl
import json
import shutil
import signal
import sys
import threading
import types
from pathlib import Path

import pytest
import tomli_w

from p2pgan.comparison import play as compare_module
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid, irrelevant, varied
from p2pgan.comparison.play import LOCK, compare
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_tables
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.gossip import Lockstep
from p2pgan.sim.lockstep.run import simulate
from p2pgan.sim.output import Finished

pytestmark = pytest.mark.slow

BASE = RunConfig(
    iterations=4, exchange_every=2, device="cpu", score=ScoreConfig(samples=20, every=0)
)
GRID = Grid(algorithms=("gossip", "centralised"), nodes=(2,), seeds=(0, 1))
ALL = ["centralised-n1-s0", "gossip-n2-s0", "centralised-n1-s1", "gossip-n2-s1"]


class Log:
    """Remembers what it is told."""

    def __init__(self, on_round=lambda _: None):
        self.on_round = on_round
        self.todo = []
        self.finished = -1
        self.was_replaced = []
        self.was_started = []
        self.was_ended = []

    def planned(self, todo, finished):
        self.todo, self.finished = [planned.cell.run for planned in todo], finished

    def replaced(self, cell):
        self.was_replaced.append(cell.run)

    def started(self, planned):
        self.was_started.append(planned.cell.run)

    def on_interrupt(self):
        raise AssertionError("nobody sent a signal")

    def ended(self, planned, summary):
        self.was_ended.append(summary["run"])


@pytest.fixture
def out(tmp_path):
    return tmp_path / "out"


def run(out, grid=GRID, base=BASE, log=None):
    log = log or Log()
    assert not compare(base, grid, ComparisonDirectory(out), Path("no-data-needed"), log)
    return log


def complaint(out, grid=GRID, base=BASE):
    before = snapshot(out)
    with pytest.raises(P2PGanError) as caught:
        run(out, grid, base)
    assert snapshot(out) == before
    return str(caught.value)


def snapshot(out):
    return {
        str(path): path.read_bytes()
        for path in sorted(out.rglob("*"))
        if path.is_file() and path.name != LOCK
    }


def test_it_runs_every_cell_and_then_none_again(out):
    first = run(out)
    assert first.todo == first.was_started == first.was_ended == ALL
    there = snapshot(out)
    again = run(out)
    assert (again.todo, again.finished, again.was_started) == ([], 4, [])
    assert snapshot(out) == there


@pytest.mark.parametrize("left", ["no summary", "nothing", "a torn one"])
@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_what_a_crash_left_is_replaced(out, left):
    grid = Grid(algorithms=("centralised",))
    run(out, grid)
    there = ComparisonDirectory(out).run(ComparisonDirectory(out).read().cells[0])
    if left == "a torn one":
        there.summary.write_text('{"run"')
    else:
        there.summary.unlink()
    if left == "nothing":
        shutil.rmtree(there.path)
        there.path.mkdir()
    assert run(out, grid).was_replaced == ["centralised-n1-s0"]


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_a_removal_that_was_interrupted_is_gone_on_with(out, monkeypatch):
    grid = Grid(algorithms=("centralised",))
    run(out, grid)
    (out / "runs/centralised-n1-s0/summary.json").unlink()

    def interrupted(path):
        (path / "run.toml").unlink()
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(shutil, "rmtree", interrupted)
        assert compare(BASE, grid, ComparisonDirectory(out), Path(), Log())
    assert run(out, grid).was_started == ["centralised-n1-s0"]
    assert [path.name for path in (out / "runs").iterdir()] == ["centralised-n1-s0"]


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_a_run_whose_summary_cannot_be_read_is_not_removed(out):
    grid = Grid(algorithms=("centralised",))
    run(out, grid)
    summary = out / "runs/centralised-n1-s0/summary.json"
    summary.unlink()
    summary.mkdir()
    assert "summary.json" in complaint(out, grid)


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_more_seeds_nodes_algorithms_and_values_extend_it(out):
    def grid(**axes):
        usual = {"algorithms": ("gossip",), "nodes": (2,), "vary": {"exchange.fanout": (1,)}}
        return Grid(**{**usual, **axes})

    run(out, grid())
    assert run(out, grid(nodes=(3, 2))).was_started == ["gossip-n3-exchange.fanout-1-s0"]
    assert run(out, grid(algorithms=("fl-gan",))).was_started == ["fl-gan-n2-s0"]
    assert len(run(out, grid(vary={"exchange.fanout": (2,)})).was_started) == 1
    cells = [cell.run for cell in ComparisonDirectory(out).read().cells]
    assert cells == [
        "gossip-n2-exchange.fanout-1-s0",
        "gossip-n2-exchange.fanout-2-s0",
        "gossip-n3-exchange.fanout-1-s0",
        "fl-gan-n2-s0",
    ]


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_a_variant_has_the_same_settings_with_every_seed(out):
    def grid(seed, fanout):
        variants = {"mine": {"algorithm": "gossip", "exchange": {"fanout": fanout}}}
        return Grid(algorithms=("mine",), nodes=(2,), seeds=(seed,), variants=variants)

    run(out, grid(0, 1))
    assert "variant `mine`" in complaint(out, grid(1, 2))
    assert run(out, grid(1, 1)).finished == 0


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_an_algorithm_that_nobody_knows_is_refused(out):
    run(out, Grid(algorithms=("centralised",)))
    path = out / "compare.toml"
    text = path.read_text().replace('algorithm = "centralised"', 'algorithm = "oldone"')
    path.write_text(text)
    told = complaint(out, Grid(algorithms=("centralised",), seeds=(1,)))
    assert "got `oldone`" in told
    assert "compare.toml" in told


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_rounding_is_not_the_machines_affair(out):
    grid = Grid(algorithms=("centralised",))
    run(out, grid)
    told = complaint(out, grid, varied(BASE, {"engine.precision": "tf32"}))
    assert "`engine.precision` from `float32`" in told


@pytest.mark.always
def test_what_cannot_be_run_is_told_before_anything_is_written(out):
    """Also if it is the last cell."""
    told = complaint(out, Grid(algorithms=("centralised", "gossip"), nodes=(2, 5000)))
    assert "in the run `gossip-n5000-s0`" in told
    assert not out.exists()


@pytest.mark.always
def test_a_folder_with_something_else_is_refused(out):
    out.mkdir()
    (out / "thesis.tex").write_text("years of work")
    assert f"at {out} " in complaint(out)


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_what_compare_has_not_made_is_never_removed(out):
    """A folder of somebody's, where a new cell would go; and one behind a link."""
    run(out, Grid(algorithms=("centralised",)))
    mine = out / "runs/gossip-n2-s0"
    mine.mkdir()
    (mine / "notes").write_text("mine")
    assert "`gossip-n2-s0`" in complaint(out)
    link = out / "runs/centralised-n1-s0"
    link.rename(out / "elsewhere")
    link.symlink_to(out / "elsewhere")
    (link / "summary.json").unlink()
    told = complaint(out, Grid(algorithms=("centralised",)))
    assert "`centralised-n1-s0`" in told


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_two_at_a_time_are_refused(out):
    out.mkdir()
    with (out / LOCK).open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        assert "another comparison" in complaint(out)
    run(out, Grid(algorithms=("centralised",)))


@pytest.mark.always
def test_without_fcntl_it_locks_as_windows_does(out, monkeypatch):
    locked = []

    def locking(descriptor, mode, size_bytes):
        if locked:
            raise PermissionError(errno.EACCES, "Permission denied")
        locked.append(size_bytes)

    monkeypatch.setitem(sys.modules, "fcntl", None)
    windows = types.SimpleNamespace(locking=locking, LK_NBLCK=2, LK_UNLCK=0)
    monkeypatch.setitem(sys.modules, "msvcrt", windows)
    monkeypatch.setattr("p2pgan.system.locks.sys", types.SimpleNamespace(platform="win32"))
    with compare_module._locked(ComparisonDirectory(out)):
        assert locked == [1]
        with (
            pytest.raises(RecordError, match="another comparison"),
            compare_module._locked(ComparisonDirectory(out)),
        ):
            raise AssertionError("two at a time")


@pytest.mark.skipif(
    threading.current_thread() is not threading.main_thread(), reason="signals need the main thread"
)
@pytest.mark.parametrize(("number", "is_cut_short"), [(1, True), (3, False)])
def test_a_signal_after_the_last_round_of_a_run_ends_it_too(out, monkeypatch, number, is_cut_short):
    """The run is whole; what follows is not run, if anything does."""

    class Warned(Log):
        def on_interrupt(self):
            self.was_replaced.append("told")

    def signalled(simulation, reason):
        if simulation.directory.path.name == ALL[number]:
            signal.raise_signal(signal.SIGINT)
        usual(simulation, reason)

    usual, log = Lockstep.save, Warned()
    with monkeypatch.context() as patch:
        patch.setattr(Lockstep, "save", signalled)
        assert compare(BASE, GRID, ComparisonDirectory(out), Path(), log) is is_cut_short
    assert log.was_replaced == ["told"]
    assert log.was_ended == ALL[: number + 1]
    assert run(out).finished == number + 1


@pytest.mark.always
@pytest.mark.usefixtures("stops")
def test_an_interrupt_between_runs_ends_it_too(out):
    class Impatient(Log):
        def started(self, planned):
            raise KeyboardInterrupt

    assert compare(BASE, GRID, ComparisonDirectory(out), Path(), Impatient())
    assert run(out).finished == 0


@pytest.mark.parametrize("name", ["standalone", "fl-gan", "centralised"])
def test_what_a_grid_leaves_at_its_base_value_changes_no_run(tmp_path, name):
    """Else a comparison would show one run under settings that it did not have."""
    others = {
        "exchange_every": 4,
        "overlay": "ring",
        "partition": "by-class",
        "exchange.draw": "push",
        "exchange.fanout": 2,
        "exchange.moments": "reset",
        "fl.send": "deltas",
        "fl.over_selection": 2.0,
        "md.batches": 2,
        "coordinator.lose_every": 3,
    }
    chosen = algorithm(name)
    spared = irrelevant(chosen, BASE) & others.keys()
    assert len(spared) >= 3
    base = varied(BASE, {"algorithm": name, "nodes": 3})
    other = varied(base, {key: others[key] for key in spared})
    ends = [
        simulate(config, tmp_path, tmp_path / str(number), lambda simulation: None).summary
        for number, config in enumerate((base, other))
    ]
    assert ends[0]["scores"] == ends[1]["scores"]
    assert ends[0]["consensus"] == ends[1]["consensus"]


@pytest.fixture
def stops(monkeypatch):
    """Replaces training by writing a run's files. Returns the runs to interrupt, by name."""
    names = set()

    def pretend(plan, data_dir, path, *callbacks):
        directory = RunDirectory(path)
        summary = {"run": path.name, "interrupted": path.name in names}
        path.mkdir(parents=True)
        directory.run_toml.write_text(tomli_w.dumps(to_tables(plan.config)))
        directory.summary.write_text(json.dumps(summary))
        directory.state.touch()
        return Finished(directory, summary, False)

    monkeypatch.setattr("p2pgan.sim.lockstep.run.simulate", pretend)
    return names


ONE = Grid(algorithms=("gossip",), nodes=(2,))


@pytest.mark.always
def test_only_the_interrupted_and_the_missing_runs_are_trained_again(out, stops):
    log = Log()
    stops.add(ALL[1])
    assert compare(BASE, GRID, ComparisonDirectory(out), Path(), log)
    assert log.was_started == ALL[:2]
    stops.clear()
    log = run(out)
    assert (log.finished, log.was_started, log.was_replaced) == (1, ALL[1:], [ALL[1]])
    assert sorted(path.name for path in (out / "runs").iterdir()) == sorted(ALL)
    assert not RunDirectory(out / "runs" / ALL[0]).state.exists()


@pytest.mark.always
def test_a_new_seed_on_another_machine_keeps_the_earlier_runs(out, stops):
    run(out, ONE)
    other = varied(BASE, {"device": "auto", "engine.threads": 2, "daemon.wait_s": 3})
    log = run(out, Grid(algorithms=("gossip",), nodes=(2,), seeds=(1,)), other)
    assert log.was_started == ["gossip-n2-s1"]
    assert [cell.seed for cell in ComparisonDirectory(out).read().cells] == [0, 1]


@pytest.mark.always
def test_runs_with_other_settings_are_never_mixed_in(out, stops):
    run(out, ONE)
    later = Grid(algorithms=("gossip",), nodes=(2,), seeds=(1,))
    assert "`iterations` from `4` to `6`" in complaint(out, later, varied(BASE, {"iterations": 6}))
    wider = Grid(algorithms=("gossip",), nodes=(2,), vary={"iterations": (4, 6)})
    assert "does not vary `iterations`" in complaint(out, wider)
    stored = out / "runs/gossip-n2-s0/run.toml"
    stored.write_text(stored.read_text().replace("iterations = 4", "iterations = 8"))
    assert "`iterations` from `8` to `4`" in complaint(out, ONE)


@pytest.mark.always
@pytest.mark.parametrize(("seed", "name"), [(0, "notes.txt"), (1, "run.toml")])
def test_a_users_files_in_the_place_of_a_run_are_kept(out, stops, seed, name):
    run(out, ONE)
    place = out / f"runs/gossip-n2-s{seed}"
    shutil.rmtree(place, ignore_errors=True)
    place.mkdir()
    (place / name).write_text("mine")
    assert "did not create" in complaint(
        out, Grid(algorithms=("gossip",), nodes=(2,), seeds=(seed,))
    )
