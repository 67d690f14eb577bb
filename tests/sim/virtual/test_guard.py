"""No single paired node takes the result, ends the others' run, or spoils their networks."""

import json

import networkx as nx
import numpy as np
import pytest
import torch
from msgspec.structs import replace

import p2pgan
from p2pgan.gan.checkpoint import load
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.node.work.gossip import CohortWork
from p2pgan.plan.extending import stored_config
from p2pgan.plan.plan import model_of
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.messages import Branch, Offer, Standing
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Averaged, PeerOutOfLine, RoundFinished, VectorMixed
from p2pgan.sim.virtual.faults import Outage
from tests.sites import write_shaded
from tools.reliability import clocks
from tools.reliability.agreement import PERIOD, ROUND_S, play

ROUNDS, LIAR, HUGE = 40, "0", 10**8
SECONDS = ROUNDS * ROUND_S
LENGTHS = [{"iterations": ROUNDS * PERIOD}, {"minutes": SECONDS / 60}]


def boasted(order):
    """Returns an instruction that claims as much progress, weight and time as it can."""
    match order:
        case do.SendVector(purpose="mix" | "average"):
            return replace(order, number=HUGE, weight=float(HUGE))
        case do.Send(message=Offer() as said):
            return replace(order, message=replace(said, used_s=float(HUGE)))
        case do.Send(message=Standing() as said):
            return replace(order, message=replace(said, used_s=float(HUGE), progress=(HUGE,)))
        case do.Send(message=Branch() as said):
            return replace(order, message=replace(said, own_progress=HUGE))
    return order


@pytest.fixture
def lying(monkeypatch):
    handle = PeerMachine.handle

    def with_claims(machine, event, now):
        orders = handle(machine, event, now)
        return [*map(boasted, orders)] if machine._core.us.node == LIAR else orders

    return lambda: monkeypatch.setattr(PeerMachine, "handle", with_claims)


@pytest.fixture
def published(monkeypatch):
    """The generator with which each node has entered the last mean."""
    generators, publish = {}, CohortWork._publish

    def noting(work):
        publish(work)
        generators[work._node] = work._networks["G"].double().numpy().copy()

    monkeypatch.setattr(CohortWork, "_publish", noting)
    return generators


def merged_rounds(played):
    """Counts the rounds after which a partner has merged each node's networks."""
    counts = dict.fromkeys(played.records, 0)
    for node in played.records:
        last = played.of(node, RoundFinished)[-1].round
        for merge in played.of(node, VectorMixed):
            counts[merge.peer] += merge.round <= last and 0 < merge.weight < 1
    return counts


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.thinned
def test_shares_are_true_and_follow_merged_work_despite_absences_losses_and_lies(
    lying, published, seed
):
    rng = np.random.default_rng(seed)
    nodes, is_lying = int(rng.choice([4, 6])), rng.random() < 0.5
    graph = nx.complete_graph(nodes) if rng.random() < 0.5 else nx.cycle_graph(nodes)
    from_s = rng.uniform(0.05, 0.5) * SECONDS
    absence = Outage(
        kind=str(rng.choice(["crash", "freeze", "partition"])),
        nodes=frozenset("2"),
        from_s=from_s,
        to_s=rng.uniform(from_s, 1.1 * SECONDS),
    )
    if is_lying:
        lying()
    played = play(
        graph,
        {},
        [absence],
        seed=seed,
        daemon={"checkpoint_every": 2},
        virtual={"loss": float(rng.choice([0, 0.1]))},
        **LENGTHS[rng.integers(2)],
    )
    shares, counts = played.of("1", Averaged)[-1].shares, merged_rounds(played)
    stated = sum(share * published[node] for node, share in shares.items())
    np.testing.assert_allclose(played.generators["1"], stated, atol=1e-5)
    for node, share in shares.items():  # three rounds of an absence count before it is noticed
        assert share <= 2 * (counts[node] + 3) / sum(counts.values())
    assert sum(one.iterations > 0.9 * ROUNDS * PERIOD for one in played.of("1", RoundFinished)) or (
        max(at_s for at_s, body in played.records["1"] if isinstance(body, RoundFinished)) > SECONDS
    ), "the training has ended early"


@pytest.mark.parametrize("length", [LENGTHS[1], pytest.param(LENGTHS[0], marks=pytest.mark.slow)])
def test_false_claims_change_nothing_for_nodes_that_are_in_step(lying, length):
    lying()
    played = play(nx.complete_graph(4), **length)
    for node in "123":
        last = played.of(node, RoundFinished)[-1]
        assert last.iterations > 0.9 * ROUNDS * PERIOD
        merges = [one for one in played.of(node, VectorMixed) if one.round <= last.round]
        assert max(one.weight for one in merges if one.peer == LIAR) < 0.6
        assert played.of(node, Averaged)[-1].shares[LIAR] == pytest.approx(1 / 4, abs=0.02)


@pytest.mark.slow
def test_a_node_that_makes_up_its_iterations_alone_hardly_counts():
    away = Outage(kind="crash", nodes=frozenset("3"), from_s=4, to_s=0.9 * SECONDS)
    played = play(nx.complete_graph(4), {}, [away], daemon={"checkpoint_every": 1}, **LENGTHS[0])
    assert played.agree
    assert played.of("0", Averaged)[-1].shares.get("3", 0) < 0.05


def trained(tmp_path, **given):
    """Trains four nodes on the digits, and returns the run and its records by kind."""
    usual = {"nodes": 4, "iterations": 60, "exchange_every": 4, "progress": False}
    if given.get("clock") == "virtual":
        usual["virtual"] = {"score_every_s": 0.0}
    usual["score"] = {"times": 1, "samples": 20}
    run = p2pgan.simulate(out=tmp_path / "run", **usual | given)
    records = [*map(json.loads, (run.path / "events.jsonl").read_text().splitlines())]
    return run, lambda kind: [
        one for one in records if one["kind"] == kind and one["node"] not in run.summary["hostile"]
    ]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*refused as too large")
@pytest.mark.parametrize("clock", ["virtual", "lockstep"])
@pytest.mark.parametrize(
    ("kind", "overlay", "algorithm"),
    [
        ("sign-flip", "complete", "gossip"),
        ("noise", "ring", "gossip-ind"),
        ("long-steps", "ring", "gossip"),
    ],
)
@pytest.mark.filterwarnings("ignore:the networks of `3` were out of line")
@pytest.mark.thinned
def test_a_broken_node_is_named_and_left_out(tmp_path, clock, kind, overlay, algorithm):
    attack = {"kind": kind, "members": ["3"]}
    _, logged = trained(tmp_path, clock=clock, overlay=overlay, algorithm=algorithm, attack=attack)
    assert {(one["peer"], one["is_left_out"]) for one in logged("peer_out_of_line")} == {
        ("3", True)
    }
    assert not any(one["weight"] for one in logged("vector_mixed") if one["peer"] == "3")
    assert [one["shares"] for one in logged("averaged")] == [
        pytest.approx(dict.fromkeys("012", 1 / 3))
    ] * 3


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["virtual", "lockstep"])
def test_the_guard_changes_nothing_among_honest_nodes_without_a_class_in_common(tmp_path, clock):
    runs = [
        trained(tmp_path / str(guard), clock=clock, partition="by-class", robust={"guard": guard})[
            0
        ]
        for guard in (True, False)
    ]
    assert torch.equal(*(run.sample(4, seed=1) for run in runs))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 21, 41, 65, 93, 1017])
def test_both_clocks_give_the_same_status_and_leave_out_the_same_nodes(seed):
    assert clocks.check(seed)


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["virtual", "lockstep"])
@pytest.mark.parametrize(("nodes", "iterations", "status"), [(2, 6, 1), (5, 1, 0)])
def test_only_a_majority_succeeds_without_a_broken_node(clock, nodes, iterations, status):
    attack = {"kind": "sign-flip", "members": ["1"]}
    settings = {"nodes": nodes, "iterations": iterations, "attack": attack}
    assert clocks.ending(clock, settings) == (status, ["1"])


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore")
def test_the_default_model_keeps_its_site_table_and_leaves_a_broken_site_out_of_it(tmp_path):
    for site, shade in zip("abc", ("dark", "light", "light"), strict=True):
        write_shaded(tmp_path / "sites" / site, shade, 14, side=17)
    run, logged = trained(
        tmp_path,
        clock="virtual",
        dataset=f"sites:{tmp_path / 'sites'}",
        nodes=3,
        iterations=18,
        exchange_every=2,
        batch_size=2,
        site={"min_patients": 10},
        score={"times": 1, "samples": 8, "scorer": "random"},
        attack={"kind": "sign-flip", "members": ["2"]},
    )
    assert run.settings["model"].startswith("joint-")
    assert {(one["node"], one["peer"]) for one in logged("peer_out_of_line")} == {
        ("0", "2"),
        ("1", "2"),
    }
    assert {one["peer"] for one in logged("vector_mixed") if "excess" in one} == {"2"}
    directory = RunDirectory(run.path)
    model = model_of(stored_config(directory))
    clocks = SiteTable.of(load(directory.checkpoint("0"), model).generator, model.sites).clocks()
    assert len(clocks) == 2
    assert min(clocks.values()) > 10


@pytest.mark.parametrize("seed", range(6))
def test_a_node_that_forges_only_the_last_mean_is_left_out_wherever_it_stands(
    monkeypatch, published, seed
):
    rng = np.random.default_rng(seed)
    graph, forger = [nx.complete_graph(5), nx.cycle_graph(5)][seed % 2], str(rng.integers(5))
    tell = p2pgan.node.vectors.Attacker.tell
    monkeypatch.setattr(
        p2pgan.node.vectors.Attacker,
        "tell",
        lambda self, order, data: data if order.purpose == "mix" else tell(self, order, data),
    )
    attack = {"kind": "scaled", "strength": 8.0, "members": [forger]}
    played = play(graph, attack=attack, seed=seed, iterations=12 * PERIOD)
    for node in {*played.generators} - {forger}:
        shares = played.of(node, Averaged)[-1].shares
        assert forger not in shares
        stated = sum(share * published[one] for one, share in shares.items())
        np.testing.assert_allclose(played.generators[node], stated, atol=1e-5)
        assert not played.of(node, PeerOutOfLine)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("clock", ["virtual", "lockstep"])
@pytest.mark.parametrize(
    ("algorithm", "kind"), [("fl-gan", "none"), ("fl-gan", "sign-flip"), ("asgd", "long-steps")]
)
def test_a_coordinator_names_a_broken_worker(tmp_path, clock, algorithm, kind):
    attack = {"kind": kind, "members": ["3"]} if kind != "none" else {}
    _, logged = trained(tmp_path, clock=clock, algorithm=algorithm, attack=attack, iterations=24)
    assert {one["peer"] for one in logged("peer_out_of_line")} == {*attack.get("members", ())}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "given",
    [
        {"robust": {"generator": "clipped-gossip", "score_gate": 3.0}},
        {"codec": {"sparse": "top:0.1"}},
        {"privacy": {"noise": 1.0}},
    ],
    ids=str,
)
def test_defenses_codecs_and_privacy_keep_pairs_and_the_exact_mean(tmp_path, given):
    run, logged = trained(tmp_path, clock="virtual", iterations=24, **given)
    assert run.settings["exchange"]["draw"] == "pairs"
    assert sum(one["round"] <= 6 for one in logged("vector_mixed")) == 4 * 6
    assert run.summary["consensus"] == {"g": 0, "d": 0}
    assert logged("averaged")[0]["shares"] == pytest.approx(dict.fromkeys("0123", 1 / 4))
    sizes = [one["bytes"] for one in logged("vector_sent")]
    assert (min(sizes) < max(sizes) / 5) == ("codec" in given)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_pushing_nodes_with_partial_views_end_with_the_exact_mean(published, seed):
    settings = {"exchange": {"draw": "auto"}, "membership": {"views": "partial", "active": 3}}
    links = {"latency_s": 0.01, "bandwidth_mbps": 20.0}
    played = play(nx.cycle_graph(8), seed=seed, iterations=3 * PERIOD, virtual=links, **settings)
    assert played.agree
    expected = np.mean([*published.values()], axis=0)
    np.testing.assert_allclose(played.generators["0"], expected, atol=1e-5)
