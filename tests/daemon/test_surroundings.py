"""A daemon goes on while its output, its key files or its own loop stand still."""

import subprocess
import sys
import threading

import pytest
from rich.console import Console

from p2pgan.api.progress import DaemonBar
from p2pgan.api.tracking import Trackers
from p2pgan.cli import up
from p2pgan.daemon import console, process
from p2pgan.daemon.network import keys
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.up.processes import UpProgress
from p2pgan.record.rundir import RunDirectory
from p2pgan.text.notes import note
from tests.daemon.forked import Forked, node_start
from tests.daemon.plans import experiment_of, pair, plan_of
from tests.ports import free_ports


@pytest.mark.parametrize("count", [0, 1, console.WAITING_MAX, console.WAITING_MAX + 7])
def test_held_lines_come_later_in_order_and_the_oldest_give_way(count):
    said, is_held, is_free = [], threading.Event(), threading.Event()

    def say(line):
        is_held.set()
        is_free.wait()
        said.append(line)

    lines = [str(number) for number in range(count)]
    with console.unblocked(say) as tell:
        tell("first")
        is_held.wait()
        for line in lines:
            tell(line)
        is_free.set()
    note = ["note: left out 7 lines while the output was blocked"] * (count > console.WAITING_MAX)
    assert said == ["first", *note, *lines[-console.WAITING_MAX :]]


def test_a_node_trains_to_its_end_before_its_first_line_is_printed(tmp_path, until):
    experiment, said = experiment_of(tmp_path), []
    log = RunDirectory(tmp_path).node_events("0")

    def say(line):
        until(lambda: log.is_file() and '"node_stopped"' in log.read_text())
        said.append(line)

    assert process.run_node(plan_of(experiment, tmp_path), say, experiment) == 0
    assert "listens at" in said[0]
    assert any(line.startswith("outcome: finished") for line in said)


def test_a_note_does_not_wait_for_the_terminal():
    said, is_free = [], threading.Event()
    with (
        console.unblocked(lambda line: is_free.wait() and said.append(line)) as tell,
        console.notes_through(tell),
    ):
        note("the budget is spent", "a held terminal")
        is_free.set()
    assert said == ["note: the budget is spent - at a held terminal"]


HELD = """
import threading
from pathlib import Path
from p2pgan.cli import app, node

def say(line, is_held=threading.Event()):
    print(line, flush=True)
    if line.startswith("waiting for"):
        is_held.set()
    while is_held.is_set() and not Path("free").exists():
        threading.Event().wait(0.05)

node.say = say
app.app()
"""


@pytest.mark.slow
def test_a_node_whose_terminal_is_held_while_it_waits_starts_with_the_others(
    tmp_path, monkeypatch, until
):
    monkeypatch.chdir(tmp_path)
    ports = free_ports(2)
    pair(tmp_path / "two.json", ports)
    words = [
        "--overlay",
        "two.json",
        "-i",
        "20",
        "--set",
        "daemon.start_wait_s=600",
        "--set",
        "score.samples=8",
    ]
    with Forked("-c", HELD, "node", "start", "--id", "a", *words) as a:
        until(lambda: "waiting for `b`" in a.output)
        with node_start("--id", "b", *words) as b:
            assert b.wait() == 0, b.output
        assert "warning" not in b.output
        assert "outcome" not in a.output
        (tmp_path / "free").touch()
        assert a.wait() == 0, a.output


def test_polls_go_on_while_the_key_files_hang(tmp_path, monkeypatch, until):
    keys.create(tmp_path, "a")
    ring, is_free, stamps = keys.Keyring(tmp_path, "a"), threading.Event(), keys._stamps
    monkeypatch.setattr(keys, "_stamps", lambda folder: is_free.wait() and stamps(folder))
    transport = Transport("tcp://127.0.0.1:*", {"b": "ipc://" + str(tmp_path / "b")}, keys=ring)
    try:
        assert transport.poll(0.0) == transport.poll(0.0) == []
        keys.create(tmp_path, "b")
        is_free.set()
        until(lambda: transport.poll(0.01) or "b" in transport._dialer.sockets)
    finally:
        is_free.set()
        transport.close(0)


UNREAD = """
import time, zmq
from p2pgan.daemon.network import sockets

sockets.HEARTBEAT_MS = 10
context = sockets.new_context()
router, arrivals = sockets.listen(context, "tcp://127.0.0.1:*")
dealer, _ = sockets.call(context, "peer", sockets.endpoint(router))
dealer.setsockopt(zmq.SNDTIMEO, 1000)
for _ in range(1000):
    dealer.send(bytes(4096))
arrivals.recv_multipart()
dealer.close(linger=0)
arrivals.poll(1000)  # many heartbeats are due in this time, unless the connection has ended
print(sum(1 for _ in range(20) for _ in sockets.messages(router)), flush=True)
context.destroy(linger=0)
"""


def test_a_caller_that_dies_while_its_messages_are_unread_does_not_abort_the_process():
    done = subprocess.run([sys.executable, "-c", UNREAD], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) > 64


def test_a_held_terminal_does_not_hold_the_supervisor_or_lose_its_lines(monkeypatch):
    is_free, shown, printed = threading.Event(), [], []
    monkeypatch.setattr(DaemonBar, "show", lambda _, now: is_free.wait() and shown.append(now))
    monkeypatch.setattr(Console, "print", lambda _, line="", **__: printed.append(line))
    with up._progress(Trackers(None)) as (on_progress, say):
        for done in range(2 * console.WAITING_MAX):
            on_progress(UpProgress(iterations=done, iterations_total=0, ready=2, nodes=2))
            if done == 5:
                say("node 1 died")
        is_free.set()
    assert "node 1 died" in printed
    assert shown[-1].iterations == done
