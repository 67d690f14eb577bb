"""No process is left behind, whatever happens to the supervisor and its helpers.

Every supervisor here leads a session of its own, and all that it starts stays in that: what is left
of the run is what is left of the session.
"""

import os
import signal
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.daemon.up import children
from p2pgan.daemon.up.forks import warm_up
from p2pgan.errors import ConfigError
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import NodeStarted, NodeStopped, RoundFinished
from tests.daemon.forked import Forked
from tests.daemon.hung import HUNG

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        sys.platform != "linux", reason="reads /proc; see p2pgan.daemon.up.children"
    ),
]


IMPATIENT = """
import sys
from pathlib import Path
from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon.up import children, supervisor

children.STOP_EXTRA_S = 0.5
if len(sys.argv) > 2:
    from tests.daemon.hung import run_hung
    children.run_child = run_hung
out = Path(sys.argv[1])
config = RunConfig(
    nodes=3, iterations=10**8, exchange_every=10, device="cpu",
    score=ScoreConfig(samples=20, every=0), daemon=DaemonConfig(drain_s=0.5),
)
ended = supervisor.up(config, out.parent, out, on_progress=lambda progress: None, say=print)
sys.exit(1 if ended.failed else 0)
"""
"""A supervisor that gives its nodes a second to stop; the nodes give themselves ten more."""


class Session:
    """A supervisor, and all processes that descend from it."""

    def __init__(self, out, *more):
        self.out = out
        self.supervisor = Forked("-c", IMPATIENT, out, *more, cwd=Path(__file__).parents[3])

    def pids(self):
        """Who is there; zombies are not."""
        found = set()
        for path in Path("/proc").glob("[0-9]*/stat"):
            with suppress(OSError):
                state, _, _, session = path.read_text().rpartition(")")[2].split()[:4]
                if int(session) == self.supervisor.pid and state != "Z":
                    found.add(int(path.parent.name))
        return found

    def is_over(self):
        return not self.pids()

    def started(self):
        """Process id of each node that is up."""
        if len(RunDirectory(self.out).event_files()) < 3:
            return {}
        return {
            record.node: record.body.pid
            for record in records_of(RunDirectory(self.out))
            if isinstance(record.body, NodeStarted) and record.body.pid is not None
        }

    def is_training(self):
        if len(self.started()) < 3:
            return False
        records = records_of(RunDirectory(self.out))
        return len({r.node for r in records if isinstance(r.body, RoundFinished)}) == 3

    def fork_server(self):
        """The parent of all nodes."""
        (parent,) = {
            int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
            for pid in self.started().values()
        }
        return parent

    def stopped(self):
        """Nodes that have ended in good order."""
        records = records_of(RunDirectory(self.out))
        return {record.node for record in records if isinstance(record.body, NodeStopped)}

    def close(self):
        with self.supervisor:
            for pid in self.pids():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


@pytest.fixture
def until(until):
    """Polls less often: each look reads all logs, or all of /proc."""
    return partial(until, pause_s=0.1)


@pytest.fixture
def session(tmp_path, until):
    made = Session(tmp_path / "run")
    try:
        until(made.is_training)
        yield made
    finally:
        made.close()


def test_neither_a_hung_nor_a_frozen_node_outlives_a_killed_supervisor(tmp_path, until):
    """The third node stops in good order; the guard ends these two and the fork server."""
    session = Session(tmp_path / "run", "hung")
    try:
        until(session.is_training)
        os.kill(session.started()["2"], signal.SIGSTOP)
        session.supervisor.kill()
        until(session.is_over)
        assert session.stopped() == {*"01"} - {HUNG}
    finally:
        session.close()


def test_without_the_fork_server_nobody_goes_on(session, until):
    """And the supervisor says so."""
    os.kill(session.fork_server(), signal.SIGKILL)
    session.supervisor.wait()
    said = session.supervisor.output
    assert said.count(" died: its parent process, the fork server, has ended") == 3
    until(session.is_over)


@pytest.mark.parametrize("numbers", [[signal.SIGHUP, signal.SIGTERM], [signal.SIGINT]])
def test_what_reaches_the_whole_group_stops_the_nodes_in_good_order(session, until, numbers):
    """A terminal that is closed, or a service manager that ends all processes of a service."""
    for number in numbers:
        os.killpg(session.supervisor.pid, number)
    assert session.supervisor.wait() == 0, session.supervisor.output
    assert session.stopped() == {"0", "1", "2"}
    until(session.is_over)


def run_telling(post):
    """As `run_child`, with a node that only prints a variable of its environment."""
    children.run_node = lambda plan, say: say(os.environ["P2PGAN_WEIGHTS_DIR"])
    children.run_child(post)


def test_a_node_has_the_environment_of_its_own_run_and_not_of_an_earlier_one(tmp_path, monkeypatch):
    for name in ("first", "second"):
        monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", name)
        context, plan = warm_up(), SimpleNamespace(config=RunConfig())
        post = children.ChildPlan(launch=plan, stderr=tmp_path / name, lifeline=context.Pipe()[0])
        process = context.Process(target=run_telling, args=(post,))
        process.start()
        process.join()
        assert (tmp_path / name).read_text() == f"{name}\n"


@pytest.fixture
def system(monkeypatch):
    """Replaces everything through which a child acts on its own or another process."""
    system = Mock()
    for name in (
        "os",
        "gc",
        "ctypes",
        "mp",
        "threading",
        "connection",
        "listen",
        "run_node",
        "admit",
    ):
        monkeypatch.setattr(children, name, getattr(system, name))
    return system


def child_plan():
    plan = SimpleNamespace(config=RunConfig())
    return children.ChildPlan(
        launch=plan, stderr=Mock(), lifeline=Mock(), code=(("key", "source"),)
    )


@pytest.mark.always
@pytest.mark.parametrize(("outcome", "status"), [(3, 3), (ConfigError(message="odd", at="x"), 1)])
def test_a_child_admits_the_custom_code_and_exits_as_its_node_ends(system, outcome, status):
    post, system.run_node.side_effect = child_plan(), [outcome]
    with pytest.raises(SystemExit) as caught:
        children.run_child(post)
    assert caught.value.code == status
    system.admit.assert_called_once_with("key", "source")
    said = "".join(one.args[0] for one in post.stderr.open().write.call_args_list)
    assert said.startswith("p2pgan: ") == (status == 1)


@pytest.mark.always
def test_an_orphan_is_asked_to_stop_and_killed_only_after_its_grace(system):
    post = child_plan()
    with pytest.raises(SystemExit):
        children.run_child(post)
    system.threading.Thread.call_args.kwargs["target"]()
    steps = [one for one in system.mock_calls if one[0] in ("os.kill", "threading.Event().wait")]
    grace_s, pid = post.launch.config.daemon.drain_s + children.STOP_EXTRA_S, system.os.getpid()
    assert [one.args for one in steps] == [(pid, signal.SIGTERM), (grace_s,), (pid, signal.SIGKILL)]


@pytest.mark.always
@pytest.mark.parametrize("ended", [[], ["lifelines"]])
def test_the_guard_kills_the_fork_server_only_if_nodes_outlast_its_patience(system, ended):
    system.connection.wait.return_value = ended
    children.guard("lifelines", 7.0)
    system.connection.wait.assert_called_with(["lifelines"], timeout=7 + children.GUARD_EXTRA_S)
    assert system.os.kill.mock_calls == (
        [] if ended else [call(system.os.getppid(), signal.SIGKILL)]
    )
