"""With `exchange.round_max`, rounds grow until sites train for most of the time."""

import networkx as nx
import numpy as np
import pytest

from p2pgan.record.schema import NodeStopped, RoundFinished, VectorMixed
from p2pgan.sim.virtual.faults import Outage
from tools.reliability.agreement import PERIOD, ROUND_S, play

LONGEST = 16 * PERIOD
ITERATIONS = 20 * LONGEST + 3
ITERATION_S, TRANSFER_S = 0.01, 0.1


def on_gpus(graph=None, outages=(), *, slow=(), transfer_s=TRANSFER_S, **settings):
    """Plays a run whose `slow` nodes take three times as long for an iteration."""
    graph = graph or nx.complete_graph(4)
    nx.set_edge_attributes(graph, transfer_s / ROUND_S, "transfer")
    speed = ROUND_S / PERIOD / ITERATION_S
    speeds = {str(node): speed / (3 if str(node) in slow else 1) for node in graph}
    length = {} if "minutes" in settings else {"iterations": ITERATIONS}
    return play(graph, speeds, outages, **{"exchange": {"round_max": LONGEST}, **length} | settings)


def lengths(played, node="0"):
    return np.diff([0, *(one.iterations for one in played.of(node, RoundFinished))])


def share_of_training(played):
    rounds = [one for node in played.generators for one in played.of(node, RoundFinished)]
    return sum(one.train_s for one in rounds) / sum(one.train_s + one.exchange_s for one in rounds)


def check_whole(played):
    assert played.agree
    for node in played.generators:
        stop = played.of(node, NodeStopped)[-1]
        assert (stop.iterations, stop.problems or None) == (ITERATIONS, None)


@pytest.mark.parametrize("length", [{"iterations": ITERATIONS}, {"minutes": 0.5}], ids=str)
def test_sites_train_for_most_of_the_time(length):
    assert share_of_training(on_gpus(**length)) > 0.85
    assert share_of_training(on_gpus(exchange={}, **length)) < 0.8


@pytest.mark.parametrize("graph", [nx.complete_graph(4), nx.cycle_graph(7), nx.star_graph(3)])
def test_rounds_grow_with_the_generators_age_and_all_nodes_end_together(graph):
    played = on_gpus(graph)
    check_whole(played)
    made = lengths(played)
    assert made[:4].tolist() == [PERIOD] * 4
    assert all(made[1:] <= made.cumsum()[:-1])
    assert played.seconds < 1.35 * ITERATIONS * ITERATION_S


def test_grown_rounds_merge_fresh_networks_by_halves():
    late = on_gpus().of("0", VectorMixed)[-12:-4]
    assert {(one.weight, one.base) for one in late} == {(0.5, None)}


def test_the_slowest_machine_decides_how_far_rounds_grow():
    played = on_gpus(slow="3")
    check_whole(played)
    assert np.median(lengths(played)) <= np.median(lengths(on_gpus())) / 2


def test_on_fast_links_the_rounds_and_the_result_are_the_usual_ones():
    given = {"transfer_s": 1e-3, "iterations": 20 * PERIOD}
    played, usual = on_gpus(**given), on_gpus(exchange={}, **given)
    assert {*lengths(played)} == {PERIOD}
    assert played.generators["0"].tobytes() == usual.generators["0"].tobytes()


@pytest.mark.parametrize(("kind", "every"), [("freeze", 0), ("crash", 1), ("crash", 0)])
def test_a_node_that_was_away_makes_up_for_it_among_the_others(kind, every):
    away = [Outage(kind=kind, nodes=frozenset("3"), from_s=6, to_s=16)]
    played = on_gpus(outages=away, daemon={"checkpoint_every": every})
    check_whole(played)
    others = max(played.of(node, RoundFinished)[-1].round for node in "012")
    assert played.of("3", RoundFinished)[-1].round <= others + 1
