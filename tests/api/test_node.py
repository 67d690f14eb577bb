"""Daemons beside a program, on the loopback."""

import signal
from dataclasses import make_dataclass
from types import SimpleNamespace
from unittest.mock import Mock

import networkx as nx
import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader

import p2pgan
from p2pgan.api import node as nodes
from p2pgan.config.run import RunConfig
from p2pgan.daemon import background, control
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import about_of
from p2pgan.gan.scoring.scores import Scores
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.types import Role
from tests.api.given import QUICK, labelled, pair, pixels
from tests.ports import free_addresses

pytestmark = pytest.mark.slow

ANY = "tcp://127.0.0.1:*"
ENDLESS = QUICK | {"nodes": 1, "address": ANY, "iterations": 10**7}


@pytest.fixture(params=["fork", "threads"])
def either_way(request, monkeypatch):
    threads = torch.get_num_threads()
    if request.param == "threads":
        monkeypatch.setattr(background, "can_fork", lambda: False)
    yield
    torch.set_num_threads(threads)


@pytest.fixture
def graph():
    graph = nx.path_graph(2)
    nx.set_node_attributes(graph, free_addresses(graph), "address")
    return graph


def surroundings():
    handlers = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    return handlers, torch.get_num_threads()


def test_two_nodes_exchange_though_each_lacks_a_class(either_way, graph, tmp_path):
    common = QUICK | {"overlay": graph, "model": labelled(3), "out": tmp_path, "iterations": 60}
    a, b = (p2pgan.Node(i, data=(pixels(seed=i), np.arange(60) % 2 + i), **common) for i in graph)
    before = surroundings()
    with a, b:
        assert surroundings() == before
        a.wait(), b.wait()
    run = p2pgan.open(tmp_path)
    assert (run.nodes, run.classes) == (["0", "1"], ("0", "1", "2"))
    assert run.summary["received"] > 0
    assert a.status() == {"node": "0", "phase": "ended", "round": 30, "iterations": 60}
    assert surroundings() == before


class Line(p2pgan.Task):
    def __init__(self):
        super().__init__()
        self.net = torch.nn.Linear(3, 1)
        self.sgd = torch.optim.SGD(self.parameters(), 0.01)

    def step(self, batch):
        self.sgd.zero_grad()
        (loss := self.net(batch).square().mean()).backward()
        self.sgd.step()
        return loss


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_loader_may_have_workers_which_do_not_outlast_the_node(tmp_path):
    loader = DataLoader(torch.rand(64, 3), 8, num_workers=1, persistent_workers=True)
    given = {"model": Line, "data": loader, "nodes": 1, "address": ANY, "out": tmp_path}
    for iterations in (3, 12):  # a worker that lived on would hold the node's lock
        with p2pgan.Node(0, iterations=iterations, resume=iterations > 3, **given) as node:
            node.wait()
        assert node.status()["iterations"] == iterations


def test_it_is_steered_stopped_and_resumed(either_way, tmp_path, capsys):
    given = ENDLESS | {"data": pixels(), "out": tmp_path / "run"}
    with p2pgan.Node(0, **given) as node:
        while not node.status()["iterations"]:
            pass
        node.pause()
        assert node.status()["is_paused"]
        node.resume()
        with pytest.raises(TimeoutError):
            node.wait(0)
    made = node.status()["iterations"]
    node.run.export(tmp_path / "g.safetensors")
    assert "closer to a training image" in capsys.readouterr().err
    with pytest.raises(p2pgan.ConfigError, match="has ended"):
        node.pause()
    with p2pgan.Node(0, resume=True, **given) as again:
        assert again.status()["iterations"] >= made > 0


@pytest.mark.skipif(not background.can_fork(), reason="threads share the generator")
def test_the_programs_draws_are_its_own_and_a_newcomer_has_its_generator(graph, tmp_path, capsys):
    twin = torch.Generator().set_state(torch.get_rng_state())
    own = {"data": pixels(), "model": pair}
    common = QUICK | own | {"overlay": graph, "iterations": 10**7, "out": tmp_path / "run"}
    with (
        p2pgan.Node(0, **common) as first,
        p2pgan.Node(1, **common),
        p2pgan.Node("late", join=first.address, address=ANY, out=tmp_path / "late", **own) as late,
    ):
        while late.status()["received"] < 10:
            assert torch.equal(torch.rand(99), torch.rand(99, generator=twin))
    assert torch.equal(torch.get_rng_state(), twin.get_state())
    assert "override those of the run" not in capsys.readouterr().err
    assert late.run.nodes == ["late"]
    assert torch.equal(first.run.sample(2), p2pgan.open(tmp_path / "run").sample(2, node=0))


def test_a_finished_node_is_trained_on_until_its_patience_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(LoadedPlan, "score", lambda *_: Scores(5.0, 1.0, 20))
    with p2pgan.Node(0, out=tmp_path, **ENDLESS | {"iterations": 3}) as node:
        node.wait()
    more = {"iterations": 100, "score": {"every": 1, "patience": 2}}
    with p2pgan.Node(0, out=tmp_path, address=ANY, resume=True, **more) as node:
        node.wait()
    assert (node.status()["iterations"], node.run.settings["iterations"]) == (8, 100)
    assert about_of(tmp_path / "nodes/0/best.safetensors").iterations == 2


@pytest.fixture
def backstage(monkeypatch, tmp_path):
    """Stands in for a node's plan and its daemon, which runs until a test says otherwise."""
    backstage = Mock()
    plan = make_dataclass("Plan", ["directory", "node"])(tmp_path, "7")
    backstage.plan_node.return_value = plan, SimpleNamespace(config=RunConfig(model="mlp-digits"))
    backstage.daemon = backstage.Background.return_value
    backstage.daemon.error = None
    backstage.daemon.ended.is_set.return_value = False
    for name in ("plan_node", "Background", "Run", "saved"):
        monkeypatch.setattr(nodes, name, getattr(backstage, name))
    monkeypatch.setattr(control, "request", backstage.request)
    return backstage


@pytest.mark.always
def test_every_argument_of_a_node_reaches_its_plan(backstage, tmp_path):
    own, seen, member = (f"tcp://127.0.0.1:{port}" for port in (1, 2, 3))
    same = {"address": own, "run": "name", "out": tmp_path, "resume": True}
    node = p2pgan.Node(0, advertise=seen, join=member, nodes=3, minutes=2, seed=5, **same).start()
    sources, options, joined, _ = backstage.plan_node.call_args.args
    assert options == NodeOptions(
        "0", Role.auto, advertised=seen, http=None, insecure=False, **same
    )
    assert {"nodes": 3, "minutes": 2, "seed": 5}.items() <= sources.given().items()
    assert (joined, node.id, node.running) == (member, "7", True)


@pytest.mark.always
def test_each_method_sends_its_own_request_and_leaving_the_block_stops_the_node(backstage):
    with p2pgan.Node() as node:
        node.pause()
        node.checkpoint()
        node.resume()
        backstage.daemon.stop.assert_not_called()
    asked = [call.args[1] for call in backstage.request.call_args_list]
    assert asked == [control.PauseRequest(), control.CheckpointRequest(), control.ResumeRequest()]
    backstage.daemon.stop.assert_called_once_with()


@pytest.mark.always
def test_a_timeout_a_refusal_and_a_failure_reach_the_program(backstage):
    node = p2pgan.Node().start()
    backstage.daemon.ended.wait.return_value = False
    with pytest.raises(TimeoutError):
        node.wait(3)
    backstage.daemon.ended.wait.assert_called_once_with(3)
    backstage.request.return_value = control.Declined(node="7", reason="busy")
    with pytest.raises(ConfigError, match="busy"):
        node.pause()
    backstage.daemon.error = KeyError()
    with pytest.raises(KeyError):
        node.stop()


@pytest.mark.always
@pytest.mark.parametrize("progress", [False, True])
def test_a_node_without_progress_still_warns(backstage, capsys, progress):
    p2pgan.Node(progress=progress).start()
    say = backstage.Background.call_args.args[2]
    say("round 1")
    say("warning: slow")
    assert capsys.readouterr().err == "[7] round 1\n" * progress + "[7] warning: slow\n"
