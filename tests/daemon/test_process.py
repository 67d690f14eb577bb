"""One daemon, from a plan to an exit status."""

import contextlib
import dataclasses
import json
import os
import resource
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import CoordinatorConfig
from p2pgan.config.training import PrivacyConfig, ScoreConfig
from p2pgan.daemon import process
from p2pgan.daemon.directory import node_lock
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import (
    CheckpointError,
    P2PGanError,
    RecordError,
    RemoteProtocolError,
    TransportError,
)
from p2pgan.node import roles
from p2pgan.node.host import Ended
from p2pgan.node.work.gossip import CohortWork
from p2pgan.overlay import files as overlay_files
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Record
from p2pgan.record.problems import INCOMPLETE, SUCCEEDED
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, NodeStopped, PeerJoined, Problem
from tests.daemon.plans import CONFIG, addressed, experiment_of, plan_of
from tests.daemon.statistics import health_of


def logged(tmp_path):
    lines = (tmp_path / "nodes" / "0" / "events.jsonl").read_text().splitlines()
    return [json.loads(line) for line in lines]


def test_a_node_runs_logs_scores_and_saves(tmp_path):
    experiment = experiment_of(tmp_path)
    said = []
    before = signal.getsignal(signal.SIGINT)
    status = process.run_node(plan_of(experiment, tmp_path), said.append, experiment)
    assert status == 0
    assert signal.getsignal(signal.SIGINT) is before
    kinds = [record["kind"] for record in logged(tmp_path)]
    assert kinds[:2] == ["run_started", "node_started"]
    assert kinds.count("round_finished") == 3
    assert kinds[-5:-2] == ["scores", "samples_saved", "checkpoint_saved"]
    assert kinds[-2:] == ["run_outcome", "node_stopped"]
    saved = next(record for record in logged(tmp_path) if record["kind"] == "checkpoint_saved")
    assert saved["path"] == "nodes/0/checkpoint.safetensors"
    assert (tmp_path / saved["path"]).is_file()
    started = logged(tmp_path)[1]
    assert started["pid"] == os.getpid()
    assert started["control"] in said[0]
    assert started["address"] in said[0]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("signals", "status", "reason", "is_saved"),
    [
        ([signal.SIGTERM], 0, "terminated", True),
        ([signal.SIGTERM, signal.SIGINT], 130, "aborted", False),
    ],
)
@pytest.mark.usefixtures("said_in_the_loop")
def test_signals(tmp_path, signals, status, reason, is_saved):
    """The first stops in good order; an interrupt after that at once."""
    every = ScoreConfig(samples=20, every=1)
    experiment = experiment_of(tmp_path, iterations=10**8, score=every)

    def say(line):
        if line.startswith("iteration 2/"):
            for number in signals:
                os.kill(os.getpid(), number)

    assert process.run_node(plan_of(experiment, tmp_path), say, experiment) == status
    kinds = [record["kind"] for record in logged(tmp_path)]
    assert logged(tmp_path)[-1]["reason"] == reason
    assert ("checkpoint_saved" in kinds) == is_saved


@pytest.mark.slow
@pytest.mark.usefixtures("said_in_the_loop")
def test_systemd_and_whoever_asks_are_told_how_the_node_is(tmp_path):
    """From the first word to the last; the metrics are those of this node."""
    daemon = msgspec.structs.replace(CONFIG.daemon, http="0")
    experiment = experiment_of(tmp_path, iterations=60, daemon=daemon)
    asked = []
    urls = []

    def say(line):
        if "health and metrics at" in line:
            urls.append(line.split()[-1])
        elif line.startswith("iteration") and not asked:
            asked.append(urllib.request.urlopen(f"{urls[0]}/metrics", timeout=30).read().decode())

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        variables = {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        plan = plan_of(experiment, tmp_path, environment=variables)
        assert process.run_node(plan, say, experiment) == SUCCEEDED
        systemd.setblocking(False)
        told = [systemd.recv(4096).decode()]
        with suppress(BlockingIOError):
            while True:
                told.append(systemd.recv(4096).decode())
    assert told[0].startswith("READY=1\n")
    assert not any("STOPPING=1" in text for text in told)
    assert "p2pgan_iterations_wanted 60.0" in asked[0]
    with pytest.raises(urllib.error.URLError):
        urllib.request.urlopen(f"{urls[0]}/healthz", timeout=30)


def test_a_fault_in_the_work_is_told_with_its_traceback(tmp_path, monkeypatch):
    def broken(self, iterations):
        raise ZeroDivisionError("in the middle")

    monkeypatch.setattr(CohortWork, "train", broken)
    experiment = experiment_of(tmp_path)
    said = []
    with pytest.raises(P2PGanError, match="in the middle"):
        process.run_node(plan_of(experiment, tmp_path), said.append, experiment)
    assert "Traceback" in said[-1]
    assert logged(tmp_path)[-1]["reason"] == "failed"


def test_an_error_of_ours_in_the_work_stays_what_it_is(tmp_path, monkeypatch):
    def full(self, state):
        del state
        raise RecordError(expected="room", got="none", at="disk")

    monkeypatch.setattr(CohortWork, "save", full)
    experiment = experiment_of(tmp_path)
    with pytest.raises(RecordError, match="expected room"):
        process.run_node(plan_of(experiment, tmp_path), lambda line: None, experiment)


@pytest.mark.slow
@pytest.mark.parametrize("failures", [1, 3, 6])
def test_a_full_disk_ends_a_run_only_at_its_end(tmp_path, monkeypatch, failures):
    """Two checkpoints amid three rounds, and the last one, which is tried four times."""
    left = [failures]
    save = CohortWork.save

    def full(self, state):
        left[0] -= 1
        if left[0] >= 0:
            raise CheckpointError(expected="room", got="none", at="disk")
        return save(self, state)

    monkeypatch.setattr(CohortWork, "save", full)
    daemon = msgspec.structs.replace(CONFIG.daemon, checkpoint_every=1, drain_s=0.5)
    experiment = experiment_of(tmp_path, iterations=6, exchange_every=2, daemon=daemon)
    plan = plan_of(experiment, tmp_path)
    if failures < 6:
        assert process.run_node(plan, lambda line: None, experiment) == SUCCEEDED
    else:
        with pytest.raises(CheckpointError, match="expected room"):
            process.run_node(plan, lambda line: None, experiment)
    kinds = [record["kind"] for record in logged(tmp_path)]
    assert kinds.count("checkpoint_failed") == min(failures, 5)
    assert kinds.count("checkpoint_saved") == {1: 2, 3: 1, 6: 0}[failures]
    assert kinds.count("round_finished") == 3


@pytest.mark.slow
@pytest.mark.parametrize("more", [0, 2])
def test_a_full_disk_fails_a_finished_node_only_if_it_trains_again(tmp_path, monkeypatch, more):
    def full(*_, **__):
        raise CheckpointError(expected="room", got="none", at="disk")

    daemon = msgspec.structs.replace(CONFIG.daemon, drain_s=0.0)
    experiment = experiment_of(tmp_path, iterations=4, daemon=daemon)
    process.run_node(plan_of(experiment, tmp_path), lambda line: None, experiment)
    monkeypatch.setattr("p2pgan.node.saving.write_atomic", full)
    experiment = experiment_of(tmp_path, iterations=4 + more, daemon=daemon)
    again = dataclasses.replace(plan_of(experiment, tmp_path), resume=True)
    with pytest.raises(CheckpointError) if more else contextlib.nullcontext():
        assert process.run_node(again, lambda line: None, experiment) == SUCCEEDED


def test_an_address_in_use_leaves_no_log(tmp_path):
    experiment = experiment_of(tmp_path)
    used = Transport("tcp://127.0.0.1:*", {})
    plan = plan_of(experiment, tmp_path, address=used.address)
    with pytest.raises(TransportError, match="in use"):
        process.run_node(plan, lambda line: None, experiment)
    used.close(0)
    assert not RunDirectory(tmp_path).node_events("0").exists()


def test_a_node_that_prepares_itself_does_not_begin_without_its_scorer(tmp_path, monkeypatch):
    launch = plan_of(experiment_of(tmp_path), tmp_path)
    config = msgspec.structs.replace(launch.config, score=ScoreConfig(shared=False))
    lacking = Mock(side_effect=CheckpointError(message="no weights", at="scorer"))
    monkeypatch.setattr("p2pgan.plan.scoring.load_scorer", lacking)
    with pytest.raises(CheckpointError, match="no weights"):
        process.run_node(dataclasses.replace(launch, config=config), lambda line: None)
    assert not RunDirectory(tmp_path).node_events("0").exists()


def test_who_is_there_already_is_not_started_beside_itself(tmp_path):
    """Whoever comes second has no other address that is in use, and touches nothing."""
    experiment = experiment_of(tmp_path)
    plan = plan_of(experiment, tmp_path)
    part = RunDirectory(tmp_path).checkpoint("0").with_name(".checkpoint.1.part")
    with node_lock(RunDirectory(tmp_path), "0"):
        part.touch()
        with pytest.raises(RecordError, match="node `0` is already running"):
            process.run_node(plan, lambda line: None, experiment)
    assert part.exists()
    assert process.run_node(plan, lambda line: None, experiment) == SUCCEEDED


def test_a_listener_that_is_gone_does_not_stop_the_node(tmp_path):
    """As when the terminal is closed, or the disk with the node's words is full."""

    def gone(line):
        raise BrokenPipeError

    experiment = experiment_of(tmp_path)
    assert process.run_node(plan_of(experiment, tmp_path), gone, experiment) == 0
    assert logged(tmp_path)[-1]["reason"] == "finished"


ABORTED = """
import threading, torch
from p2pgan.daemon import process
from p2pgan.daemon.loop import THREAD_NAME

busy = threading.Event()

def train():
    x = torch.ones(500, 500, requires_grad=True)
    while True:
        (x @ x @ x).sum().backward()
        busy.set()

threading.Thread(target=train, name=THREAD_NAME, daemon=True).start()
busy.wait()
process.leave_process(130)
"""


@pytest.mark.slow
def test_a_training_thread_that_is_left_behind_does_not_spoil_the_exit_status():
    done = subprocess.run([sys.executable, "-c", ABORTED], capture_output=True, timeout=120)
    assert (done.returncode, done.stderr) == (130, b"")


@pytest.mark.slow
@pytest.mark.parametrize("node", ["coordinator", "0"])
def test_who_has_no_checkpoint_begins_anew_in_its_log(tmp_path, closed_address, node):
    """As after a kill in the first round; a worker keeps nothing at any time. Both start without
    the others, and give up soon."""
    experiment = experiment_of(
        tmp_path,
        algorithm="md-gan",
        coordinator=CoordinatorConfig(wait_s=0.1),
        daemon=DaemonConfig(wait_s=0.1),
    )
    star = roles.whole_overlay(experiment)
    overlay_files.write(
        star.with_addresses({name: closed_address() for name in star.nodes}),
        tmp_path / "star.json",
    )
    plan = plan_of(experiment, tmp_path, node=node, overlay_file=tmp_path / "star.json")
    said = []
    for resume in (False, True):
        with pytest.raises(TransportError):
            process.run_node(dataclasses.replace(plan, resume=resume), said.append, experiment)
        RunDirectory(tmp_path).checkpoint(node).unlink(missing_ok=True)  # who is killed saves none
    log = (tmp_path / "nodes" / node / "events.jsonl").read_text().splitlines()
    records = [json.loads(line) for line in log]
    starts = [record for record in records if record["kind"] == "run_started"]
    assert [record.get("is_anew", False) for record in starts] == [False, node == "coordinator"]
    assert [record["seq"] for record in records] == list(range(len(records)))
    assert sum("no checkpoint" in line for line in said) == (node == "coordinator")


def test_a_full_disk_keeps_nobody_from_starting_again(tmp_path, monkeypatch):
    """A limit on file sizes, up to the first scores, stands for the disk."""
    experiment = experiment_of(tmp_path)
    plan = plan_of(experiment, tmp_path)
    process.run_node(plan, lambda line: None, experiment)
    before = logged(tmp_path)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    score = CohortWork.score

    def freed(self):
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        return score(self)

    monkeypatch.setattr(CohortWork, "score", freed)
    RunDirectory(tmp_path).checkpoint("0").unlink()
    size = (tmp_path / "nodes" / "0" / "events.jsonl").stat().st_size
    said = []
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
        again = dataclasses.replace(plan, resume=True)
        assert process.run_node(again, said.append, experiment) == SUCCEEDED
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert sum(line.startswith("warning") and "cannot write the log" in line for line in said) == 1
    after = logged(tmp_path)
    assert after[: len(before)] == before
    assert "run_started" not in [record["kind"] for record in after[len(before) :]]
    assert after[-1]["kind"] == "node_stopped"


@pytest.mark.slow
def test_a_worker_without_its_coordinator_gives_up(tmp_path, closed_address):
    """After `coordinator.wait_s`; it has saved, and its user is told what to do."""
    limits = CoordinatorConfig(wait_s=0.3)
    experiment = experiment_of(tmp_path, algorithm="fl-gan", coordinator=limits)
    overlay_file = tmp_path / "hub.json"
    star = roles.whole_overlay(experiment)
    overlay_files.write(star.with_addresses({"coordinator": closed_address()}), overlay_file)
    plan = plan_of(experiment, tmp_path, overlay_file=overlay_file)
    with pytest.raises(TransportError, match="coordinator gone") as caught:
        process.run_node(plan, lambda line: None, experiment)
    assert caught.value.hint == "restart `coordinator`, then restart this node"
    kinds = [record["kind"] for record in logged(tmp_path)]
    assert kinds[-3:] == ["checkpoint_saved", "run_outcome", "node_stopped"]


def test_every_start_has_a_secret_of_its_own():
    """Noise that follows from the run's seed could be taken away by anybody in the run."""
    plain = prepare(CONFIG, Path())
    assert process.with_secret(plain) is plain
    private = prepare(msgspec.structs.replace(CONFIG, privacy=PrivacyConfig(noise=1.0)), Path())
    first, second = (process.with_secret(private).secret for _ in range(2))
    assert private.secret is None
    assert None not in (first, second)
    assert first != second


def test_a_node_that_never_met_a_neighbor_says_so_however_often_it_starts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for resume in (False, True):
        said = []
        plan = plan_of(addressed(tmp_path), tmp_path, resume=resume)
        assert process.run_node(plan, said.append) == INCOMPLETE
        assert any(line.startswith("warning: no neighbor") for line in said)


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    return addressed(tmp_path_factory.mktemp("pair"))


@pytest.fixture
def shell(pair, tmp_path, monkeypatch):
    """Runs a node that has met its neighbor, with stand-ins for its loop, sockets and training."""
    loop, transport, trainer, said = Mock(), Mock(), Mock(), []

    def loop_of(machine, transport, trainer, services):
        log = services.record
        loop.log = log
        log(Record.of(NodeStarted(), 1))
        log(Record.of(PeerJoined(peer="1"), 1))
        return loop

    def run(ended, meanwhile=lambda: None):
        def stop(pid):
            meanwhile()
            problems = [Problem(code="apart", text=ended.failure)] if ended.failure else None
            body = NodeStopped(reason=ended.reason, iterations=1, rounds=1, problems=problems)
            loop.log(Record.of(body, 2))
            return ended

        loop.run = stop
        return process.run_node(plan_of(pair, tmp_path), said.append, pair)

    monkeypatch.setattr(process, "NodeLoop", loop_of)
    monkeypatch.setattr(process, "Trainer", lambda *_: trainer)
    monkeypatch.setattr(process, "open_transport", lambda *_: transport)
    return SimpleNamespace(run=run, loop=loop, transport=transport, trainer=trainer, said=said)


@pytest.mark.parametrize(
    ("reason", "status"), [("finished", 0), ("stopped", 0), ("terminated", 0), ("aborted", 130)]
)
def test_the_reason_of_an_end_decides_the_status_the_advice_and_the_farewell(shell, reason, status):
    assert shell.run(Ended(reason=reason)) == status
    assert ("`--resume`" in shell.said[-1]) == (reason != "finished")
    assert shell.loop.relay_on.called == (reason == "finished")
    is_abrupt = reason == "aborted"
    shell.trainer.close.assert_called_once_with(0 if is_abrupt else process.TRAINER_CLOSE_S)
    shell.transport.close.assert_called_once_with(**({"linger_ms": 0} if is_abrupt else {}))


@pytest.mark.parametrize(
    ("ended", "error", "words"),
    [
        (Ended(reason="refused", failure="taken", hint="rename"), RemoteProtocolError, "rename"),
        (Ended(reason="finished", failure="all gone", hint="restart"), TransportError, "all gone"),
        (Ended(reason="diverged"), P2PGanError, "has diverged"),
    ],
)
def test_a_refusal_lost_peers_and_a_divergence_are_errors(shell, ended, error, words):
    with pytest.raises(error, match=words):
        shell.run(ended)


def test_a_node_is_stopped_when_it_diverges_unless_it_is_ending_already(shell):
    def report():
        for phase, is_diverged in (("training", False), ("saving", True), ("training", True)):
            assert not shell.loop.wish.called
            for watched in shell.loop.watch.call_args_list:
                watched.args[0](
                    dataclasses.replace(health_of(phase=phase), is_diverged=is_diverged)
                )

    shell.run(Ended(reason="stopped"), report)
    shell.loop.wish.assert_called_once_with(ev.StopRequested(reason="diverged"))
