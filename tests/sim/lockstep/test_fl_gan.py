"""FL-GAN of some or all workers, against one node after the other and numpy in float64."""

import sys
from collections import Counter
from functools import cache
from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig, FederatedConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.plan.prepare import prepare
from p2pgan.record.schema import NodeStopped, RoundFinished, Scores, VectorMixed
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep.fl_gan import Federation
from p2pgan.sim.parallel import workers
from p2pgan.types import NETS
from tests.sim.finished import bodies
from tests.sim.lockstep.untrained import all_nodes, levels, shift, small_plan, zeros

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
NODES, ROUNDS, EVERY = 5, 4, 3

SETTINGS = {
    "algorithm": "fl-gan",
    "nodes": NODES,
    "iterations": ROUNDS * EVERY,
    "exchange_every": EVERY,
    "partition": "quantity:1.0",
    "seed": 2,
}

TOLERANCE = 1e-6
"""Root mean square over a network: the mean of float32 in another order. Steps are 1e-3."""


CASES = [
    (0.6, "samples", 0.0, "stay"),
    (0.6, "samples", 0.7, "travel"),
    (0.4, "uniform", 0.7, "stay"),
    (0.01, "samples", 0.0, "reset"),
    (1.0, "samples", 0.5, "stay"),
]


def settings_of(case):
    fraction, weighting, momentum, moments = case
    fl = {"fraction": fraction, "weighting": weighting, "momentum": momentum}
    exchange = {"moments": moments}
    return SETTINGS | {"fl": FederatedConfig(**fl), "exchange": ExchangeConfig(**exchange)}


def chosen_rounds(fraction, rounds=ROUNDS):
    """The selection by its definition."""
    rng = stream(SETTINGS["seed"], EVERYONE, "selection")
    number = max(1, round(fraction * NODES))
    return [sorted(rng.choice(NODES, number, replace=False).tolist()) for _ in range(rounds)]


@cache
def experiment_of(case):
    return prepare(RunConfig(**settings_of(case), device="cpu"), Path())


@cache
def by_hand(case):
    """The coordinator's networks at the end, with the workers as cohorts of one."""
    fraction, weighting, momentum, moments = case
    experiment = experiment_of(case)
    workers = [experiment.cohort([node], threads=1) for node in experiment.nodes]
    sizes = np.array([float(len(experiment.shards[node])) for node in experiment.nodes])
    held = {net: workers[0].exchanged[net][0].double().numpy().copy() for net in NETS}
    velocity = {net: np.zeros(PAIR.networks[net].size) for net in NETS}
    for chosen in chosen_rounds(fraction):
        weights = sizes[chosen] if weighting == "samples" else np.ones(len(chosen))
        weights = weights / weights.sum()
        for index in chosen:
            if moments == "reset":
                workers[index].forget()
            workers[index].train(EVERY)
        for net in NETS:
            size = PAIR.networks[net].size
            came = [workers[index].exchanged[net][0].double().numpy() for index in chosen]
            mean = sum(w * vector for w, vector in zip(weights, came, strict=True))
            velocity[net] = momentum * velocity[net] + mean[:size] - held[net][:size]
            held[net] = np.concatenate([held[net][:size] + velocity[net], mean[size:]])
            for worker in workers:
                worker.exchanged[net][0] = torch.from_numpy(held[net]).float()
    return {net: held[net][: PAIR.networks[net].size] for net in NETS}


def saved(finished, node):
    vectors = load(finished.directory.checkpoint(str(node)), PAIR).vectors
    return {net: vectors[net] for net in NETS}


def run_with(engine, simulated, room, **settings):
    """One run by one process, by forks or by ranks."""
    if engine == "ranks":
        return room(2).run(lambda ranks: simulated(ranks=ranks, **settings))[0]
    return simulated(**settings)


@pytest.mark.parametrize("engine", ["alone", "pool", "ranks"])
@pytest.mark.parametrize("case", CASES, ids=str)
@pytest.mark.thinned
def test_the_engine_is_one_worker_after_the_other(simulated, room, monkeypatch, case, engine):
    if engine == "pool":
        if not sys.platform.startswith("linux"):
            pytest.skip("no forks here")
        monkeypatch.setattr(workers, "workers", lambda *_: 2)
    finished = run_with(engine, simulated, room, **settings_of(case))
    wanted = by_hand(case)
    for node in range(NODES):
        for net, vector_P in saved(finished, node).items():
            difference = vector_P.double().numpy() - wanted[net]
            assert np.sqrt((difference**2).mean()) < TOLERANCE


def test_robust_rules_need_all_vectors_wherever_they_are(simulated, room):
    robust = RobustConfig(generator="geometric-median", discriminator="multi-krum:1,3")
    settings = SETTINGS | {"robust": robust}
    one = simulated("one", **settings)
    others = run_with("ranks", simulated, room, **settings)
    for node in range(NODES):
        for net, vector_P in saved(one, node).items():
            torch.testing.assert_close(vector_P, saved(others, node)[net], rtol=1e-4, atol=1e-5)
    assert one.summary["consensus"] == {"g": 0, "d": 0}


def test_the_cases_differ_by_far_more_than_the_tolerance():
    for i, one in enumerate(CASES):
        for other in CASES[:i]:
            difference = by_hand(one)["G"] - by_hand(other)["G"]
            assert np.sqrt((difference**2).mean()) > 50 * TOLERANCE


@pytest.mark.always
def test_shards_of_the_cases_are_unequal():
    sizes = [len(shard) for shard in experiment_of(CASES[0]).shards.values()]
    assert max(sizes) > 2 * min(sizes)


def test_what_is_sent_makes_no_difference_in_lockstep(simulated):
    one, other = (
        simulated(send, **SETTINGS, fl=FederatedConfig(send=send, fraction=0.5))
        for send in ("weights", "deltas")
    )
    assert all(torch.equal(saved(one, 0)[net], saved(other, 0)[net]) for net in NETS)
    assert one.summary["traffic"] == other.summary["traffic"]


@pytest.mark.parametrize("engine", ["alone", "ranks"])
@pytest.mark.parametrize(("limit", "least", "most"), [(256.0, 0.0, 1e-5), (1e5, 1e-5, 1e-2)])
def test_masks_that_cancel_leave_the_rounding_of_fixed_point(
    simulated, room, engine, limit, least, most
):
    """The usual one, and a coarse one that shows."""
    plain = simulated("plain", **SETTINGS)
    fl = FederatedConfig(secure=True, secure_limit=limit)
    finished = run_with(engine, simulated, room, **SETTINGS, fl=fl)
    difference = saved(finished, 0)["G"] - saved(plain, 0)["G"]
    assert least < float(difference.square().mean().sqrt()) < most


def test_weights_of_the_selected_are_on_record(simulated):
    case = CASES[0]
    finished, experiment = simulated(**settings_of(case)), experiment_of(case)
    mixed = [
        (body.round, body.peer, body.weight)
        for node, body in bodies(finished, VectorMixed)
        if node == "coordinator"
    ]
    wanted = []
    for round_, nodes in enumerate(chosen_rounds(case[0]), 1):
        sizes = [len(experiment.shards[str(node)]) for node in nodes]
        wanted += [
            (round_, str(node), size / sum(sizes)) for node, size in zip(nodes, sizes, strict=True)
        ]
    assert mixed == wanted


def test_a_node_that_stood_still_finished_no_round(simulated):
    """Iterations are the node's own; scores belong to the networks that all of them hold."""
    case = CASES[0]
    finished, chosen = simulated(**settings_of(case)), chosen_rounds(case[0])
    told = [
        (body.round, int(node), body.iterations) for node, body in bodies(finished, RoundFinished)
    ]
    made, wanted = Counter[int](), []
    for round_, nodes in enumerate(chosen, 1):
        for node in nodes:
            made[node] += EVERY
            wanted.append((round_, node, made[node]))
    assert told == wanted
    stopped = {int(node): body for node, body in bodies(finished, NodeStopped)}
    assert {node: body.iterations for node, body in stopped.items()} == {
        node: made[node] for node in range(NODES)
    }
    assert {body.rounds for body in stopped.values()} == {ROUNDS}
    scored = {body.iterations for _, body in bodies(finished, Scores)}
    assert scored == {2 * EVERY, 4 * EVERY}
    assert finished.summary["iterations"] == ROUNDS * EVERY
    assert finished.summary["consensus"] == {"g": 0, "d": 0}
    losses = [body.loss_d for _, body in bodies(finished, RoundFinished)]
    assert np.isfinite(losses).all()


def test_speed_counts_the_iterations_that_were_made(simulated):
    finished = simulated(**settings_of(CASES[0]))
    speed = finished.summary["speed"]
    busy_s = speed["train_s"] + speed["exchange_s"]
    assert speed["node_iterations_per_s"] * busy_s == pytest.approx(3 * ROUNDS * EVERY)


def test_all_nodes_get_the_coordinators_running_mean(simulated):
    settings = SETTINGS | {"train": TrainConfig(ema=0.9)}
    finished = simulated(**settings, fl=FederatedConfig(fraction=0.6))
    first, *others = (load(finished.directory.checkpoint(str(n)), PAIR) for n in range(NODES))
    assert all(torch.equal(one.generator, first.generator) for one in others)
    assert not torch.equal(first.generator, first.vectors["G"])


def federation_of(settings):
    plan = small_plan(f"algorithm=fl-gan {settings}")
    held = zeros(plan)
    return Federation(plan, all_nodes(plan), held), held


@pytest.mark.always
@pytest.mark.parametrize(
    ("settings", "first", "second"),
    [
        ("fl.step_size=0.5", 2.5, 5),
        ("fl.momentum=0.5", 5, 12.5),
        ("fl.secure=true fl.secure_limit=4", 0.25 * 2 + 0.75 * 4, 4),
    ],
)
def test_every_node_gets_the_coordinators_step_toward_the_selected(settings, first, second):
    federation, held = federation_of(settings)
    for wanted in (first, second):
        shift(held, 2.0, 100.0, 6.0)
        federation.aggregate({0: 0.25, 2: 0.75})
        assert levels(held) == pytest.approx([wanted] * 3, abs=1e-3)


@pytest.mark.always
def test_a_robust_rule_keeps_an_outlier_from_the_coordinator():
    federation, held = federation_of("robust.generator=median robust.discriminator=median")
    shift(held, 2.0, 100.0, 6.0)
    federation.aggregate(dict.fromkeys(range(3), 1 / 3))
    assert levels(held) == pytest.approx([6] * 3)


@pytest.mark.always
def test_only_a_selected_worker_that_has_trained_keeps_its_elastic_share():
    federation, held = federation_of("fl.elastic=0.25")
    shift(held, 2.0, 100.0, 6.0)
    federation.aggregate({0: 0.5, 2: 0.5})
    federation.begin({0: 0.5, 1: 0.5})
    assert levels(held) == pytest.approx([0.75 * 4 + 0.25 * 2, 4, 4])
