"""Real nodes with a user's networks: refused, joined and resumed."""

import multiprocessing
import threading
from pathlib import Path

import networkx as nx
import pytest
from torch import nn
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.daemon import joining
from p2pgan.gan.model import OWN_MODELS
from tests.api.given import QUICK, pair
from tests.ports import free_addresses

pytestmark = pytest.mark.slow

ANY = "tcp://127.0.0.1:*"
MODEL = "--model tests.api.given:pair"


def other():
    return pair()[0], nn.Sequential(nn.Dropout(0.3), nn.Linear(64, 1))


@pytest.fixture
def graph():
    graph = nx.path_graph(2)
    nx.set_node_attributes(graph, free_addresses(graph), "address")
    return graph


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def member(graph):
    common = QUICK | {"overlay": graph, "model": pair, "iterations": 10**7, "out": "run"}
    with p2pgan.Node(0, **common) as first, p2pgan.Node(1, **common):
        yield first


def command(words):
    """In a process that has loaded no networks yet."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OWN_MODELS, "_values", {})
        return CliRunner().invoke(app, words.split())


def test_nodes_with_other_networks_refuse_each_other_and_both_say_why(graph, capsys, until):
    common = QUICK | {"overlay": graph, "iterations": 10**7, "progress": False}
    with (
        p2pgan.Node(0, model=pair, out="a", **common) as a,
        p2pgan.Node(1, model=other, out="b", **common) as b,
    ):
        until(lambda: all(n.status()["refusal_reasons"].get("architecture", 0) > 1 for n in (a, b)))
    assert [node.run.summary["received"] for node in (a, b)] == [0, 0]
    lines = capsys.readouterr().err.splitlines()
    for node in "01":
        said = "".join(line for line in lines if line.startswith(f"[{node}]"))
        assert "`0` has `discriminator: 0 Dropout(p=0.1)`" in said
        assert "`1` has `discriminator: 0 Dropout(p=0.3)`" in said


def test_a_newcomer_needs_its_own_copy_of_the_same_networks(member, monkeypatch):
    join, name = f"node start --join {member.address} --out late", member.run.settings["model"]
    assert f"your own copy of the networks `{name}`" in str(command(join).exception)
    assert "at --join, model" in str(command(f"{join} --model {__name__}:other").exception)
    Path("theirs.py").write_text("open('ran', 'w').close()")
    told, source = joining.settings_of, "theirs.py:code"
    for named in (
        *({"model": source}, {"model": "theirs:code"}, {"algorithm": source}),
        *({"train": {"loss": source}}, {"robust": {"generator": source}}),
    ):
        changed = {"model": "mlp-digits", "exchange": {"draw": "auto"}} | named
        monkeypatch.setattr(joining, "settings_of", lambda c, changed=changed: told(c) | changed)
        assert "never loads" in str(command(join).exception), named
    assert not Path("ran").exists()


def test_a_newcomer_in_the_runs_directory_is_sampled_and_scored(member, until):
    with p2pgan.Node("late", join=member.address, address=ANY, out="run", model=pair) as late:
        until(lambda: late.status()["iterations"])
    member.stop()
    assert "late" in command(f"score run {MODEL}").stdout
    assert command(f"sample run {MODEL} --node late --out late.png").exit_code == 0


def test_a_run_directory_holds_one_pair_of_networks(graph):
    common = QUICK | {"overlay": graph, "out": "run"}
    p2pgan.Node(0, model=pair, **common).start().stop()
    with pytest.raises(p2pgan.CheckpointError, match="differs"):
        p2pgan.Node(1, model=other, **common).start()


IN_DRAW, RELEASED = multiprocessing.Event(), multiprocessing.Event()


def waiting_draw(at):
    if threading.current_thread() is not threading.main_thread():  # there it is only tried
        IN_DRAW.set()
        RELEASED.wait(60)
    return at.neighbors


def test_a_node_answers_while_its_own_draw_blocks(graph, until):
    common = QUICK | {"overlay": graph, "iterations": 10**7, "out": "run"}
    common["algorithm"] = p2pgan.Algorithm(waiting_draw)
    with p2pgan.Node(0, **common) as a, p2pgan.Node(1, **common) as b:
        try:
            until(IN_DRAW.is_set)
            until(lambda: a.status()["phase"] == b.status()["phase"] == "mixing")
            assert a.status()["sent"] == 0
        finally:
            RELEASED.set()
        until(lambda: a.status()["sent"] and b.status()["sent"])
