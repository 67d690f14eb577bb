"""`p2pgan node` as a user runs it: two terminals, and questions to them."""

import json
import os
import signal
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgspec
import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli import node as commands
from p2pgan.cli.app import app
from p2pgan.cli.node_control import _tell_faults
from p2pgan.daemon import control
from p2pgan.daemon.health import WaitHistory
from p2pgan.daemon.network.keys import create
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, NodeStopped
from p2pgan.record.writer import RecordWriter
from p2pgan.types import Role
from p2pgan.views.summary import summarise
from tests.cli.overlays import overlay_file
from tests.daemon.forked import Forked
from tests.ports import free_addresses, free_port

DEADLINE_S = 90.0
SMALL = ["--device", "cpu", "--set", "score.samples=20", "--set", "score.every=0"]


def wait_until(condition):
    deadline_s = time.monotonic() + DEADLINE_S
    while not (value := condition()):
        assert time.monotonic() < deadline_s
        time.sleep(0.02)
    return value


@pytest.fixture
def two(tmp_path):
    return overlay_file(tmp_path, free_addresses("AB"))


@pytest.fixture
def terminal(tmp_path):
    """Opens terminals with `node start` in them; closes what is left."""
    with ExitStack() as opened:

        def open_(*arguments, program=("-m", "p2pgan")):
            words = (*program, "node", "start", *SMALL, *arguments)
            return opened.enter_context(Forked(*words, cwd=tmp_path))

        yield open_


def p2pgan(*arguments):
    return CliRunner().invoke(app, ["node", *arguments])


@pytest.mark.slow
def test_two_terminals_share_a_run(two, terminal, tmp_path):
    """With nothing but the overlay file they find each other; they can be asked and stopped."""
    common = ["--overlay", str(two), "--iterations", "100000000", "--out", "run"]
    a, b = (terminal("--id", name, *common) for name in "AB")
    out = tmp_path / "run"
    wait_until(lambda: len(list(out.glob("nodes/*/events.jsonl"))) == 2)

    def mixed():
        return all(
            '"vector_mixed"' in file.read_text() for file in out.glob("nodes/*/events.jsonl")
        )

    wait_until(mixed)
    told = p2pgan("status", "--run", str(out), "--json")
    assert told.exit_code == 0, told.output
    nodes = {node["node"]: node for node in json.loads(told.stdout)["nodes"]}
    assert set(nodes) == {"A", "B"}
    assert nodes["A"]["pid"] == a.pid
    assert (out / "nodes/A/local.json").is_file()
    assert nodes["A"]["phase"] in {"training", "swapping", "mixing"}
    assert nodes["A"]["run"] == nodes["B"]["run"] != "run", "a name made of the settings"
    table = p2pgan("status", "--run", str(out))
    assert table.exit_code == 0
    assert "iterations" in table.stdout
    peers = p2pgan("peers", "--control", nodes["B"]["control"])
    assert peers.exit_code == 0
    assert "ready" in peers.stdout
    stopped = p2pgan("stop", "--control", nodes["A"]["control"])
    assert stopped.exit_code == 0
    assert a.wait(DEADLINE_S) == 0
    os.kill(b.pid, signal.SIGINT)
    assert b.wait(DEADLINE_S) == 0, "stopped in good order"
    assert summarise(RunDirectory(out)).unaccounted == []
    assert (out / "nodes" / "A" / "checkpoint.safetensors").is_file()
    gone = p2pgan("status", "--run", str(out))
    assert isinstance(gone.exception, P2PGanError)


HANGING = """
import sys, threading
from p2pgan.cli.app import main
from p2pgan.node.work.gossip import CohortWork

def hang(self, iterations):
    print("hangs", file=sys.stderr, flush=True)
    threading.Event().wait()

CohortWork.train = hang
main()
"""


@pytest.mark.slow
@pytest.mark.parametrize("first", [signal.SIGINT, signal.SIGTERM])
def test_amid_a_step_that_never_ends_only_who_insists_is_heard(two, terminal, tmp_path, first):
    """The step comes first; a second Ctrl-C waits for nothing, and has its own status."""
    words = ["--id", "A", "--overlay", str(two), "--out", "run",
             "--set", "daemon.wait_s=0", "--set", "daemon.stalled_s=0.2"]  # fmt: skip
    process = terminal(*words, program=("-c", HANGING))
    wait_until(lambda: "hangs" in process.output)
    log = tmp_path / "run" / "nodes" / "A" / "events.jsonl"
    wait_until(lambda: '"node_degraded"' in log.read_text())
    shown = p2pgan("status", "--run", str(tmp_path / "run"))
    assert "degraded" in shown.stdout
    os.kill(process.pid, first)
    declined = wait_until(lambda: p2pgan("pause", "--run", str(tmp_path / "run")).exit_code)
    assert declined == 1
    assert process.poll() is None
    os.kill(process.pid, signal.SIGINT)
    assert process.wait(DEADLINE_S) == 130
    assert '"aborted"' in log.read_text()


def refused(*arguments):
    """The one line of a start that fails."""
    result = CliRunner().invoke(app, ["node", "start", *SMALL, "--iterations", "10", *arguments])
    assert isinstance(result.exception, P2PGanError), result.output
    return str(result.exception)


@pytest.mark.slow
def test_where_others_can_call_it_a_node_wants_keys(two, tmp_path):
    """Nothing listens there then; with keys, their owner is who the node is."""
    words = ("--overlay", str(two), "--out", str(tmp_path / "run"), "--address", "tcp://0.0.0.0:*")
    assert "`--insecure`" in refused("--id", "A", *words)
    assert not list((tmp_path / "run").glob("nodes/*/events.jsonl"))
    create(tmp_path / "keys", "X")
    assert "got `X` - at --id" in refused(*words, "--keys", str(tmp_path / "keys"))
    assert "A.key_secret" in refused("--id", "A", *words, "--keys", str(tmp_path / "keys"))


# -- questions ------------------------------------------------------------------------------------


@pytest.fixture
def run_of_dead_nodes(tmp_path):
    """A run of three: one ended, and two that are gone without a word."""
    directory = RunDirectory(tmp_path)
    directory.run_toml.write_text("")
    for node in "ABC":
        with RecordWriter(
            directory.node_events(node),
            "run",
            node,
            wall=lambda: datetime.now(UTC),
            time_s=lambda: 0.0,
        ) as writer:
            writer.write(
                NodeStarted(pid=1, address="tcp://x:1", control=f"ipc://{tmp_path}/{node}")
            )
            if node == "A":
                writer.write(NodeStopped(reason="finished", iterations=1, rounds=1))
    return tmp_path


@pytest.mark.parametrize(
    "question", ["status", "peers", "scores", "pause", "resume", "checkpoint", "stop"]
)
def test_a_node_that_is_gone_is_shown_as_such_at_once(run_of_dead_nodes, question):
    told = p2pgan(question, "--run", str(run_of_dead_nodes), "--json")
    assert told.exit_code == 1
    nodes = json.loads(told.stdout)["nodes"]
    assert [node["node"] for node in nodes] == ["B", "C"], "who ended in good order is not asked"
    assert all("no longer running" in node["error"] for node in nodes)
    table = p2pgan(question, "--run", str(run_of_dead_nodes))
    assert table.exit_code == 1
    assert "no answer" in table.stdout


@pytest.mark.parametrize("address", ["ipc://{folder}/none", "tcp://127.0.0.1:{port}", "foo"])
def test_where_nobody_is_the_error_is_all(address, tmp_path):
    told = p2pgan("status", "--control", address.format(folder=tmp_path, port=free_port()))
    assert (told.exit_code, told.stdout) == (1, "")
    assert told.stderr.count("\n") == 1
    assert told.stderr.startswith("p2pgan: ")


def test_scores_are_rounded_in_the_table_alone(monkeypatch, run_of_dead_nodes):
    scored = control.ScoresAnswer(node="B", round=3, iterations=60, fid=12.34567, ms=1.98765)
    monkeypatch.setattr(control, "request", lambda address, question: scored)
    words = ("scores", "--run", str(run_of_dead_nodes))
    table = p2pgan(*words).stdout
    assert "12.35" in table
    assert "1.99" in table
    assert "12.345" not in table
    assert json.loads(p2pgan(*words, "--json").stdout)["nodes"][0]["fid"] == 12.34567


@pytest.mark.slow
def test_who_came_later_goes_on_by_joining(tmp_path):
    own = tmp_path / "run" / "nodes" / "newbie"
    own.mkdir(parents=True)
    words = ("start", "--id", "newbie", "--out", str(tmp_path / "run"), "--resume")
    stranger = p2pgan(*words)
    assert "a node of the overlay" in str(stranger.exception)
    (own / "overlay.json").write_text("{}")
    told = p2pgan(*words)
    assert isinstance(told.exception, P2PGanError)
    assert "`--join ADDRESS`" in told.exception.hint


def test_a_newcomer_is_warned_of_settings_of_its_own():
    port = free_port()
    joins = ("start", "--join", f"tcp://127.0.0.1:{port}", "--address", "tcp://127.0.0.1:*")
    local = ("--dataset", "digits", "--device", "cpu", "--set", "daemon.wait_s=1")
    own = p2pgan(*joins, *local, "--iterations", "5", "--set", "train.loss=hinge")
    assert "`iterations`, `train.loss`" in own.stderr
    assert "warning" not in p2pgan(*joins, *local).stderr


@pytest.mark.parametrize("option", ["--address", "--advertise", "--join"])
def test_an_address_that_is_none_is_refused_before_anything_is_made(two, tmp_path, option):
    out = tmp_path / "run"
    words = ("--id", "A", "--overlay", str(two), "--out", str(out))
    result = p2pgan("start", *words, option, "tcp://127.0.0.1:999999")
    assert isinstance(result.exception, P2PGanError)
    assert f"got `tcp://127.0.0.1:999999` - at {option} (hint: " in str(result.exception)
    assert not out.exists()


@pytest.mark.parametrize("arguments", [[], ["--run", "x", "--control", "tcp://127.0.0.1:1"]])
def test_one_of_run_and_control_is_needed(arguments):
    result = p2pgan("stop", *arguments)
    assert isinstance(result.exception, P2PGanError)
    assert "--run" in str(result.exception)


def refused_role(tmp_path, *arguments):
    """What `node start` of a run with a coordinator at hand says to that."""
    path = tmp_path / "hub.json"
    made = CliRunner().invoke(
        app,
        [*("overlay", "new", "complete", "-n", "2", "--hub", "--force", "--out", str(path)),
         *("--address-base", "tcp://127.0.0.1:5550")],
    )  # fmt: skip
    assert made.exit_code == 0
    words = ["node", "start", *SMALL, "--algorithm", "md-gan", "--overlay", str(path), *arguments]
    result = CliRunner().invoke(app, words)
    assert isinstance(result.exception, P2PGanError)
    return result.exception


@pytest.mark.parametrize("node", ["coordinator", "0"])
def test_who_never_ran_cannot_go_on(tmp_path, node):
    out = tmp_path / "run"
    refused_role(tmp_path, "--id", node, "--resume", "--out", str(out))
    assert not out.exists()


def test_faults_are_told_where_there_are_any(capsys):
    _tell_faults("node `A`", {"dropped_reasons": {"late": 9, "norm": 2, "digest": 1}})
    _tell_faults("node `B`", {"dropped_reasons": {"late": 9}})
    _tell_faults("node `C`", {"error": "gone"})
    told = capsys.readouterr().err
    assert told == "node `A`: vectors that cannot be used: 1 `digest`, 2 `norm`\n"


def test_a_daemon_tells_that_its_score_is_a_loss(monkeypatch, run_of_dead_nodes):
    scored = control.ScoresAnswer(node="B", fid=0.001234, ms=0.5, scorer="loss and accuracy")
    monkeypatch.setattr(control, "request", lambda address, question: scored)
    words = ("scores", "--run", str(run_of_dead_nodes))
    assert {"loss", "accuracy", "0.00123"} <= {*p2pgan(*words).stdout.split()}
    assert json.loads(p2pgan(*words, "--json").stdout)["nodes"][0]["loss"] == 0.001234


def test_a_status_in_a_pipe_is_not_cut(monkeypatch):
    counts = dict.fromkeys(("round", "iterations", "sent", "received", "dropped"), 123_456_789)
    answer = {"node": "coordinator", "phase": "collecting", **counts}
    answer |= dict.fromkeys(("alive", "suspects", "dead", "peers", "peers_ready"), 100)
    answer |= {"is_degraded": False, "is_encrypted": True}
    monkeypatch.setattr("p2pgan.cli.node_control._ask_all", lambda *_: [answer])
    monkeypatch.setenv("COLUMNS", "80")
    shown = CliRunner().invoke(app, ["node", "status", "--control", "unused"]).stdout
    assert {"coordinator", "collecting", "iterations"} <= {*shown.split()}
    assert "…" not in shown


@pytest.mark.parametrize(("scorer", "has_classes"), [("digits", True), ("random", False)])
def test_only_a_scorer_with_classes_gets_a_column_for_ms(
    monkeypatch, run_of_dead_nodes, scorer, has_classes
):
    scored = control.ScoresAnswer(node="B", fid=3.0, ms=1.0, scorer=scorer)
    monkeypatch.setattr(control, "request", lambda address, question: scored)
    words = ("scores", "--run", str(run_of_dead_nodes))
    assert ("ms" in p2pgan(*words).stdout.split()) == has_classes
    assert json.loads(p2pgan(*words, "--json").stdout)["nodes"][0]["ms"] == 1


def test_every_option_of_a_start_reaches_the_nodes_plan(monkeypatch):
    planned, left, tracking = [], [], MagicMock()
    plan = SimpleNamespace(directory=Path("there"), node="7")
    monkeypatch.setattr(
        "p2pgan.daemon.start.node_plan.plan_node",
        lambda *given: planned.append(given) or (plan, None),
    )
    monkeypatch.setattr("p2pgan.api.tracking.Trackers", tracking)
    monkeypatch.setattr("p2pgan.daemon.process.run_node", lambda *_: 5)
    monkeypatch.setattr("p2pgan.daemon.process.leave_process", left.append)
    own, seen, member = (f"tcp://127.0.0.1:{port}" for port in (1, 2, 3))
    words = (
        f"start --id A --role worker --address {own} --advertise {seen} --join {member} "
        "--run name --out folder --resume --http 4 --data scans --track board"
    )
    CliRunner().invoke(commands.app, words.split())
    wanted = NodeOptions(
        id="A",
        role=Role.worker,
        address=own,
        advertised=seen,
        run="name",
        out=Path("folder"),
        resume=True,
        http="4",
        insecure=False,
        data="scans",
    )
    assert (planned[0][1:3], left) == ((wanted, member), [5])
    assert tracking.call_args.args[0] == ["board"]
    tracking().of_node.assert_called_once_with(Path("there"), "7")


def answering(monkeypatch, answer):
    """Lets every node give this answer, and returns the list of their questions."""
    asked = []
    monkeypatch.setattr(control, "request", lambda _, question: asked.append(question) or answer)
    return asked


def filled(kind, **fields):
    """An answer whose other required fields are empty."""
    required = (one for one in msgspec.structs.fields(kind) if one.required)
    return kind(**{one.name: one.type() for one in required} | fields)


def rows_of(text):
    return [" ".join(line.split()) for line in text.splitlines()[1:]]


@pytest.mark.parametrize(
    ("command", "question", "told"),
    [
        (commands.pause, control.PauseRequest(), "pauses"),
        (commands.resume, control.ResumeRequest(), "goes on"),
        (commands.checkpoint, control.CheckpointRequest(), "saves soon"),
        (commands.stop, control.StopRequest(), "stops"),
    ],
)
def test_each_command_sends_its_own_request(monkeypatch, capsys, command, question, told):
    asked = answering(monkeypatch, control.Granted(node="B", phase="training"))
    command(control="unused")
    assert (asked, rows_of(capsys.readouterr().out)) == ([question], [f"B {told}"])


def test_a_declined_request_fails_with_its_reason(monkeypatch, capsys):
    answering(monkeypatch, control.Declined(node="B", reason="it is stopping"))
    with pytest.raises(typer.Exit):
        commands.pause(control="unused")
    out, err = capsys.readouterr()
    assert (rows_of(out), err) == (["B declined"], "p2pgan: node `B` declined: it is stopping\n")


@pytest.mark.parametrize("now", [False, True])
def test_scores_are_taken_anew_only_on_request(monkeypatch, capsys, now):
    scores = {"fid": 3.0, "fid_all": 4.0, "nodes_all": 5, "ms": 6.0, "samples": 7}
    answer = control.ScoresAnswer(node="B", round=1, iterations=2, scorer="digits", **scores)
    asked = answering(monkeypatch, answer)
    commands.scores(control="unused", now=now)
    out, err = capsys.readouterr()
    assert (asked, "ask again" in err) == ([control.ScoresRequest(now=now)], now)
    assert rows_of(out) == ["B 1 2 3.00 4.00 5 6.00 7"]


def test_a_status_shows_each_count_in_its_column(monkeypatch, capsys):
    counts = {"round": 1, "iterations": 2, "sent": 7, "received": 8, "dropped": 9, "left_s": 30.0}
    peers = {"peers_ready": 3, "peers": 4, "alive": 5, "suspects": 1, "dead": 10}
    answering(
        monkeypatch, filled(control.StatusAnswer, node="B", phase="mixing", **counts, **peers)
    )
    commands.status(control="unused")
    out, err = capsys.readouterr()
    assert (rows_of(out), err) == (["B mixing 1 2 30 s 3/4 5/16 7 8 9 no"], "")


def test_a_status_tells_what_troubles_a_node(monkeypatch, capsys):
    troubles = {
        "save_problem": "disk full",
        "records_lost": 3,
        "turned_away": 4,
        "gaps": ("a gap",),
    }
    waits = WaitHistory(peers=("C",), purpose="to connect", duration_s=9.0, shares={"D": 0.5})
    troubles |= {"waits": waits, "refused": {"E": "another seed"}, "is_degraded": True}
    answering(monkeypatch, filled(control.StatusAnswer, node="B", **troubles))
    commands.status(control="unused")
    out, err = capsys.readouterr()
    assert "degraded" in out
    for words in (
        "for `C` to connect",
        "50 % of its time waiting for `D`",
        "with `E`: another seed",
        "cannot save: disk full",
        "lost 3 records",
        "`B`: a gap",
        "unknown key 4 times",
    ):
        assert words in err


def test_peers_tell_in_which_direction_a_link_works(monkeypatch, capsys):
    routes = {
        "direct": ("direct", "direct", None),
        "in only": ("none", "direct", None),
        "out only": ("direct", "none", None),
        "via R": ("relayed", "relayed", "R"),
    }
    common = {"peer": "C", "state": "ready", "is_encrypted": True}
    common |= {"sent": 1, "received": 2, "mixed": 3, "dropped": 4, "faults": 5}
    rows = [
        filled(control.PeerRow, outward=outward, inward=inward, relay=relay, **common)
        for outward, inward, relay in routes.values()
    ]
    answering(monkeypatch, control.PeersAnswer(node="B", peers=rows))
    commands.peers(control="unused")
    assert rows_of(capsys.readouterr().out) == [
        f"B C ready 1 2 3 4 5 yes {link}" for link in routes
    ]


def test_peers_have_the_names_of_their_sites_except_in_json(monkeypatch, capsys, run_of_dead_nodes):
    RunDirectory(run_of_dead_nodes).run_toml.write_text('[run.sites]\nB = "north"\nC = "south"\n')
    answering(monkeypatch, control.PeersAnswer(node="B", peers=[filled(control.PeerRow, peer="C")]))
    commands.peers(run=run_of_dead_nodes)
    assert rows_of(capsys.readouterr().out)[0].startswith("north south ")
    commands.peers(run=run_of_dead_nodes, json=True)
    answer = json.loads(capsys.readouterr().out)["nodes"][0]
    assert (answer["node"], answer["peers"][0]["peer"]) == ("B", "C")


@pytest.mark.parametrize(
    ("lives", "expected"),
    [
        ("old new", ["new"]),
        ("old stopped new", ["new"]),
        ("old new stopped", []),
    ],
)
def test_a_node_is_asked_at_its_latest_address_unless_it_has_stopped(
    monkeypatch, tmp_path, lives, expected
):
    directory = RunDirectory(tmp_path)
    directory.run_toml.write_text("")
    clocks = {"wall": lambda: datetime.now(UTC), "time_s": lambda: 0.0}
    with RecordWriter(directory.node_events("A"), "run", "A", **clocks) as writer:
        for word in lives.split():
            if word == "stopped":
                writer.write(NodeStopped(reason="stopped", iterations=1, rounds=1))
            else:
                writer.write(NodeStarted(pid=1, control=f"ipc://{tmp_path}/{word}"))
    asked, answer = [], control.ScoresAnswer(node="A")
    monkeypatch.setattr(control, "request", lambda address, _: asked.append(address) or answer)
    told = p2pgan("scores", "--run", str(tmp_path), "--json")
    assert asked == [f"ipc://{tmp_path}/{word}" for word in expected]
    assert ("still running" in str(told.exception)) == (not expected)
