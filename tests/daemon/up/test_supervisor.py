"""N real processes under one supervisor."""

import multiprocessing
import os
import signal
import threading
from contextlib import suppress

import msgspec
import pytest
from safetensors.torch import load_file

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon.up import supervisor
from p2pgan.daemon.up.processes import NodeProcesses, RestartPolicy, error_line
from p2pgan.daemon.up.supervisor import UpOptions
from p2pgan.errors import ConfigError, RecordError
from p2pgan.node.replay import play_run
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Agreed, NodeStarted, NodeStopped, VectorSent
from p2pgan.results.saved import Run
from p2pgan.views.summary import summarise
from p2pgan.views.vectors.exchanges import tally
from tests.daemon.logs import bodies, is_gone, pid_of

CONFIG = RunConfig(
    nodes=3,
    iterations=60,
    exchange_every=10,
    device="cpu",
    score=ScoreConfig(samples=20, every=3),
    daemon=DaemonConfig(wait_s=60.0, drain_s=20.0),
)
ENDLESS = msgspec.structs.replace(CONFIG, iterations=10**8, score=ScoreConfig(samples=20, every=0))

pytestmark = pytest.mark.usefixtures("alert_supervisor")


def run(config, out, on_progress):
    said = []
    outcome = supervisor.up(config, out.parent, out, on_progress=on_progress, say=said.append)
    assert said[0].startswith("computing on ")
    return outcome, said[1:]


def check_gone(out):
    """No process of the run is left."""
    started = bodies(out, NodeStarted)
    assert started
    assert all(is_gone(body.pid) for body in started)


def check_books(directory, *, dead):
    """What was sent was received or dropped, but for what was in the hands of those who died."""
    counted = tally(directory)
    assert counted.unbalanced() == []
    loose = counted.loose()
    assert (loose.unaccounted, loose.unsent, loose.elsewhere) == ([], [], [])
    assert sum(edge.sent for edge in counted.edges()) > 0
    assert all({one.sender, one.receiver} & dead for one in (*loose.on_way, *loose.held))


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    out = tmp_path_factory.mktemp("up") / "run"
    seen = []
    daemon = msgspec.structs.replace(CONFIG.daemon, tape_mb=10.0)
    outcome, said = run(msgspec.structs.replace(CONFIG, daemon=daemon), out, seen.append)
    assert said == []
    return out, outcome, seen


@pytest.mark.slow
def test_a_run_is_summed_up_as_the_contract_says(finished):
    out, outcome, _ = finished
    summary = outcome.summary
    assert not outcome.interrupted
    assert outcome.failed == {}
    assert (summary["run"], summary["nodes"], summary["iterations"], summary["rounds"]) == (
        "run",
        3,
        60,
        6,
    )
    assert summary["scores"]["fid"]["samples"] == 20
    assert summary["scores"]["fid"]["max"] >= summary["scores"]["fid"]["mean"] > 0
    assert summary["consensus"]["g"] > 0
    assert summary["consensus"]["d"] > 0
    sent = bodies(out, VectorSent)
    assert summary["traffic"]["messages"] == len(sent) > 0
    assert summary["traffic"]["bytes_total"] == sum(body.bytes for body in sent)
    assert summary["speed"]["node_iterations_per_s"] > 0
    assert RunDirectory(out).read_summary()["unaccounted"] == 0
    assert summary["restarts"] == {}
    assert Run.open(out).config.membership.preset == "local"
    check_gone(out)


@pytest.mark.slow
def test_every_vector_is_accounted_for_and_every_node_saved(finished):
    out, _, _ = finished
    directory = RunDirectory(out)
    check_books(directory, dead=frozenset())
    assert {body.reason for body in bodies(out, NodeStopped)} == {"finished"}
    assert all(directory.checkpoint(str(node)).is_file() for node in range(3))


@pytest.mark.slow
def test_told_the_same_once_more_all_machines_answer_the_same(finished):
    """From their tapes alone, with members that watch each other."""
    out, _, _ = finished
    played = list(play_run(RunDirectory(out)))
    assert [one.node for one in played] == ["0", "1", "2"]
    rounds = CONFIG.iterations // CONFIG.exchange_every  # the count of other events depends on time
    assert all(one.instructions > one.events > 2 * rounds for one in played)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["agree", "average"])
def test_four_processes_take_the_last_step_together(tmp_path, step):
    """What they agree on is one pair, to the bit; nothing that was sent is lost."""
    daemon = DaemonConfig(wait_s=60.0, drain_s=20.0, final_round_s=0.05)
    config = msgspec.structs.replace(CONFIG, nodes=4, iterations=20, final=step, daemon=daemon)
    outcome, said = run(config, tmp_path / "run", lambda progress: None)
    assert said == []
    assert outcome.failed == {}
    directory = RunDirectory(tmp_path / "run")
    assert summarise(directory).unaccounted == []
    told = outcome.summary["final"]
    assert (told["step"], told["before"]["consensus"]) == (step, {"g": None, "d": None})
    assert told["before"]["scores"]["fid"]["mean"] > 0
    assert told["after"]["scores"] == outcome.summary["scores"]
    assert told["rounds"] > 5
    assert outcome.summary["rounds"] == 2
    consensus = outcome.summary["consensus"]
    if step == "agree":
        assert told["agreed"] == 4
        paths = [directory.checkpoint(str(node)) for node in range(4)]
        saved = {load_file(path)["G"].numpy().tobytes() for path in paths}
        assert len(saved) == 1
        assert consensus == {"g": 0.0, "d": 0.0}
        assert {body.origin for body in bodies(tmp_path / "run", Agreed)} == {told["origin"]}
    else:
        assert told["agreed"] is None
        assert consensus["g"] < 0.01


@pytest.mark.slow
def test_progress_counts_all_nodes(finished):
    _, _, seen = finished
    assert seen[0].nodes == 3
    assert seen[-1].iterations == seen[-1].iterations_total == 180
    assert seen[-1].ready == 3
    assert len(seen[-1].latest) == 3
    assert [p.iterations for p in seen] == sorted(p.iterations for p in seen)


@pytest.mark.slow
def test_a_killed_node_can_be_started_again(tmp_path):
    """At its own address; what stays down after too many starts has failed."""
    out = tmp_path / "run"
    killed = []

    def on_progress(progress):
        if not killed and progress.iterations < 100:  # there may be no log yet
            return
        if sum("node 1 died" in line for line in said) == 2:
            signal.raise_signal(signal.SIGTERM)
        elif progress.ready == 3 and pid_of(out, "1") not in killed:
            killed.append(pid_of(out, "1"))
            os.kill(killed[-1], signal.SIGKILL)

    options = UpOptions(policy=RestartPolicy(when="on-failure", most=1))
    said = []
    outcome = supervisor.up(
        ENDLESS, tmp_path, out, on_progress=on_progress, say=said.append, options=options
    )
    assert len(killed) == 2
    assert outcome.summary["restarts"] == {"1": 1}
    told = "ended by signal 9 (Killed), after 1 restart within 60 s"
    assert outcome.failed == {"1": told}
    assert any("node 1 died" in line and "in 1 s" in line for line in said)
    assert sum("warning: no checkpoint" in line for line in said) == 1
    addresses = {r.body.address for r in records_of(RunDirectory(out))
                 if r.node == "1" and isinstance(r.body, NodeStarted)}  # fmt: skip
    assert len(addresses) == 1
    check_gone(out)


@pytest.mark.slow
@pytest.mark.parametrize("times", [1, 2])
def test_an_interrupt_stops_all_in_good_order_and_a_second_one_at_once(tmp_path, times):
    out = tmp_path / "run"
    left = [times]

    def on_progress(progress):
        if progress.iterations >= 100 and left[0]:
            left[0] -= 1
            signal.raise_signal(signal.SIGINT)

    outcome, _ = run(ENDLESS, out, on_progress)
    assert outcome.interrupted
    assert outcome.failed == {}
    assert summarise(RunDirectory(out)).unaccounted == []
    assert len(bodies(out, NodeStopped)) == 3
    if times == 1:
        assert all(RunDirectory(out).checkpoint(str(node)).is_file() for node in range(3))
        assert outcome.summary["interrupted"]
    check_gone(out)


@pytest.mark.slow
@pytest.mark.parametrize("before", [0, 1])
def test_an_interrupt_in_the_middle_of_starting_forgets_nobody(tmp_path, monkeypatch, before):
    """Nodes that start after the interrupt have to hear of it too."""
    plan, calls = NodeProcesses._launch, iter(range(10))

    def interrupted_plan(family, node, **options):
        if next(calls) == before:
            signal.raise_signal(signal.SIGINT)
        return plan(family, node, **options)

    monkeypatch.setattr(NodeProcesses, "_launch", interrupted_plan)
    with suppress(KeyboardInterrupt):  # as it is if no node has come as far as its log
        outcome, _ = run(ENDLESS, tmp_path / "run", lambda progress: None)
        assert outcome.interrupted
        assert outcome.failed == {}
    assert len(list(tmp_path.glob("run/nodes/*"))) == before + 1, "no more nodes are started"
    assert multiprocessing.active_children() == []


def test_a_directory_in_use_is_refused_before_anything_starts(tmp_path):
    (tmp_path / "thesis.tex").write_text("mine")
    with pytest.raises(RecordError, match="not empty"):
        run(CONFIG, tmp_path, lambda progress: None)
    assert [path.name for path in tmp_path.iterdir()] == ["thesis.tex"]


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("peer `1` joined\np2pgan: expected X, got Y - at Z\n", "expected X, got Y - at Z"),
        ("Traceback\n  File x\nRuntimeError: broken\n\n", "RuntimeError: broken"),
        ("\x1b[31mred\n", "?[31mred"),
        ("", ""),
    ],
)
def test_the_error_of_a_node_is_its_last_line(tmp_path, text, line):
    (tmp_path / "stderr.log").write_text(text)
    assert error_line(tmp_path / "stderr.log") == line
    assert error_line(tmp_path / "missing.log") == ""


def test_signal_handlers_are_left_alone_outside_the_main_thread(tmp_path):
    """A program that runs `up` in a thread keeps its own handlers, and gets the same errors."""
    caught = []

    def in_thread():
        try:
            run(RunConfig(algorithm="gossip-feedback"), tmp_path / "run", lambda progress: None)
        except ConfigError as error:
            caught.append(error)

    thread = threading.Thread(target=in_thread)
    thread.start()
    thread.join()
    assert len(caught) == 1
