"""A node names the one that holds it back."""

import random

import networkx as nx
import pytest

from p2pgan.daemon.health import WaitHistory, WaitMeter
from p2pgan.daemon.log import Log
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.phases import Phase
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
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
    simulate(
        choose_settings(Request.of(sources, "virtual"), print).config, tmp_path, tmp_path / "run"
    )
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
            log.tell_lasting(WaitHistory(peers=tuple(sorted(order[done:])), duration_s=9.0))
        log.tell_lasting(WaitHistory())
    assert len(said) == 1 + 8


def play_rounds(meter, rounds, round_s, phase=Phase.SWAPPING, peers=("b",)):
    """Waits for `peers` in the second half of each round, and returns the shares."""
    for number in rounds:
        meter.observe(Phase.TRAINING, number, (), number * round_s)
        meter.observe(phase, number, peers, (number + 0.5) * round_s)
    return meter.waits(0.0).shares


@pytest.mark.parametrize(
    ("rounds", "round_s", "phase", "peers", "shares"),
    [
        (4, 2.5, Phase.SWAPPING, ("b",), {"b": 0.5}),
        (4, 2.5, Phase.COLLECTING, ("b",), {"b": 0.5}),
        (3, 9.0, Phase.SWAPPING, ("b",), {}),
        (8, 1.0, Phase.SWAPPING, ("b",), {}),
        (4, 2.5, Phase.SWAPPING, ("b", "c"), {}),
        (4, 2.5, Phase.SETTLING, ("b",), {}),
    ],
)
def test_a_share_counts_waits_for_one_peer_alone_over_ten_seconds_and_four_rounds(
    rounds, round_s, phase, peers, shares
):
    assert play_rounds(WaitMeter(0.0), range(rounds + 1), round_s, phase, peers) == shares


def test_shares_forget_earlier_rounds_and_leave_out_a_pause():
    meter = WaitMeter(0.0)
    play_rounds(meter, range(4), 2.5)
    assert play_rounds(meter, range(4, 9), 2.5, peers=("c",)) == {"c": 0.5}
    meter.observe(Phase.PAUSED, 8, (), 22.0)
    assert play_rounds(meter, range(100, 105), 2.5, peers=("d",)) == {"d": 0.5}


@pytest.mark.parametrize(
    ("phase", "round_", "peer"),
    [(Phase.SWAPPING, 2, "b"), (Phase.SETTLING, 1, "b"), (Phase.SWAPPING, 1, "c")],
)
def test_a_wait_begins_anew_with_another_round_phase_or_peer(phase, round_, peer):
    meter = WaitMeter(0.0)
    meter.observe(Phase.SWAPPING, 1, ("b",), 1.0)
    meter.observe(phase, round_, (peer,), 5.0)
    assert meter.waits(7.0).duration_s == 2.0


def test_the_slowest_peer_is_named_from_a_quarter_of_the_time_on():
    assert [WaitHistory(shares={"a": 0.1, "b": share}).slowest for share in (0.24, 0.25)] == [
        "",
        "b",
    ]
