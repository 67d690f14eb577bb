"""A node names the one that holds it back."""

import random

import networkx as nx
import pytest

from p2pgan.daemon._waits import WaitMeter, Waits
from p2pgan.daemon.log import Log
from p2pgan.library.sources import Sources
from p2pgan.library.starting import new_config
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.phases import Phase
from p2pgan.sim.virtual.run import simulate

PAIRS = "virtual.train=none exchange.draw=pairs final=average"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "slow", "waiting"),
    [
        (PAIRS, "", "abc"),
        (PAIRS, "a", "bc"),
        (f"{PAIRS} algorithm=gossip-ind seed=1", "c", "ab"),
        ("algorithm=fl-gan score.samples=20 virtual.score_every_s=0", "b", ["coordinator"]),
    ],
)
def test_the_slow_machine_is_named(settings, slow, waiting, tmp_path, monkeypatch):
    graph, meters, handle = nx.complete_graph("abc"), {}, Machine.handle
    nx.set_node_attributes(
        graph, {node: 1.0 if node == slow else 0.2 for node in graph}, "iteration_s"
    )
    files.write(Overlay("net", graph), tmp_path / "net.json")

    def metered(machine, event, now):
        instructions = handle(machine, event, now)
        meter = meters.setdefault(machine.statistics().node, WaitMeter(now))
        meter.observe(machine.phase, machine.position.round, machine.waiting_for, now)
        return instructions

    monkeypatch.setattr(Machine, "handle", metered)
    options = {"overlay": str(tmp_path / "net.json"), "iterations": 60, "exchange_every": 2}
    sources = Sources(options, None, settings.split())
    simulate(new_config(sources.config(), sources, "virtual", print), tmp_path, tmp_path / "run")
    assert {meters[node].waits(0.0).slowest for node in waiting} == {slow}


def test_a_wait_goes_on_when_some_have_come():
    meter = WaitMeter(0.0)
    meter.observe(Phase.GATHERING, 0, ("1", "2"), 1.0)
    meter.observe(Phase.GATHERING, 0, ("2",), 3.0)
    text = meter.waits(9.0).renamed({"2": "north"}).current_text()
    assert text == "has been waiting 8.0 s for `north` to connect"


def test_workers_that_answer_in_any_order_do_not_fill_the_console(monkeypatch):
    rng, said = random.Random(0), []
    with monkeypatch.context() as patch:
        patch.setattr("time.monotonic", lambda: 0.0)
        log = Log(None, None, said.append)
    for _ in range(50):
        order = rng.sample("abcdefgh", 8)
        for done in range(8):
            log.tell_lasting(Waits(peers=tuple(sorted(order[done:])), duration_s=9.0))
        log.tell_lasting(Waits())
    assert len(said) == 1 + 8
