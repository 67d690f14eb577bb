"""Runs with a coordinator: real processes, real sockets, and what goes wrong there."""

import os
import signal
import threading
from contextlib import ExitStack

import msgspec
import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import CoordinatorConfig, FederatedConfig, SplitConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig, ScoreConfig
from p2pgan.daemon.loop import NodeLoop, Services, Trainer
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.up import children, processes, supervisor
from p2pgan.daemon.up.processes import RestartPolicy
from p2pgan.daemon.up.supervisor import UpOptions
from p2pgan.daemon.up.supervisor import config_of as config_of_run
from p2pgan.node.roles import assemble, whole_overlay
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import (
    CheckpointRestored,
    NodeStarted,
    NodeStopped,
    RoundFinished,
    Scores,
    SumFailed,
    VectorMixed,
)
from p2pgan.results.saved import Run
from p2pgan.views.summary import summarise
from tests.daemon.forked import node_start
from tests.daemon.logs import bodies, is_gone, kill, pid_of
from tests.node.seats import seat_of
from tests.ports import free_addresses

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("alert_supervisor")]

HUB = "coordinator"

CONFIG = RunConfig(
    algorithm="md-gan",
    nodes=4,
    iterations=60,
    exchange_every=20,
    device="cpu",
    score=ScoreConfig(samples=20, every=0),
    daemon=DaemonConfig(wait_s=60.0, drain_s=20.0),
)

PLAIN = UpOptions()

PATIENT = CoordinatorConfig(deadline_first_s=100, deadline_min_s=100, lost_after_s=100)
"""On a busy machine a process may pause for longer than the usual deadline; then an iteration or a
move goes on without its worker, and computes something else."""


def config_of(**changes):
    return msgspec.structs.replace(CONFIG, **changes)


def run(config, out, on_progress=lambda progress: None, options=PLAIN):
    return supervisor.up(
        config, out.parent, out, on_progress=on_progress, say=lambda line: None, options=options
    )


@pytest.fixture
def restarted(until):
    """Kills a node and starts it again by hand, with `node start --resume`."""
    with ExitStack() as stack:

        def restart(out, node):
            pid = pid_of(out, node)
            kill(out, node)
            until(lambda: is_gone(pid))
            files = "--config", out / "run.toml", "--overlay", out / "overlay.json", "--out", out
            return stack.enter_context(node_start("--id", node, "--resume", "--run", "run", *files))

        yield restart


class Once:
    """Does something when the coordinator has come so far."""

    def __init__(self, iterations, act):
        self._iterations, self._act = iterations, act
        self.is_done = False

    def __call__(self, progress):
        if not self.is_done and progress.iterations >= self._iterations:
            self.is_done = True
            self._act()


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_a_run_ends_well_and_its_generator_is_the_coordinator_s(tmp_path, algorithm):
    seen = []
    out = tmp_path / "run"
    config = config_of(algorithm=algorithm, coordinator=PATIENT)
    outcome = run(config, out, seen.append)
    assert outcome.failed == {}
    summary = outcome.summary
    assert (summary["nodes"], summary["iterations"], summary["rounds"]) == (4, 60, 3)
    assert {body.reason for body in bodies(out, NodeStopped)} == {"finished"}
    assert summarise(RunDirectory(out)).unaccounted == []
    assert [body.iterations for body in bodies(out, Scores)] == [60]
    assert len(bodies(out, Scores, HUB)) == 1
    assert summary["scores"]["fid"]["std"] == 0
    assert (summary["consensus"]["d"] is not None) == (algorithm == "md-gan")
    assert (seen[-1].iterations, seen[-1].iterations_total, seen[-1].nodes) == (60, 60, 5)
    done = Run.open(out)
    assert (done.saved_nodes, done.unsaved_nodes) == ([HUB], [])
    assert done.images(HUB, 3, 0).shape == (3, 1, 8, 8)
    assert done.scores(tmp_path)[HUB].fid == pytest.approx(summary["scores"]["fid"]["mean"])
    if algorithm == "md-gan":
        moves = [body for body in bodies(out, VectorMixed) if body.purpose == "move"]
        assert len(moves) == 2 * 4


HOSTILE = {
    "attack": AttackConfig(kind="noise", members=("1",), strength=0.3),
    "robust": RobustConfig(generator="geometric-median"),
    "md": SplitConfig(batches=1),
}


@pytest.mark.parametrize(
    ("algorithm", "iterations", "settings"),
    [
        ("md-gan", 100, {}),
        ("md-gan", 60, HOSTILE),
        ("md-gan", 60, {"judges": JudgesConfig(rule="odds"), "partition": "by-class"}),
        ("fl-gan", 60, HOSTILE),
    ],
    ids=["md-gan", "md-gan-hostile", "md-gan-odds", "fl-gan-hostile"],
)
def test_daemons_compute_what_the_simulator_computes(tmp_path, algorithm, iterations, settings):
    """Discriminator by discriminator, as daemons do: in larger blocks sums round otherwise, which
    a long training amplifies."""
    from p2pgan.config.training import EngineConfig
    from p2pgan.sim.lockstep.run import simulate

    engine = EngineConfig(block_nodes=1)
    config = config_of(
        algorithm=algorithm, iterations=iterations, engine=engine, coordinator=PATIENT, **settings
    )
    run(config, tmp_path / "real")
    simulate(config, tmp_path, tmp_path / "simulated", lambda simulation: None)

    def losses(out):
        return {
            (record.node, record.body.round): (record.body.loss_d or 0, record.body.loss_g or 0)
            for record in records_of(RunDirectory(out))
            if isinstance(record.body, RoundFinished) and record.node != HUB
        }

    real, simulated = losses(tmp_path / "real"), losses(tmp_path / "simulated")
    assert len(real) == iterations // 20 * 4
    assert real.keys() == simulated.keys()
    for key in real:
        assert real[key] == pytest.approx(simulated[key], abs=1e-4)


def test_updates_are_masked_and_a_killed_worker_spoils_no_sum(tmp_path):
    out = tmp_path / "run"
    config = config_of(
        algorithm="fl-gan",
        nodes=5,
        iterations=120,
        exchange_every=10,
        coordinator=PATIENT,
        fl=FederatedConfig(secure=True),
    )
    outcome = run(config, out, Once(40, lambda: kill(out, "3")))
    assert list(outcome.failed) == ["3"]
    assert bodies(out, NodeStopped, HUB)[0].reason == "finished"
    assert bodies(out, NodeStopped, HUB)[0].iterations == 120
    mixed = bodies(out, VectorMixed, HUB)
    assert {body.purpose for body in mixed} == {"masked"}
    assert 12 * 4 <= len(mixed) < 12 * 5
    assert bodies(out, SumFailed) == []


def test_a_worker_that_stays_frozen_is_killed_when_all_is_over(tmp_path, monkeypatch):
    """Nobody else could end it, and the supervisor waits for all."""
    monkeypatch.setattr(children, "STOP_EXTRA_S", 0.5)
    out = tmp_path / "run"
    limits = CoordinatorConfig(
        deadline_first_s=5.0, deadline_min_s=0.2, lost_after_s=1.0, wait_s=4.0
    )
    daemon = DaemonConfig(wait_s=60.0, drain_s=1.0)
    config = config_of(nodes=3, iterations=100, coordinator=limits, daemon=daemon)
    freeze = Once(40, lambda: os.kill(pid_of(out, "2"), signal.SIGSTOP))
    outcome = run(config, out, freeze)
    assert outcome.failed == {"2": "still there 5.5 s after its coordinator had ended: killed"}
    assert [body.reason for body in bodies(out, NodeStopped, HUB)] == ["finished"]
    assert outcome.summary["iterations"] == 100


def test_a_supervisor_can_start_a_killed_coordinator_again(tmp_path, monkeypatch):
    """Workers wait for it, and no round is left out."""
    monkeypatch.setattr(processes, "BACKOFF_S", 0.0)
    out = tmp_path / "run"
    config = config_of(algorithm="fl-gan", nodes=2, iterations=200, exchange_every=10)
    killing = Once(50, lambda: kill(out, HUB))
    options = UpOptions(policy=RestartPolicy(when="on-failure"))
    outcome = run(config, out, killing, options)
    assert outcome.failed == {}
    assert outcome.summary["restarts"] == {HUB: 1}
    (restored,) = bodies(out, CheckpointRestored, HUB)
    assert restored.iterations >= 40
    assert {body.iterations for body in bodies(out, RoundFinished, HUB)} == {*range(10, 201, 10)}
    assert len({body.address for body in bodies(out, NodeStarted, HUB)}) == 1
    assert {body.reason for body in bodies(out, NodeStopped)} == {"finished"}


def test_a_run_that_was_stopped_goes_on_where_it_lies(tmp_path):
    out = tmp_path / "run"
    config = config_of(algorithm="fl-gan", nodes=2, iterations=200, exchange_every=10)
    stop = Once(50, lambda: os.kill(os.getpid(), signal.SIGTERM))
    assert run(config, out, stop).interrupted
    moved = tmp_path / "moved"
    out.rename(moved)
    options = UpOptions(resume=RunDirectory(moved))
    outcome = run(config_of_run(RunDirectory(moved), {}), moved, options=options)
    assert (outcome.failed, outcome.interrupted) == ({}, False)
    assert outcome.summary["iterations"] == 200
    assert {body.iterations for body in bodies(moved, RoundFinished, HUB)} == {*range(10, 201, 10)}
    assert {record.run for record in records_of(RunDirectory(moved))} == {"run"}
    for node in (HUB, *"01"):
        assert len({body.address for body in bodies(moved, NodeStarted, node)}) == 1


def test_a_worker_that_was_killed_comes_back_into_its_log(tmp_path, restarted):
    """It is given a discriminator, and makes rounds again."""
    out = tmp_path / "run"
    again = []
    stopped = []

    def on_progress(progress):
        if not again and progress.iterations >= 40:
            again.append(restarted(out, "2"))
        elif again and not stopped and (again[0].poll() is not None or is_back()):
            stopped.append(True)
            again[0].terminate()
            os.kill(os.getpid(), signal.SIGTERM)

    def is_back():
        log = [r for r in records_of(RunDirectory(out)) if r.node == "2"]
        starts = [r.seq for r in log if isinstance(r.body, NodeStarted)]
        return len(starts) == 2 and any(
            r.seq > starts[1] for r in log if isinstance(r.body, RoundFinished)
        )

    config = config_of(nodes=3, iterations=10**7, exchange_every=5)
    outcome = run(config, out, on_progress)
    assert again[0].wait() == 0, again[0].output
    assert list(outcome.failed) == ["2"]
    numbers = [record.seq for record in records_of(RunDirectory(out)) if record.node == "2"]
    assert sorted(numbers) == list(range(len(numbers)))


class Node:
    """A node with real networks in a thread of its own; its records."""

    def __init__(self, config, node, addresses, out):
        experiment = prepare(config, out)
        seat = seat_of(node, out / node / "checkpoint.safetensors")
        part = assemble(experiment, whole_overlay(experiment), seat)
        self.transport = Transport(addresses[node], {n: addresses[n] for n in part.neighbors})
        self.trainer = Trainer(part.make_work, self.transport.wake)
        self.records = []
        self.ended = None
        self.loop = NodeLoop(
            part.machine, self.transport, self.trainer, Services(self.records.append, 65_536)
        )
        self.loop.host.provide(part.snapshot, part.seal)
        self.thread = threading.Thread(target=self._run, name=node, daemon=True)

    def _run(self):
        try:
            self.ended = self.loop.run(1)
        finally:
            self.trainer.close(30.0)
            self.transport.close()

    def refusals(self):
        return {
            (r.fields["peer"], r.fields["reason"], r.fields["by"])
            for r in self.records
            if r.kind == "peer_refused"
        }


def test_a_worker_with_other_settings_is_refused_on_both_sides(tmp_path):
    """And the run goes on with the others."""
    names = (HUB, "0", "1", "2")
    addresses = free_addresses(names)
    usual = config_of(
        nodes=3,
        iterations=30,
        exchange_every=10,
        md=SplitConfig(batches=2),
        daemon=DaemonConfig(wait_s=5.0),  # for who was refused, and may come again
    )
    nodes = {
        name: Node(
            msgspec.structs.replace(usual, md=SplitConfig(batches=1)) if name == "1" else usual,
            name,
            addresses,
            tmp_path,
        )
        for name in names
    }
    for node in nodes.values():
        node.thread.start()
    for node in nodes.values():
        node.thread.join(60.0)
    assert nodes["1"].ended is not None
    assert "refuses this node" in nodes["1"].ended.failure
    assert ("1", "architecture", "us") in nodes[HUB].refusals()
    assert (HUB, "architecture", "them") in nodes["1"].refusals()
    hub = nodes[HUB].ended
    assert hub is not None
    assert hub.reason == "finished"
