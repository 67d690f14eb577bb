"""Nodes that are started again, and what may come between."""

import errno
import os
import signal
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.daemon.up import processes as family_module
from p2pgan.daemon.up.children import STOP_EXTRA_S
from p2pgan.daemon.up.forks import warm_up
from p2pgan.daemon.up.processes import (
    BACKOFF_MAX_S,
    WINDOW_S,
    Child,
    NodeProcesses,
    RestartPolicy,
    Restarts,
)
from p2pgan.errors import ConfigError
from p2pgan.plan.prepare import prepare
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.problems import INCOMPLETE
from p2pgan.record.reader import Follower
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, NodeStopped, Problem, RoundFinished, Scores, kind_of
from tests.sim.lockstep.untrained import small_plan

POLICY = RestartPolicy(when="on-failure", most=2)


class Processes:
    """A context whose processes are none; `start` may fail, or be interrupted."""

    def __init__(self):
        self.on_start = lambda: None
        self.started = []

    def Process(self, *, name, **_):
        return Process(self, name)


class Process:
    """One that never ends."""

    exitcode = None

    def __init__(self, processes, name):
        self.processes, self.name = processes, name
        self.pid = None

    def start(self):
        if self.name != "guard":
            self.processes.on_start()
        self.pid = 10**9
        self.processes.started.append(self.name)


@pytest.fixture
def processes(monkeypatch):
    made = Processes()
    made.Pipe = warm_up().Pipe  # type: ignore[attr-defined]
    monkeypatch.setattr(family_module, "warm_up", lambda: made)
    return made


@pytest.fixture
def family(tmp_path, processes):
    config = RunConfig(nodes=2, iterations=60, exchange_every=10, device="cpu")
    made = NodeProcesses(
        plan=prepare(config, tmp_path),
        directory=RunDirectory(tmp_path),
        run="run",
        data_dir=tmp_path,
        policy=POLICY,
    )
    follower = Follower(made.directory.node_events("0"))
    made.children = [Child(node="0", follower=follower, restarts=Restarts(POLICY), again_at_s=0.0)]
    yield made
    made.children.clear()
    made._guard = None
    with made.whole():
        pass


@pytest.mark.parametrize(
    "error", [OSError(errno.EAGAIN, "Resource temporarily unavailable"), EOFError("unexpected EOF")]
)
def test_who_cannot_be_started_again_has_failed_once_more(family, processes, error):
    """The others go on; in the end it stays down."""
    (child,) = family.children

    def refuse():
        raise error

    processes.on_start = refuse
    said = []
    for _ in range(POLICY.most):
        family._start_again(said.append)
        assert child.again_at_s is not None
        assert str(error.args[-1]) in said[-1]
        child.again_at_s = 0.0  # its time has come
    family._start_again(said.append)
    assert child.is_over
    assert "after 2 restarts" in family.failed["0"]


def test_who_can_be_started_at_the_second_time_is_there(family, processes):
    (child,) = family.children
    errors = [BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")]

    def refuse_once():
        if errors:
            raise errors.pop()

    processes.on_start = refuse_once
    said = []
    family._start_again(said.append)
    child.again_at_s = 0.0
    family._start_again(said.append)
    assert processes.started == ["guard", "0"]
    assert child.process is not None
    assert said[-1] == "node 0 was restarted"


@pytest.mark.parametrize(
    ("ask", "wish"), [(NodeProcesses.stop, signal.SIGTERM), (NodeProcesses.abort, signal.SIGINT)]
)
def test_who_is_started_while_all_are_asked_to_stop_hears_of_it(
    family, processes, monkeypatch, ask, wish
):
    asked = []
    monkeypatch.setattr(os, "kill", lambda pid, number: asked.append((pid, number)))
    processes.on_start = lambda: ask(family)
    family._start_again(lambda line: None)
    assert asked == [(10**9, wish)]


@pytest.mark.parametrize(
    ("code", "last", "cause"),
    [(1, "MemoryError", "MemoryError"), (7, "node 1 joined", "ended with exit status 7")],
)
def test_neither_news_nor_an_earlier_error_is_a_cause(family, code, last, cause):
    (child,), stderr = family.children, family._stderr("0")
    stderr.parent.mkdir(parents=True)
    stderr.write_text("p2pgan: an earlier error\n")
    family.start_child(child, resume=True)
    stderr.write_text(stderr.read_text() + last)
    assert family._cause(child, code) == cause


def test_nothing_is_started_again_unasked():
    restarts = Restarts(RestartPolicy())
    assert restarts.after_failure(0.0) is None
    assert restarts.count == 0


def test_waits_double_until_nothing_helps():
    restarts = Restarts(RestartPolicy(when="on-failure", most=5))
    now_s, waits = 100.0, []
    while (again_s := restarts.after_failure(now_s)) is not None:
        waits.append(again_s - now_s)
        now_s = again_s  # it fails at once
    assert waits == [1, 2, 4, 8, 16]
    assert restarts.count == 5


def test_what_ran_for_a_minute_begins_anew():
    restarts = Restarts(RestartPolicy(when="on-failure", most=1))
    for failure in range(4):
        now_s = failure * WINDOW_S
        assert restarts.after_failure(now_s) == now_s + 1
        assert restarts.after_failure(now_s + WINDOW_S / 2) is None
    assert restarts.count == 4


def test_no_wait_is_longer_than_the_longest():
    restarts = Restarts(RestartPolicy(when="on-failure", most=10))
    assert [restarts.after_failure(0.0) for _ in range(10)][-1] == BACKOFF_MAX_S


def test_a_limit_of_nothing_is_refused():
    with pytest.raises(ConfigError, match="--restart-max"):
        RestartPolicy(when="on-failure", most=0)


@pytest.fixture
def mocked(tmp_path, monkeypatch):
    """Starts runs whose processes, signals and clock are mocks."""
    clock, kill, context = Mock(return_value=0.0), Mock(), Mock()
    context.Pipe.return_value = Mock(), Mock()
    context.Process.side_effect = lambda name, args, **_: Mock(pid=name, exitcode=None, args=args)
    monkeypatch.setattr(family_module, "warm_up", lambda: context)
    monkeypatch.setattr(family_module, "connection", Mock())
    monkeypatch.setattr(family_module, "os", SimpleNamespace(kill=kill))
    monkeypatch.setattr(family_module, "time", SimpleNamespace(monotonic=clock))
    monkeypatch.setattr(family_module, "in_time", lambda record: record.time_s)

    def start(settings="", but="", **options):
        plan, directory = small_plan(settings), RunDirectory(tmp_path)
        made = NodeProcesses(
            plan=plan, directory=directory, run="run", data_dir=Path("data"), **options
        )
        made.start([*but])
        return made

    return SimpleNamespace(start=start, clock=clock, kill=kill)


def watched_once(family):
    """Lets the supervisor make one pass over its nodes, and returns the reported progress."""
    report = Mock(side_effect=[None, StopIteration])
    with suppress(StopIteration):
        family.watch(report, Mock(), lambda line: None)
    return report.call_args_list[0].args[0]


@pytest.mark.parametrize("resume", [False, True])
def test_each_started_node_gets_its_own_port_and_the_run_s_folders(mocked, tmp_path, resume):
    family = mocked.start("daemon.http=127.0.0.1:8100", but="1", resume=resume)
    plans = [child.process.args[0].launch for child in family.children]
    assert [(one.node, one.config.daemon.http[-4:]) for one in plans] == [
        ("0", "8100"),
        ("2", "8102"),
    ]
    assert {(one.resume, one.directory, one.data_dir) for one in plans} == {
        (resume, tmp_path, Path("data"))
    }


@pytest.mark.parametrize(
    ("code", "is_asked", "cause", "restarts"),
    [
        (0, False, "", {}),
        (-signal.SIGTERM, True, "", {}),
        (-signal.SIGTERM, False, "", {"0": 1}),
        (-signal.SIGKILL, True, "signal 9", {}),
        (INCOMPLETE, False, "no neighbor", {}),
        (1, False, "diverged", {}),
    ],
)
def test_only_a_node_that_dies_unasked_is_restarted(mocked, code, is_asked, cause, restarts):
    family = mocked.start(policy=POLICY)
    if is_asked:
        family.stop()
    family.children[0].process.exitcode = code
    if lasting := {INCOMPLETE: "alone", 1: "diverged"}.get(code):
        facts = Facts({})
        facts.tell("0", NodeStopped(reason="finished", iterations=1, rounds=1))
        facts.problems.append(Problem(code=lasting, nodes=["0"]))
        family.children[0].outcome = assess(facts)
    watched_once(family)
    assert (family.restarts, bool(family.failed)) == (restarts, bool(cause))
    assert cause in family.failed.get("0", "")


@pytest.mark.parametrize(
    ("ask", "patience_s"),
    [(NodeProcesses.stop, 7 + STOP_EXTRA_S), (NodeProcesses.abort, family_module.ABORT_S)],
)
def test_a_node_that_does_not_stop_is_killed_when_its_time_is_up(mocked, ask, patience_s):
    family = mocked.start("daemon.drain_s=7", but="01")
    ask(family)
    for late_s in (-0.1, 0.1):
        mocked.clock.return_value = patience_s + late_s
        watched_once(family)
        assert (mocked.kill.call_args.args == ("2", signal.SIGKILL)) == (late_s > 0)


def test_workers_are_killed_once_they_could_have_given_up_on_their_coordinator(mocked):
    family = mocked.start("algorithm=fl-gan daemon.drain_s=7 coordinator.wait_s=100", but="01")
    next(child for child in family.children if child.node == "coordinator").process.exitcode = 0
    for now_s in (0, 106 + STOP_EXTRA_S):
        mocked.clock.return_value = now_s
        watched_once(family)
    assert not mocked.kill.called
    mocked.clock.return_value += 2
    watched_once(family)
    mocked.kill.assert_called_with("2", signal.SIGKILL)


def test_progress_sums_iterations_averages_scores_and_waits_for_the_slowest(mocked):
    family = mocked.start("algorithm=gossip iterations=100", but="2")
    for child, pace in zip(family.children, (10, 20), strict=True):
        rounds = [RoundFinished(round=one, iterations=one * pace) for one in (1, 2, 3)]
        bodies = [
            NodeStarted(),
            *rounds,
            Scores(round=3, iterations=3 * pace, fid=pace, ms=pace / 10, samples=1),
        ]
        head = {"node": child.node, "wall": datetime.now(UTC)}
        records = [
            SimpleNamespace(body=body, kind=kind_of(type(body)), time_s=10.0 * at, **head)
            for at, body in enumerate(bodies)
        ]
        child.follower = Mock(**{"poll.return_value": records})
    found = watched_once(family)
    assert (found.iterations, found.iterations_total, found.ready) == (90, 200, 2)
    assert found.left_s == pytest.approx(70)
    assert sorted(one.fid for one in found.latest) == [10, 20]
    assert [[one.iterations for one in scoring] for scoring in found.scorings] == [[30]]


def test_under_a_time_limit_progress_is_the_share_that_the_furthest_node_has_used(mocked):
    family = mocked.start()
    config = msgspec.structs.replace(family.plan.config, minutes=2.0)
    family.plan = replace(family.plan, config=config)
    family.children[0].used_s, family.children[1].used_s = 12.0, 30.0
    found = watched_once(family)
    assert (found.share, found.left_s, found.iterations_total) == (0.25, 90, 0)
