"""A node does not outlive its program."""

import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

import p2pgan
from p2pgan.daemon import background as module
from p2pgan.daemon.background import can_fork
from p2pgan.errors import ConfigError
from p2pgan.protocol import events as ev
from tests.daemon.forked import Forked

pytestmark = pytest.mark.slow

PROGRAM = """
import os, sys, p2pgan
node = p2pgan.Node(0, nodes=1, address="tcp://127.0.0.1:*", iterations=10**7, out=sys.argv[1])
node.start()
while not node.status()["iterations"]:
    pass
"""


def test_it_saves_and_leaves_when_the_program_ends(tmp_path):
    # The output is read to its end, which comes when the fork has closed it too.
    subprocess.run([sys.executable, "-c", PROGRAM, tmp_path], capture_output=True, check=True)
    assert "node_stopped" in (tmp_path / "nodes/0/events.jsonl").read_text()
    assert p2pgan.open(tmp_path).nodes == ["0"]


@pytest.mark.skipif(not can_fork(), reason="a thread cannot outlive its program")
def test_it_saves_and_leaves_when_the_program_dies(tmp_path, until):
    with Forked("-c", PROGRAM + "os._exit(0)", tmp_path) as program:
        assert program.wait() == 0, program.output
    until(lambda: "node_stopped" in (tmp_path / "nodes/0/events.jsonl").read_text())
    assert p2pgan.open(tmp_path).nodes == ["0"]


@pytest.fixture
def unstarted(monkeypatch):
    """A node in the background whose pipe is a mock, and whose threads the test runs by name."""
    ours, theirs, said, beside, targets = Mock(), Mock(), [], MagicMock(), {}

    def thread(target, name, daemon):
        targets[name] = target
        return Mock(**{"is_alive.return_value": False})

    monkeypatch.setattr(module, "can_fork", lambda: False)
    monkeypatch.setattr(module, "atexit", Mock())
    monkeypatch.setattr(module, "multiprocessing", Mock(Pipe=lambda: (ours, theirs)))
    monkeypatch.setattr(module, "threading", Mock(Thread=thread, Lock=MagicMock, Event=Mock))
    node = module.Background(SimpleNamespace(node="0", run="r"), None, said.append, beside)
    return SimpleNamespace(
        node=node,
        ours=ours,
        theirs=theirs,
        said=said,
        beside=beside,
        run=lambda name: targets[f"p2pgan-{name}"](),
    )


@pytest.mark.always
def test_the_program_learns_the_addresses_lines_and_error_of_its_node(unstarted):
    error, node = ConfigError(message="odd", at="x"), unstarted.node
    unstarted.ours.recv = iter([("address", "control"), "a line", error, None]).__next__
    unstarted.run("news")
    assert (node.address, node.control, node.error) == ("address", "control", error)
    assert unstarted.said == ["a line"]
    assert unstarted.beside.__exit__.called


@pytest.mark.always
def test_a_node_that_dies_in_silence_ends_all_waits_with_an_error(unstarted):
    unstarted.ours.recv.side_effect = EOFError
    unstarted.run("news")
    assert "died unexpectedly" in str(unstarted.node.error)
    assert unstarted.node.started.set.called
    assert unstarted.node.ended.set.called


@pytest.mark.always
def test_ctrl_c_during_a_stop_aborts_the_node(unstarted):
    unstarted.node.ended.wait.side_effect = KeyboardInterrupt
    with pytest.raises(KeyboardInterrupt):
        unstarted.node.stop()
    assert [type(one.args[0]) for one in unstarted.ours.send.mock_calls] == [
        ev.StopRequested,
        ev.Abort,
    ]


@pytest.mark.always
@pytest.mark.parametrize(
    ("error", "is_internal"), [(ConfigError(message="odd", at="x"), False), (KeyError("odd"), True)]
)
def test_every_failure_of_the_node_is_sent_to_the_program(
    unstarted, monkeypatch, error, is_internal
):
    monkeypatch.setattr(module, "run_node", Mock(side_effect=error))
    unstarted.run("node")
    unstarted.run("loop")
    told = str(unstarted.theirs.send.call_args.args[0])
    assert ("odd" in told, "internal error" in told) == (True, is_internal)
