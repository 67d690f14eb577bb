"""The thesis's permutation at the nodes' own pace: the result of lockstep, and an end."""

import networkx as nx
import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.mixing.permutations import Permutations
from p2pgan.record.schema import FaultInjected, NodeStopped, RoundFinished, VectorMixed
from p2pgan.results.saved import Run
from p2pgan.sim.virtual.faults import Outage
from tools.reliability.agreement import PERIOD, play
from tools.reliability.outcomes import PERMUTED, check

THESIS = {"defaults": "plain", "iterations": 12, "exchange_every": 2, "device": "cpu"}
THESIS |= {"score": {"samples": 20, "times": 1}, "engine": {"threads": 1, "block_nodes": 1}}
UNEQUAL = {"speeds": "lognormal:1", "latency_s": "0.3", "bandwidth_mbps": "20"}


def generators(out, clock, **settings):
    p2pgan.simulate(clock=clock, out=out, progress=False, **THESIS | settings)
    run = Run.open(out)
    return torch.stack([run.checkpoint(node).generator for node in run.saved_nodes])


@pytest.mark.parametrize(
    ("settings", "virtual"),
    [
        ({"algorithm": "gossip", "nodes": 4}, UNEQUAL),
        ({"algorithm": "gossip-ind", "nodes": 5, "overlay": "ring"}, UNEQUAL),
        ({"algorithm": "centralised", "exchange_every": None}, {}),
    ],
    ids=["together", "independently", "centralised"],
)
def test_virtual_time_ends_with_the_generators_of_lockstep(tmp_path, settings, virtual):
    at_own_pace = generators(tmp_path / "a", "virtual", virtual=virtual, **settings)
    assert at_own_pace.equal(generators(tmp_path / "b", "lockstep", **settings))


@pytest.mark.filterwarnings("ignore:.* was absent in")
def test_both_clocks_lose_the_same_workers(tmp_path):
    settings = {"algorithm": "md-gan", "nodes": 4, "coordinator": {"lose_every": 5}}
    at_own_pace = generators(tmp_path / "a", "virtual", **settings)
    assert at_own_pace.equal(generators(tmp_path / "b", "lockstep", **settings))
    kind = FaultInjected.__struct_config__.tag
    assert (tmp_path / "a" / "events.jsonl").read_text().count(kind) == 2


@pytest.mark.parametrize("seed", range(5))
def test_every_node_is_the_receiver_of_its_sender_on_any_overlay(seed):
    graph = nx.connected_watts_strogatz_graph(9, 4, 0.3, seed=seed)
    drawn = Permutations({str(n): [*graph[n]] for n in graph}, seed, 2, fixed_points=True)
    graph.remove_node(seed)
    mended = {str(node): {*map(str, graph[node])} for node in graph}
    for round_ in np.random.default_rng(seed).integers(1, 30, 5).tolist():
        for overlay, nodes in ((None, [*map(str, range(9))]), (mended, mended)):
            ends = {node: drawn.ends(overlay, node, round_) for node in nodes}
            for node in nodes:
                for group, (sender, _) in enumerate(ends[node]):
                    assert ends[sender][group][1] == node
                    assert overlay is None or sender in {node, *overlay[node]}


@pytest.mark.parametrize("kind", ["crash", "absence"])
def test_no_node_waits_for_an_absent_one_which_then_rejoins_their_turn(kind):
    away = Outage(kind=kind, nodes=frozenset("0"), from_s=10.0, to_s=130.0)
    settings = {"final": "none", "exchange": {"draw": "permutation", "fixed_points": False}}
    played = play(nx.complete_graph(4), {}, [away], iterations=100 * PERIOD, **settings)
    meanwhile = [at for at, body in played.records["1"] if isinstance(body, RoundFinished)]
    assert sum(10 < at_s < 130 for at_s in meanwhile) > 45
    mixed = [at for at, body in played.records["0"] if isinstance(body, VectorMixed)]
    assert sum(at_s > 130 for at_s in mixed) > 30
    assert played.of("0", NodeStopped)[-1].iterations == 100 * PERIOD


@pytest.mark.parametrize("seed", range(6))
def test_runs_under_crashes_and_partitions_end_with_a_true_outcome(seed):
    assert "succeed" in check(seed, PERMUTED)


@pytest.mark.parametrize("seed", [738, 701], ids=["behind a slow transfer", "lost"])
def test_a_node_whose_first_farewell_does_not_arrive_is_not_missing(seed):
    assert check(seed, PERMUTED) == "no last step: all succeed without outages"
