"""`p2pgan logs`, on a short run."""

import json
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from p2pgan.cli import log_details, log_exports, logs
from p2pgan.cli.logs import app
from p2pgan.errors import RecordError
from p2pgan.node import replay
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    NodeStarted,
    PeerSuspected,
    RoundFinished,
    RunStarted,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.record.writer import RecordWriter


@pytest.fixture
def run(tmp_path):
    """Two nodes, one vector from `n1` to `n2`, and 30 more records of `n2`."""
    directory = RunDirectory.create(tmp_path / "run", name="")
    directory.run_toml.write_text('algorithm = "gossip"\n')
    seconds = iter(range(10**6))
    start = datetime(2031, 1, 1, tzinfo=UTC)
    vector = {"round": 1, "nets": ["G"], "bytes": 64, "exchange": "e"}
    with RecordWriter(
        directory.events,
        "trial",
        "n2",
        wall=lambda: start + timedelta(seconds=next(seconds)),
        time_s=lambda: 0.0,
    ) as writer:
        writer.write(VectorSent(peer="n2", **vector), node="n1")
        writer.write(VectorReceived(peer="n1", **vector))
        for pid in range(30):
            writer.write(NodeStarted(pid=pid))
    return directory


def invoke(*arguments):
    return CliRunner().invoke(app, [str(argument) for argument in arguments])


def output(*arguments):
    result = invoke(*arguments)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_a_replay_without_tapes_names_the_setting(run):
    result = invoke("replay", run.path)
    assert result.exit_code == 1
    assert "`--set daemon.tape_mb=100`" in str(result.exception)


def test_summary_as_json(run):
    document = json.loads(output("summary", run.path, "--json"))
    assert (document["sent"], document["received"], document["unaccounted"]) == (1, 1, [])


def test_a_single_log_will_do(run):
    assert json.loads(output("summary", run.events, "--json"))["records"] == 32


def test_tail_shows_the_last_records(run):
    lines = output("tail", run.path).splitlines()
    assert len(lines) == 20
    assert lines[-1] == "00:00:31.000 n2       node n2 died and restarted, process 29"
    (line,) = output("tail", run.path, "--last", 1, "--plain").splitlines()
    assert line == "00:00:31.000 n2       node_started     pid=29"
    assert len(output("tail", run.path, "--last", 0).splitlines()) == 32
    assert len(output("tail", run.path, "--last", 3).splitlines()) == 3


def test_tail_chooses(run):
    (line,) = output("tail", run.path, "--node", "n1").splitlines()
    assert line == "00:00:00.000 n1       sent G to `n2`, 64 B: e"
    lines = output(
        "tail", run.path, "--kind", "vector_sent", "--kind", "vector_received"
    ).splitlines()
    assert [line.split()[2] for line in lines] == ["sent", "received"]
    assert output("tail", run.path, "--exchange", "e").splitlines() == lines
    assert output("tail", run.path, "--peer", "n1").splitlines() == lines[1:]
    assert len(output("tail", run.path, "--since", "30s").splitlines()) == 2
    assert output("tail", run.path, "--node", "n1", "--kind", "scores") == ""


def test_tail_as_json_is_one_document(run):
    document = json.loads(output("tail", run.path, "--last", 2, "--json"))
    assert [(record["node"], record["pid"]) for record in document] == [("n2", 28), ("n2", 29)]
    assert output("tail", run.path, "--kind", "scores", "--json") == "[]\n"


@pytest.mark.parametrize("option", ["--plain", "--json"])
def test_tail_follows_until_interrupted(run, monkeypatch, option):
    """As JSON, each record is a document on a line of its own."""
    whole = run.events.read_bytes()
    cut = whole[:-1].rfind(b"\n") + 10
    run.events.write_bytes(whole[:cut])
    waits = []

    def sleep(seconds):
        waits.append(seconds)
        if len(waits) == 2:
            raise KeyboardInterrupt
        with run.events.open("ab") as file:
            file.write(whole[cut:])

    monkeypatch.setattr(time, "sleep", sleep)
    result = invoke("tail", run.path, "-f", "--last", 2, option)
    assert result.exit_code == 130
    if option == "--json":
        records = [json.loads(line) for line in result.stdout.splitlines()]
        assert [record["pid"] for record in records] == [27, 28, 29]
    else:
        assert [line.split("=")[1] for line in result.stdout.splitlines()] == ["27", "28", "29"]
    assert result.stderr == ""


def test_exchanges(run):
    lines = output("exchanges", run.path, "--what", "bytes").splitlines()
    assert lines[1].split() == ["n1", ".", "64", "B"]
    assert output("exchanges", run.path, "--nets", "D") == "no vectors on record\n"


def test_exchanges_as_json(run):
    document = json.loads(output("exchanges", run.path, "--what", "staleness", "--json"))
    assert document["nodes"] == ["n1", "n2"]
    assert document["matrix"] == [[None, None], [None, None]]
    assert (document["what"], document["nets"]) == ("staleness", None)
    (edge,) = document["edges"]
    assert (edge["sender"], edge["receiver"], edge["received"]) == ("n1", "n2", 1)
    assert [row["node"] for row in document["per_node"]] == ["n1", "n2"]


def test_exchanges_of_some_rounds(run):
    assert output("exchanges", run.path, "--rounds", "2:") == "no vectors on record\n"
    lines = output("exchanges", run.path, "--rounds", "1", "--by", "node").splitlines()
    assert lines[1].split()[:3] == ["n1", "1", "1"]
    assert isinstance(invoke("exchanges", run.path, "--rounds", "a").exception, RecordError)


def test_the_story_of_a_node(run):
    lines = output("node", run.path, "n1").splitlines()
    assert lines[0] == "node n1 of run trial: 0 rounds, 0 iterations, unknown"
    assert lines[2] == "00:00:00.000  1 sent"
    document = json.loads(output("node", run.path, "n2", "--json"))
    assert document["node"]["node"] == "n2"
    assert document["partners"][0]["sender"] == "n1"
    assert len(document["chapters"]) == 31


def test_the_way_of_a_vector(run):
    assert output("path", run.path, "e").splitlines()[0] == "e, from `n1` to `n2`"
    document = json.loads(output("path", run.path, "e", "--json"))
    assert (document["fate"], [step["node"] for step in document["steps"]]) == (
        "held",
        ["n1", "n2"],
    )


def test_two_runs_side_by_side(run):
    assert output("diff", run.path, run.path).startswith("the same settings\n")
    document = json.loads(output("diff", run.path, run.path, "--json"))
    assert document["results"]["sent"] == [1, 1]
    assert document["parting"] is None


@pytest.mark.parametrize(
    "arguments",
    [("--what", "colour"), ("--nets", "X"), ("--last", "-1")],
)
def test_wrong_values_are_refused(run, arguments):
    command = "tail" if arguments[0] == "--last" else "exchanges"
    error = invoke(command, run.path, *arguments).exception
    assert (error.at, error.got) == (arguments[0], f"`{arguments[1]}`")


@pytest.mark.parametrize("command", ["summary", "tail", "exchanges", "traffic"])
def test_what_is_no_run_is_an_error(tmp_path: Path, command: str) -> None:
    result = invoke(command, tmp_path)
    assert isinstance(result.exception, RecordError)
    assert str(tmp_path) in str(result.exception)


def test_traffic(run):
    """A `run.toml` that names no model says nothing to predict from."""
    lines = output("traffic", run.path).splitlines()
    assert lines[1].split()[:5] == ["mix", "N→N", "1", "-", "64"]
    assert len(lines) == 2


def test_traffic_as_json(run):
    run.run_toml.write_text(
        'algorithm = "fl-gan"\nmodel = "mlp-digits"\nnodes = 2\nbatch_size = 16\n'
        "exchange_every = 20\n[run]\nname = 'trial'\n"
    )
    document = json.loads(output("traffic", run.path, "--json"))
    assert document["kinds"]["mix"]["payload_bytes"] == 64
    assert document["kinds"]["model"]["predicted"] == {
        "messages": 0,
        "payload_bytes": 0,
        "is_most": False,
    }
    assert document["communication"]["worker_sends"] == 4 * (28_992 + 24_961)
    assert document["communication"]["with_coordinator"] == 150


def test_graph_and_export_say_what_they_wrote(run, tmp_path):
    path = tmp_path / "run.gexf"
    assert output("graph", run.path, "--out", path) == f"{path}: 2 nodes, 1 edge\n"
    assert isinstance(invoke("graph", run.path, "--out", path).exception, RecordError)
    again = output("graph", run.path, "--out", path, "--force", "--format", "dot", "--json")
    told = {"path": str(path), "format": "dot", "nodes": 2, "edges": 1}
    assert json.loads(again) == told
    assert path.read_bytes().startswith(b'graph "trial"')
    folder = tmp_path / "tables"
    assert output("export", run.path, "--format", "csv", "--out", folder) == (
        f"{folder}: 32 records\n"
    )
    trace = tmp_path / "trace.json"
    answer = output("export", run.path, "--format", "chrome-trace", "--out", trace, "--json")
    told = {"path": str(trace), "format": "chrome-trace", "of": "event"}
    assert told.items() <= json.loads(answer).items()


def test_formats_are_checked_before_the_log_is_read(tmp_path):
    assert invoke("graph", tmp_path, "--out", "x", "--format", "png").exception.at == "--format"
    assert invoke("export", tmp_path, "--out", "x", "--format", "xlsx").exception.at == "--format"


@pytest.fixture
def mixed(tmp_path):
    """The log of two nodes, of whom `n2` takes half of `n1`'s networks in each of three rounds."""
    path = tmp_path / "events.jsonl"
    begun = RunStarted(config={"algorithm": "gossip", "nodes": 2}, versions={})
    with RecordWriter(
        path, "trial", "", wall=lambda: datetime.now(UTC), time_s=lambda: 0.0
    ) as writer:
        writer.write(begun)
        for round_ in (1, 2, 3):
            vector = {"round": round_, "nets": ["G", "D"], "exchange": f"{round_}"}
            writer.write(VectorSent(peer="n2", bytes=64, **vector), node="n1")
            writer.write(
                VectorMixed(peer="n1", weight=0.5, staleness_rounds=0, **vector), node="n2"
            )
            for node in ("n1", "n2"):
                writer.write(RoundFinished(round=round_, iterations=10 * round_), node=node)
    return path


def test_mixing(mixed):
    text = output("mixing", mixed)
    assert text.startswith("G and D: rounds 1 to 3 of 2 nodes\n")
    assert "n1  100   0\nn2   71  29\n" in text + "\n"


@pytest.mark.parametrize(
    ("rounds", "first", "last"), [("2:3", 2, 3), ("2:", 2, 3), (":2", 1, 2), ("2", 2, 2)]
)
def test_mixing_of_some_rounds(mixed, rounds, first, last):
    (group,) = json.loads(output("mixing", mixed, "--rounds", rounds, "--nets", "G", "--json"))
    assert (group["first_round"], group["last_round"]) == (first, last)
    left = 0.5 ** (last - first + 1)
    assert group["w_NN"] == [[1, 0], [1 - left, left]]


@pytest.mark.parametrize("rounds", ["3:2", "a", "1:2:3", ":"])
def test_rounds_that_make_no_sense_are_refused(mixed, rounds):
    for command in ("mixing", "exchanges"):
        assert isinstance(invoke(command, mixed, "--rounds", rounds).exception, RecordError)


@pytest.mark.slow
def test_report_writes_over_nothing_but_pages(run, tmp_path):
    assert output("report", run.events, "--out", tmp_path / "a.html") == f"{tmp_path / 'a.html'}\n"
    result = invoke("report", run.path, "--out", run.events)
    assert result.exit_code == 1
    assert "ends in `.html`" in str(result.exception)


def test_a_simulation_has_no_daemon_to_track(run):
    result = invoke("track", run.path, "--to", "tensorboard", "--node", "n1")
    assert "at --node" in str(result.exception)


def test_too_many_nodes_get_edges_and_no_matrix(run, monkeypatch):
    monkeypatch.setattr("p2pgan.views.terminal.tables.MATRIX_NODES_MAX", 1)
    monkeypatch.setattr("p2pgan.views.terminal.tables.DENSE_NODES_MAX", 1)
    monkeypatch.setattr("p2pgan.views.vectors.exchanges.DENSE_NODES_MAX", 1)
    document = json.loads(output("exchanges", run.path, "--json"))
    assert (document["matrix"], len(document["edges"])) == (None, 1)
    assert "at most 1 nodes" in str(invoke("exchanges", run.path, "--by", "matrix").exception)


def write_log(path, *records):
    wall = datetime(2031, 1, 1, tzinfo=UTC)
    with RecordWriter(path, "trial", "", wall=lambda: wall, time_s=lambda: 0.0) as writer:
        for node, body in records:
            writer.write(body, node=node)


@pytest.fixture
def sites(tmp_path):
    """A run of daemons, in which `north` and `south` both suspect `west`."""
    directory = RunDirectory.create(tmp_path / "sites", name="")
    directory.run_toml.write_text('[run.sites]\n0 = "north"\n1 = "south"\n2 = "west"\n')
    for node in "01":
        records = (node, NodeStarted(pid=1)), (node, PeerSuspected(peer="2"))
        write_log(directory.node_events(node), *records)
    write_log(directory.node_events("2"), ("2", NodeStarted(pid=1)))
    return directory.path


@pytest.mark.parametrize(
    ("options", "reports"),
    [
        ({}, 1),
        ({"peer": ["west"]}, 2),
        ({"peer": ["2"]}, 2),
        ({"kind": ["peer_suspected"]}, 2),
        ({"node": ["north", "1"]}, 2),
        ({"plain": True}, 2),
    ],
)
def test_tail_merges_the_reports_of_neighbors_only_without_a_filter(
    sites, capsys, options, reports
):
    logs.tail(sites, **options)
    assert sum("started" not in line for line in capsys.readouterr().out.splitlines()) == reports


def test_tail_names_sites_in_sentences_and_keeps_ids_for_programs(sites, capsys):
    logs.tail(sites, peer=["west"])
    assert [line.split()[1] for line in capsys.readouterr().out.splitlines()] == ["north", "south"]
    logs.tail(sites, peer=["west"], plain=True)
    assert [line.split()[1] for line in capsys.readouterr().out.splitlines()] == ["0", "1"]
    logs.tail(sites, as_json=True)
    records = json.loads(capsys.readouterr().out)
    assert [(one["node"], one["peer"]) for one in records if "peer" in one] == [
        ("0", "2"),
        ("1", "2"),
    ]


def test_a_story_takes_a_name_or_an_id_and_keeps_the_id_for_programs(sites, capsys):
    log_details.node(sites, "1")
    assert capsys.readouterr().out.startswith("node south ")
    log_details.node(sites, "south", as_json=True)
    assert json.loads(capsys.readouterr().out)["node"]["node"] == "1"


def test_tracking_gets_the_daemon_that_is_named_and_whether_to_follow(sites, monkeypatch):
    sent = []
    monkeypatch.setattr("p2pgan.views.exports.trackers.targets_of", lambda to, at: to)
    monkeypatch.setattr(
        "p2pgan.views.exports.trackers.send",
        lambda source, to, _, follow: sent.append((source.folder, source.node, to, follow)),
    )
    log_exports.track(sites, ["board"], follow=True, node="south")
    log_exports.track(sites / "nodes/0/events.jsonl", ["board"])
    assert sent == [(sites, "1", ["board"], True), (sites / "nodes/0", "", ["board"], False)]


def test_a_replay_plays_the_daemon_that_is_named(sites, monkeypatch, capsys):
    def play_run(directory, node):
        yield SimpleNamespace(to_dict=lambda: {"node": node})

    monkeypatch.setattr(replay, "play_run", play_run)
    log_details.replay(sites, node="south", as_json=True)
    assert json.loads(capsys.readouterr().out) == {"tapes": [{"node": "1"}]}


def test_a_run_in_virtual_time_is_replayed_without_tapes(run, monkeypatch, capsys):
    run.run_toml.write_text('[run]\nclock = "virtual"\n')
    monkeypatch.setattr("p2pgan.cli.virtual.check_replay", lambda _, node: {"n1": 1234}[node])
    log_details.replay(run.path, node="n1")
    assert "the same 1,234 records" in capsys.readouterr().out


def test_a_difference_keeps_the_order_of_its_runs(run, mixed, capsys):
    logs.diff(run.path, mixed, as_json=True)
    assert json.loads(capsys.readouterr().out)["results"]["sent"] == [1, 3]


def test_the_summary_lists_every_node_only_on_request(run, monkeypatch, capsys):
    monkeypatch.setattr(
        "p2pgan.views.terminal.overview.summary_text",
        lambda _, every_node, **more: f"{every_node}",
    )
    logs.summary(run.path)
    logs.summary(run.path, every_node=True)
    assert capsys.readouterr().out.split() == ["False", "True"]
