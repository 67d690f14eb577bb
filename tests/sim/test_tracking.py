"""Gradient tracking and the proximal pull, against nodes that are trained one by one."""

import sys
from functools import cache
from pathlib import Path

import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig, FederatedConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, TrainConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.plan.prepare import prepare
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel import workers
from p2pgan.types import NETS

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
NODES, ROUNDS, EVERY = 4, 3, 4
SETTINGS = {
    "nodes": NODES,
    "partition": "by-class",
    "iterations": ROUNDS * EVERY - 1,
    "exchange_every": EVERY,
    "exchange": ExchangeConfig(moments="travel"),
    "fl": FederatedConfig(weighting="uniform"),
}
TOLERANCE = 2e-5
"""Root mean square over a network; steps are 1e-3."""


@cache
def by_hand(algorithm, proximal):
    """The networks of all nodes at the end, corrected or pulled back between single iterations."""
    config = RunConfig(**SETTINGS, algorithm=algorithm, device="cpu")
    experiment = prepare(config, Path())
    cohort = experiment.cohort(experiment.nodes)
    rng = stream(config.seed, EVERYONE, "draws")
    corrections = {net: torch.zeros_like(cohort.vectors[net]).double() for net in NETS}
    for count in (EVERY, EVERY, EVERY - 1):
        starts = {net: cohort.vectors[net].double() for net in NETS}
        for _ in range(count):
            cohort.train(1)
            for net in NETS:
                if proximal:
                    cohort.vectors[net].lerp_(starts[net].float(), proximal)
                else:
                    cohort.vectors[net].add_(corrections[net])
        arrivals = ()
        for group in experiment.algorithm.bundles:
            draw = experiment.algorithm.draw(config.exchange, lockstep=True, taken=arrivals)
            arrivals = draw(experiment.overlay.neighbor_indices(), rng)
            for net in group:
                moves = (cohort.vectors[net].double() - starts[net]) / count
                before = cohort.exchanged[net].double()
                for node, sources in enumerate(arrivals):
                    heard = list({node, *sources})
                    cohort.exchanged[net][node] = before[heard].mean(0)
                    corrections[net][node] += moves[heard].mean(0) - moves[node]
    return {str(net): cohort.vectors[net] for net in NETS}


def saved(finished, node):
    vectors = load(finished.directory.checkpoint(str(node)), PAIR).vectors
    return {str(net): vectors[net] for net in NETS}


@pytest.mark.parametrize(
    ("algorithm", "proximal"),
    [("gossip", 0.0), ("gossip-ind", 0.0), ("ad-psgd", 0.0), ("fl-gan", 0.0), ("gossip", 0.2)],
)
@pytest.mark.parametrize("engine", ["blocks", "pool", "ranks"])
@pytest.mark.thinned
def test_it_is_one_node_after_the_other(simulated, room, monkeypatch, algorithm, proximal, engine):
    train = TrainConfig(tracking=not proximal, proximal=proximal)
    settings = {**SETTINGS, "algorithm": algorithm, "train": train}
    if engine == "blocks":
        finished = simulated(engine=EngineConfig(block_nodes=3), **settings)
    elif engine == "ranks":
        finished = room(2).run(lambda ranks: simulated(ranks=ranks, **settings))[0]
    elif sys.platform.startswith("linux"):
        monkeypatch.setattr(workers, "workers", lambda *_: 2)
        finished = simulated(**settings)
    else:
        pytest.skip("no forks here")
    for node in range(NODES):
        for net, vector_P in saved(finished, node).items():
            away = (vector_P - by_hand(algorithm, proximal)[net][node]).square().mean().sqrt()
            assert away < TOLERANCE


def test_where_nothing_is_exchanged_there_is_nothing_to_track(simulated):
    settings = {**SETTINGS, "algorithm": "standalone"}
    plain = simulated("plain", **settings)
    other = simulated("other", **settings, train=TrainConfig(tracking=True, proximal=0.5))
    assert torch.equal(saved(plain, 1)["G"], saved(other, 1)["G"])
