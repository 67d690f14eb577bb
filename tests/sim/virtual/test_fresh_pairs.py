"""Paired nodes on unequal machines and links: they train together, and end with one mean."""

from dataclasses import replace

import networkx as nx
import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.record.schema import Averaged, NodeStopped, RoundFinished, VectorMixed, VectorSent
from p2pgan.sim.virtual import roles
from p2pgan.sim.virtual.faults import Outage
from tools.reliability.agreement import PERIOD, ROUND_S, check, play

HEALTHY = "012"
TIMED_PUSH = {"minutes": 0.5, "exchange": {"draw": "auto"}, "final": "none"}
LENGTHS = pytest.mark.parametrize("length", [{"minutes": 1.0}, {"iterations": 240}], ids=str)


def four(transfer=0.01):
    """Returns a complete overlay in which a transfer with node 3 takes so many rounds."""
    graph = nx.complete_graph(4)
    nx.set_edge_attributes(graph, dict.fromkeys(graph.edges(3), transfer), "transfer")
    return graph


def outage(kind, from_s, to_s):
    return [Outage(kind=kind, nodes=frozenset("3"), from_s=from_s, to_s=to_s)]


def codes(played, node):
    return {problem.code for problem in played.of(node, NodeStopped)[-1].problems or ()}


def merges(played, node):
    """Returns a node's merges before the last step."""
    rounds = played.of(node, RoundFinished)[-1].round
    return [one for one in played.of(node, VectorMixed) if one.round <= rounds and one.weight < 1]


def iterations(played, node):
    return played.of(node, NodeStopped)[-1].iterations


def trained_until(played, node):
    return max(at_s for at_s, body in played.records[node] if isinstance(body, RoundFinished))


@pytest.mark.parametrize("seed", [*range(10), 87, 226, 1810])
def test_a_run_ends_and_its_nodes_agree_or_say_that_they_do_not(seed):
    assert check(seed).startswith(("agree", "differ and say so"))


@pytest.mark.slow
@pytest.mark.parametrize(("algorithm", "overlay"), [("gossip", "star"), ("gossip-ind", "ring")])
def test_unequal_daemons_compute_what_lockstep_does(algorithm, overlay):
    given = {"algorithm": algorithm, "overlay": overlay, "nodes": 5, "iterations": 7}
    given |= {"exchange_every": 2, "score": {"times": 1, "samples": 50}, "progress": False}
    machines = {"speeds": "lognormal:1", "latency_s": 0.02, "score_every_s": 0.0}
    lockstep = p2pgan.simulate(**given)
    daemons = p2pgan.simulate(clock="virtual", virtual=machines, **given)
    assert daemons.summary["consensus"] == lockstep.summary["consensus"] == {"g": 0, "d": 0}
    assert daemons.summary["traffic"]["bytes_total"] == lockstep.summary["traffic"]["bytes_total"]
    torch.testing.assert_close(*(run.sample(8, seed=1) for run in (daemons, lockstep)))


@pytest.mark.parametrize("transfer", [0.01, 0.8])
def test_merges_and_the_last_step_keep_the_mean_of_all_steps(transfer):
    # A stand-in's step is linear, so the nodes' mean moves as if each trained alone.
    graph = nx.path_graph(5)
    nx.set_edge_attributes(graph, transfer, "transfer")
    played = play(graph, iterations=80)
    alone = play(graph, iterations=80, algorithm="standalone", final="none")
    assert any(one.base for one in merges(played, "2")) == (transfer > 0.5)
    expected = np.mean([*alone.generators.values()], axis=0, dtype=np.float64)
    assert played.agree
    np.testing.assert_allclose(played.generators["0"], expected, atol=1e-5)


def test_the_last_step_takes_about_two_transfers_for_each_node():
    played = play(nx.cycle_graph(10), iterations=PERIOD)
    sent = [one for node in played.generators for one in played.of(node, VectorSent)]
    assert 2 * 9 <= sum(one.round > 1 for one in sent) <= 2 * 10


def test_with_iterations_a_slow_node_is_awaited_in_every_round():
    played = play(four(), {"3": 0.2}, iterations=10 * PERIOD)
    assert [(one.weight, one.base) for one in merges(played, "3")] == [(0.5, None)] * 10
    assert {iterations(played, node) for node in played.generators} == {10 * PERIOD}


@pytest.mark.sampled
@pytest.mark.parametrize("speed", [0.5, 0.2, 0.1, 0.02])
def test_with_minutes_each_node_does_what_it_can_and_all_end_together(speed):
    played = play(four(), {"3": speed}, minutes=1.0)
    most = 60 * PERIOD / ROUND_S
    assert all(iterations(played, node) > 0.85 * most for node in HEALTHY)
    assert iterations(played, "3") > 0.55 * speed * most
    assert 60 <= played.seconds < 60 + 2 * ROUND_S + ROUND_S / PERIOD / speed
    assert merges(played, "3")
    assert played.agree


@pytest.mark.slow
@pytest.mark.parametrize("transfer", [0.45, 1.0])
def test_with_minutes_rounds_grow_until_all_links_carry_fresh_networks(transfer):
    graph = four()
    nx.set_edge_attributes(graph, transfer, "transfer")
    played = play(graph, minutes=2.0)
    assert not any(one.base for one in merges(played, "0")[5:])
    assert iterations(played, "0") > 0.72 * 120 * PERIOD / ROUND_S
    assert played.agree


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "transfer"), [(3, 2), (3, 5), (4, 2), (5, 4)])
def test_equal_nodes_take_turns_on_slow_links(nodes, transfer):
    graph = nx.complete_graph(nodes)
    nx.set_edge_attributes(graph, transfer, "transfer")
    played = play(graph, iterations=60 * PERIOD)
    counts = [len(merges(played, node)) for node in played.generators]
    assert min(counts) > max(counts) / 2


def test_a_link_on_which_one_chunk_takes_many_rounds_is_used_in_training():
    played = play(nx.Graph([(0, 1, {"transfer": 25})]), minutes=4.0)
    assert merges(played, "0")


@pytest.mark.slow
def test_the_last_step_takes_one_transfer_for_a_node_that_is_far_behind():
    played = play(four(transfer=30), minutes=5.0)
    assert played.seconds < 300 + 1.2 * 30 * ROUND_S
    assert played.agree


def test_a_cluster_at_half_speed_keeps_its_weight():
    played = play(nx.barbell_graph(3, 0), dict.fromkeys("345", 0.5), minutes=1.0)
    assert np.median([one.weight for one in merges(played, "2") if one.peer == "3"]) > 0.4


@pytest.mark.parametrize("seed", range(4))
def test_the_leaves_of_a_very_slow_hub_all_count(seed):
    speed = np.random.default_rng(seed).uniform(0.02, 0.05)
    played = play(nx.star_graph(4), {"0": speed}, minutes=1.5, seed=seed)
    for leaf in "1234":
        assert "fell_behind" not in codes(played, leaf)
    root = played.of("0", Averaged)[-1].origin
    assert played.of(root, VectorMixed)[-1].weight > 1 / 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("transfer", "speed", "named"), [(8, 5, "3"), (8, 1, "3"), (0.01, 0.2, "")]
)
def test_nodes_that_hardly_count_in_the_result_say_so(transfer, speed, named):
    played = play(four(transfer), {"3": speed}, minutes=1.0)
    assert {node for node in "0123" if codes(played, node)} == {*named}


@pytest.mark.slow
@pytest.mark.parametrize("final", ["none", "agree"])
def test_nodes_that_fall_behind_say_so_with_any_last_step(final):
    played = play(nx.complete_graph(3), {"0": 30}, minutes=0.3, final=final)
    assert {node for node in "012" if codes(played, node)} == {*"12"}


@pytest.mark.parametrize("length", [{"minutes": 0.3}, {"iterations": 9 * PERIOD}], ids=str)
@pytest.mark.parametrize("transfer", [0.01, 2, 10, 20])
def test_a_pair_says_so_if_it_has_never_merged(transfer, length):
    played = play(nx.Graph([(0, 1, {"transfer": transfer})]), **length)
    for node in "01":
        assert ("unsent" in codes(played, node)) != bool(merges(played, node))


@pytest.mark.parametrize("seed", range(6))
def test_of_nodes_that_end_apart_those_without_a_majority_fail(seed):
    rng = np.random.default_rng(seed)
    nodes = int(rng.integers(2, 7))
    part = frozenset(map(str, range(rng.integers(1, nodes))))
    cut = Outage(kind="partition", nodes=part, from_s=rng.uniform(3, 11), to_s=999)
    played = play(nx.complete_graph(nodes), {}, [cut], minutes=0.2)
    for node, failure in played.failures.items():
        own = len(part) if node in part else nodes - len(part)
        assert bool(failure) == (2 * own <= nodes)


@pytest.mark.sampled
@pytest.mark.parametrize("back_s", [88, 95, 130])
def test_the_last_step_waits_for_a_neighbor_however_long_ago_it_was_lost(back_s):
    assert play(nx.Graph([(0, 3)]), {}, outage("partition", 3, back_s), minutes=1.5).agree


@pytest.mark.slow
@pytest.mark.parametrize("fanout", [2, 5])
def test_pushes_of_one_round_take_turns_on_slow_links(monkeypatch, fanout):
    paced = {"is_paced": True}
    monkeypatch.setattr(roles, "_simulated", lambda _, settings: replace(settings, **paced))
    graph, exchange = nx.star_graph(5), {"draw": "auto", "fanout": fanout}
    nx.set_edge_attributes(graph, 3, "transfer")
    played = play(graph, iterations=30 * PERIOD, exchange=exchange, final="none")
    rounds = [one.round for one in played.of("0", VectorSent)]
    assert max(map(rounds.count, rounds)) <= 2 < len(rounds)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_slow_link_holds_up_no_pushes_on_fast_ones(monkeypatch, seed):
    paced = {"is_paced": True}
    monkeypatch.setattr(roles, "_simulated", lambda _, settings: replace(settings, **paced))
    given = {"iterations": 30 * PERIOD, "exchange": {"draw": "auto"}, "final": "none", "seed": seed}
    slow, fast = play(four(transfer=6), **given), play(four(), **given)

    def pushes(played, node):
        return [(one.round, one.peer) for one in played.of(node, VectorSent) if one.peer != "3"]

    assert all(pushes(slow, node) == pushes(fast, node) for node in HEALTHY)
    assert 3 <= len(pushes(slow, "3")) <= 8


@pytest.mark.parametrize("seed", range(6))
def test_pushing_nodes_end_together_after_late_starts_and_restarts(seed):
    rng, kind = np.random.default_rng(seed), ["late", "crash"][seed % 2]
    away = [
        Outage(kind=kind, nodes=frozenset(node), from_s=5 * (seed % 2), to_s=rng.uniform(12, 26))
        for node in "123"
    ]
    daemon = {"wait_s": 1.0, "checkpoint_every": seed % 3}
    played = play(nx.path_graph(4), {}, away, daemon=daemon, **TIMED_PUSH)
    assert all(30 <= trained_until(played, node) < 31 + 2 * ROUND_S for node in "0123")


def test_under_a_robust_rule_no_neighbor_shortens_the_time_of_a_node():
    settings = {"daemon": {"wait_s": 1.0}, "robust": {"generator": "clipped-gossip"}}
    played = play(four(), {}, outage("late", 0, 15), **settings, **TIMED_PUSH)
    assert trained_until(played, "3") >= 15 + 30


@pytest.mark.parametrize("speed", [0.002, 0.02, 0.04, 0.1])
def test_a_slow_pusher_counts_only_what_fits_and_warns_if_it_sent_nothing(speed):
    played = play(four(), {"3": speed}, **TIMED_PUSH)
    assert iterations(played, "3") * ROUND_S / PERIOD / speed <= trained_until(played, "3")
    for node in "0123":
        assert bool(codes(played, node)) != bool(played.of(node, VectorSent))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["crash", "freeze"])
@pytest.mark.parametrize(("from_s", "to_s"), [(70, 92), (55, 92), (20, 60), (3, 85)])
@pytest.mark.thinned
def test_one_outage_is_warned_of_only_if_it_took_most_of_the_run(kind, from_s, to_s):
    away = outage(kind, from_s, to_s)
    played = play(four(), {}, away, daemon={"checkpoint_every": 3}, minutes=1.5)
    named = [node for node in "0123" if codes(played, node)]
    assert named == (["3"] if to_s - from_s > 70 else [])


@pytest.mark.parametrize("at_s", [3, 9])
def test_a_resumed_timed_pair_repeats_no_round(at_s):
    crash = [Outage(kind="crash", nodes=frozenset(n), from_s=at_s, to_s=at_s + 0.1) for n in "01"]
    played = play(nx.path_graph(2), {}, crash, daemon={"checkpoint_every": 1}, minutes=0.3)
    rounds = [one.round for one in played.of("0", RoundFinished)]
    assert rounds == sorted({*rounds})


def test_a_long_round_ends_with_the_time():
    assert play(nx.path_graph(2), exchange_every=500, minutes=0.1).seconds < 6 + ROUND_S


@pytest.mark.slow
@pytest.mark.parametrize("draw", ["pairs", "auto"])
@pytest.mark.parametrize("seed", range(4))
def test_a_node_that_slows_down_near_the_end_stops_on_time(slow_down, draw, seed):
    rng = np.random.default_rng(seed)
    slow_down(iteration_s=0.2, times=rng.uniform(30, 100), from_s=rng.uniform(6, 15))
    played = play(four(), {"3": 1.25}, minutes=0.3, seed=seed, exchange={"draw": draw})
    assert 18 <= trained_until(played, "3") < 18 + 2 * ROUND_S
    assert not any(played.failures.values())
    assert played.agree or draw == "auto"


@pytest.mark.slow
@LENGTHS
def test_a_slow_link_is_used_and_does_not_hold_up_the_others(length):
    played = play(four(transfer=8), **length)
    for node in HEALTHY:
        assert sum(one.peer != "3" and not one.base for one in merges(played, node)) >= 16
        assert trained_until(played, node) < 70
    late = merges(played, "3")
    assert all(one.base for one in late)
    assert late[-1].weight > 0.75
    assert played.agree


@pytest.mark.sampled
@LENGTHS
@pytest.mark.parametrize(("kind", "every"), [("freeze", 0), ("crash", 4), ("crash", 0)])
def test_old_or_untrained_networks_set_no_one_back(kind, every, length):
    played = play(four(), {}, outage(kind, 11, 40), daemon={"checkpoint_every": every}, **length)
    since = [body for at_s, body in played.records["3"] if at_s > 40]
    first = next(body for body in since if isinstance(body, VectorMixed))
    assert first.weight > 0.95
    assert abs(trained_until(played, "3") - trained_until(played, "0")) < 4 * ROUND_S
    assert "minutes" in length or iterations(played, "3") == length["iterations"]
    assert played.agree


@pytest.mark.parametrize("seed", range(4))
def test_a_node_resumes_however_long_its_timed_rounds_have_grown(seed):
    rng, graph = np.random.default_rng(seed), nx.Graph([(0, 3)])
    has_slow_link, at_s = seed % 2, rng.uniform(30, 45)
    graph[0][3]["transfer"] = rng.uniform(0.7, 1.2) if has_slow_link else 0.01
    speeds = {} if has_slow_link else {"0": rng.uniform(0.06, 0.07)}
    crash = outage("crash", at_s, at_s + 2)
    played = play(graph, speeds, crash, daemon={"checkpoint_every": 2}, minutes=1.0)
    assert max(one.iterations for one in played.of("3", RoundFinished)) > PERIOD
    assert trained_until(played, "3") > 55
    assert played.agree


@pytest.mark.parametrize("every", [4, 0])
def test_a_node_that_has_trained_alone_keeps_its_steps_when_its_partner_returns(every):
    daemon = {"checkpoint_every": every}
    played = play(nx.Graph([(0, 3)]), {}, outage("crash", 11, 40), daemon=daemon, iterations=240)
    since = [body for at_s, body in played.records["0"] if at_s > 40]
    assert next(body for body in since if isinstance(body, VectorMixed)).weight < 0.02


@pytest.mark.parametrize("kind", ["freeze", "crash"])
def test_a_node_that_returns_only_for_the_last_step_does_not_undo_the_training(kind):
    graph, daemon = nx.Graph([(0, 3)]), {"checkpoint_every": 4}
    played = play(graph, {}, outage(kind, 10, 63), daemon=daemon, minutes=1.0)
    assert played.agree
    since = [body for at_s, body in played.records["0"] if at_s > 60]
    assert sum(body.weight for body in since if isinstance(body, VectorMixed)) < 0.01
    assert played.of("3", Averaged)[-1].origin == "0"


@pytest.mark.slow
@pytest.mark.parametrize("back_s", range(40, 46))
def test_a_node_that_returns_over_a_slow_link_catches_up_only_once(back_s):
    graph = nx.Graph([(0, 1), (1, 3), (0, 3, {"transfer": 4})])
    crash, daemon = outage("crash", 10, back_s), {"checkpoint_every": 2}
    played = play(graph, {}, crash, daemon=daemon, minutes=1.2)
    assert sum(one.weight > 0.98 for one in merges(played, "3")) == 1


def test_nodes_that_lose_their_patience_still_take_the_last_mean(monkeypatch):
    monkeypatch.setattr(roles, "_simulated", lambda _, settings: replace(settings, patience=2))
    played = play(four(), iterations=800, score={"every": 1}, virtual={"train": "none"})
    assert all(iterations(played, node) < 100 for node in played.generators)
    assert all(played.of(node, Averaged)[0].nodes == 4 for node in played.generators)


def test_a_late_node_ends_with_the_others_and_counts_only_its_own_iterations():
    played = play(four(), {}, outage("late", 0, 40), daemon={"wait_s": 10.0}, minutes=1.0)
    assert played.seconds < 70 + 2 * ROUND_S
    assert 0.4 < iterations(played, "3") / iterations(played, "0") < 0.55
    assert played.agree


@pytest.mark.sampled
@pytest.mark.parametrize("node", "0123")
@pytest.mark.parametrize("at_s", [2.5, 3.0, 3.4])
def test_the_others_agree_if_a_node_dies_in_the_last_step(node, at_s):
    graph = nx.cycle_graph(4)
    nx.set_edge_attributes(graph, 0.2, "transfer")
    death = Outage(kind="crash", nodes=frozenset(node), from_s=at_s, to_s=float("inf"))
    played = play(graph, {}, [death], iterations=PERIOD)
    assert played.agree
    assert not any(played.failures.values())
    assert all(played.of(other, Averaged)[0].nodes >= 3 for other in {*"0123"} - {node})


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:without effect")
def test_the_settings_of_a_paired_run_serve_other_algorithms_too():
    first = p2pgan.simulate(nodes=2, iterations=2, score={"samples": 20}, progress=False)
    finals = {"gossip-ind": "average", "gosgd": "none", "standalone": "none"}
    for algorithm, final in finals.items():
        run = p2pgan.simulate(config=first.path / "run.toml", algorithm=algorithm, progress=False)
        assert run.settings["final"] == final
