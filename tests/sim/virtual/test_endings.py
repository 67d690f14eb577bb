"""Runs end within their bounds, count no lost time, and have at most one result."""

import math
from functools import partial

import networkx as nx
import numpy as np
import pytest

from p2pgan.protocol import events as ev
from p2pgan.record.schema import Averaged, Confirmed, RoundFinished
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.run import VirtualRun
from tools.reliability.agreement import play
from tools.reliability.outcomes import PUSH, check, check_coordinated, outcome_at

QUICK = {"daemon": {"final_round_s": 2.0, "final_wait_s": 10.0}}
OPERATED = QUICK | {"virtual": {"check": False}}
"""The simulator's invariants allow for no operator."""


def outage(kind, nodes, from_s, to_s):
    return Outage(kind=kind, nodes=frozenset(nodes), from_s=from_s, to_s=to_s)


def statuses(played, graph):
    return {node: outcome_at(played, graph, node).status for node in played.generators}


@pytest.fixture
def order(monkeypatch):
    """Lets an operator give an event to some nodes at some time of the next run."""
    orders, schedule = [], VirtualRun.schedule

    def with_orders(run):
        schedule(run)
        for at_s, node, event in orders:
            run.world.timeline.at(at_s, partial(run.world.tell, node, event))

    monkeypatch.setattr(VirtualRun, "schedule", with_orders)
    return lambda at_s, nodes, event: orders.extend((at_s, node, event) for node in nodes)


@pytest.mark.parametrize("seed", range(16))
def test_all_nodes_with_status_0_hold_one_generator(seed):
    assert "succeed" in check(seed + 2)


@pytest.mark.parametrize("seed", range(42, 48))
def test_no_worker_is_sure_of_a_result_that_its_coordinator_lacks(seed):
    assert ("only workers" in check_coordinated(seed)) == (seed == 42)


@pytest.mark.slow
@pytest.mark.parametrize(
    "drawn",
    [
        pytest.param(2551, id="two nodes vote first"),
        pytest.param(3691, id="answers are queued behind networks"),
        pytest.param(122, id="a vote is queued behind networks"),
        pytest.param(2723, id="the start of an election gets lost"),
        pytest.param(1069, id="a bare majority has gaps in who has trained"),
        pytest.param(2305, id="a minority has its mean first"),
    ],
)
def test_a_majority_succeeds_on_slow_and_lossy_links(drawn):
    assert "succeed" in check(drawn)


def test_a_node_whose_farewell_is_held_up_by_a_slow_link_has_not_died():
    graph = nx.complete_graph(4)
    nx.set_edge_attributes(graph, dict.fromkeys(graph.edges(3), 8), "transfer")
    played = play(graph, minutes=1.0)
    assert [outcome_at(played, graph, node).missing for node in "0123"] == [[]] * 4


def test_a_root_that_is_cut_off_with_the_mean_of_all_does_not_succeed():
    graph, settings = nx.complete_graph(3), {"iterations": 16, "virtual": {"latency_s": 0.1}}
    calm = play(graph, **settings, **QUICK)
    root = calm.of("0", Averaged)[0].origin
    summed_s = next(at_s for at_s, body in calm.records[root] if isinstance(body, Averaged))
    seen = set()
    for early_s in (0.05, 0.15, 0.25, 0.35):
        cut = outage("partition", {root}, summed_s - early_s, 500)
        played = play(graph, {}, [cut], **settings, **QUICK)
        assert statuses(played, graph) == {node: int(node == root) for node in "012"}
        seen.add((played.of(root, Averaged)[0].nodes, played.agree))
    assert (3, False) in seen, "the root had the mean of all, and the others made another"


def test_a_node_that_missed_the_mean_fetches_it_from_a_neighbor_that_still_confirms():
    graph = nx.complete_graph(3)
    played = play(graph, {}, [outage("freeze", "2", 3.9, 20)], iterations=16, **QUICK)
    assert played.agree
    assert statuses(played, graph) == dict.fromkeys("012", 0)


@pytest.mark.parametrize("settings", [{}, PUSH | {"final": "none"}])
@pytest.mark.parametrize("how", ["pause", "freeze"])
@pytest.mark.parametrize(("held", "end_s"), [("0123", 56), ("3", 16)])
def test_only_time_in_which_some_node_trains_is_counted(order, settings, how, held, end_s):
    back_s, outages = 44 if held == "0123" else 12, []
    if how == "freeze":
        outages = [outage("freeze", held, 4, back_s)]
    else:
        order(4, held, ev.PauseRequested())
        order(back_s, held, ev.ResumeRequested())
    played = play(nx.complete_graph(4), {}, outages, minutes=16 / 60, **OPERATED, **settings)
    for records in played.records.values():
        last_s = max(at_s for at_s, body in records if isinstance(body, RoundFinished))
        assert end_s - 1 < last_s < end_s + 6


@pytest.mark.parametrize("final", ["agree", "average"])
def test_a_node_that_is_paused_and_forgotten_holds_up_no_pushed_last_step_for_ever(order, final):
    order(1, "2", ev.PauseRequested())
    order(2000, "2", ev.StopRequested(reason="terminated"))
    graph = nx.complete_graph(3)
    played = play(graph, iterations=16, final=final, **OPERATED, **PUSH)
    for node in "01":
        assert played.records[node][-1][0] < 700
        assert played.of(node, Confirmed)[0].nodes == ["0", "1"]


def test_a_slow_node_that_keeps_training_is_waited_for_beyond_that_bound():
    graph = nx.path_graph(2)
    played = play(graph, {"1": 0.02}, iterations=40, final="agree", **QUICK, **PUSH)
    assert played.seconds > 500
    assert statuses(played, graph) == {"0": 0, "1": 0}


def test_a_majority_succeeds_without_a_node_that_never_returns():
    graph = nx.cycle_graph(5)
    played = play(graph, {}, [outage("crash", "2", 3, math.inf)], iterations=24, **QUICK)
    assert statuses(played, graph) == dict.fromkeys("0134", 0)
    assert outcome_at(played, graph, "1").missing == ["2"]


@pytest.mark.parametrize("seed", [0, 1, 2, 7])
@pytest.mark.parametrize(("dies_s", "status"), [(0, 3), (9, 3), (37, 0)])
def test_all_nodes_miss_the_same_site_however_far_away_it_is(dies_s, status, seed):
    rng = np.random.default_rng(seed)
    graph = nx.cycle_graph(2 * int(rng.integers(3, 6)))
    victim = str(rng.integers(len(graph)))
    settings = {"membership": {"preset": "off"}, "final": "agree" if seed == 7 else "average"}
    death = outage("crash", victim, dies_s, math.inf)
    played = play(graph, {}, [death], iterations=160, seed=seed, **settings, **OPERATED)
    outcomes = [outcome_at(played, graph, node, "own") for node in played.generators]
    assert {(one.status, *one.missing) for one in outcomes} == {(status, victim)}


@pytest.mark.parametrize("rounds", [2, 12])
@pytest.mark.parametrize("graph", [nx.cycle_graph(6), nx.complete_graph(5)], ids=["ring", "all"])
def test_a_broken_site_and_all_others_learn_that_it_was_left_out(graph, rounds):
    attack = {"kind": "scaled", "strength": 30.0, "members": ["3"]}
    played = play(graph, iterations=8 * rounds, attack=attack, **QUICK)
    for node in played.records:
        problems = outcome_at(played, graph, node).problems
        assert [(one.code, one.nodes) for one in problems] == [("left_out", ["3"])], node


def test_each_component_of_a_disconnected_overlay_has_a_result_of_its_own():
    graph = nx.Graph([(0, 1), (2, 3)])
    played = play(graph, iterations=16, allow_disconnected=True, **QUICK)
    assert statuses(played, graph) == dict.fromkeys("0123", 0)
