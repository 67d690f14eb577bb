"""What becomes of Adam's moments at an exchange, against one node after the other by hand.

The reference steps with one `torch.optim.Adam` per network, on gradients by autograd, and at an
exchange averages weights, and moments if they travel, or clears the optimiser's state.
"""

import sys
from functools import cache
from pathlib import Path

import pytest
import torch
from torch.nn.functional import softplus

from p2pgan.config.exchange import ExchangeConfig, SwapConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, TrainConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.mixing.peer_selection import Tours
from p2pgan.plan.prepare import prepare
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel import workers
from p2pgan.types import NETS

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
NODES, ROUNDS, EVERY = 4, 3, 4

SETTINGS = {"nodes": NODES, "iterations": ROUNDS * EVERY, "exchange_every": EVERY}

TOLERANCE = 1e-6
"""Root mean square over a network, float32 against float64. Steps are 1e-3."""

ROUNDED = 10
"""So many weights of 25,000 and more may differ further: after a reset a step goes by the sign
alone, also of a gradient that is all rounding."""


def settings_of(algorithm, moments):
    return SETTINGS | {
        "algorithm": algorithm,
        "exchange": ExchangeConfig(moments=moments),
        "swap": SwapConfig(moments=moments),
    }


def distance(one_P, other_P):
    square_P = (one_P - other_P).square()
    return float(square_P.sort().values[:-ROUNDED].mean().sqrt())


class ByHand:
    """A node's networks and optimisers."""

    def __init__(self, experiment):
        start = experiment.initial_rows(1)
        train = experiment.config.train
        self.leaves = {}
        self.adam = {}
        for net in NETS:
            network = PAIR.networks[net]
            views = network.views(start[net][:, : network.size].double())
            self.leaves[net] = [view.clone().requires_grad_() for view in views]
            self.adam[net] = torch.optim.Adam(
                self.leaves[net], PAIR.learning_rate, (train.beta1, train.beta2)
            )

    def judged(self, x_BCHW):
        return PAIR.discriminator.apply(self.leaves["D"], x_BCHW[None], training=True)[0, :, 0]

    def generated(self, z_BZ):
        return PAIR.generator.apply(self.leaves["G"], z_BZ[None], training=True)[0]

    def step(self, net, loss):
        gradients = torch.autograd.grad(loss, self.leaves[net])
        for leaf, gradient in zip(self.leaves[net], gradients, strict=True):
            leaf.grad = gradient
        self.adam[net].step()

    def state(self, net, *, moments):
        """What is averaged."""
        kept = [self.adam[net].state[leaf] for leaf in self.leaves[net]]
        names = ("exp_avg", "exp_avg_sq") if moments else ()
        return [
            *(leaf.detach() for leaf in self.leaves[net]),
            *(one[name] for name in names for one in kept),
        ]

    def vector(self, net):
        return torch.cat([leaf.detach().flatten() for leaf in self.leaves[net]])


@cache
def by_hand(algorithm, moments):
    """The whole run, node by node."""
    config = RunConfig(**settings_of(algorithm, moments), device="cpu")
    experiment = prepare(config, Path())
    inputs, own = experiment._inputs(experiment.nodes), range(NODES)
    nodes = [ByHand(experiment) for _ in own]
    rng = stream(config.seed, EVERYONE, "draws")
    tours = Tours(NODES)
    for _ in range(ROUNDS):
        real = inputs.batches(own, EVERY)
        latents = inputs.latents.draws(own, 2 * EVERY, inputs.batch)
        for batch in real:
            z_NBZ = next(latents).z_NBZ.double()
            for node, x, z in zip(nodes, batch.images.double(), z_NBZ, strict=True):
                fake = node.generated(z).detach()
                node.step(
                    "D", softplus(-node.judged(x)).mean() + softplus(node.judged(fake)).mean()
                )
            for node, z in zip(nodes, next(latents).z_NBZ.double(), strict=True):
                node.step("G", softplus(-node.judged(node.generated(z))).mean())
        arrivals = ()
        for group in experiment.algorithm.bundles:
            draw = experiment.algorithm.draw(config.exchange, lockstep=True, taken=arrivals)
            arrivals = draw(experiment.overlay.neighbor_indices(), rng)
            for net in group:
                exchange(nodes, net, arrivals, moments)
        for net in experiment.algorithm.swapped:
            swap(nodes, net, tours.swap(experiment.overlay.neighbor_indices(), rng), moments)
    return nodes


def exchange(nodes, net, arrivals, moments):
    states = [node.state(net, moments=moments == "travel") for node in nodes]
    before = [[tensor.clone() for tensor in state] for state in states]
    for index, sources in enumerate(arrivals):
        heard = [before[i] for i in {index, *sources}]
        for tensor, *others in zip(states[index], *heard, strict=True):
            tensor.copy_(torch.stack(others).mean(0))
    if moments == "reset":
        for node in nodes:
            node.adam[net].state.clear()


def swap(nodes, net, sources, moments):
    states = [node.state(net, moments=moments == "travel") for node in nodes]
    before = [[tensor.clone() for tensor in state] for state in states]
    for state, source in zip(states, sources, strict=True):
        for tensor, other in zip(state, before[source], strict=True):
            tensor.lerp_(other, 0.95)  # the usual share of its own is kept
    if moments == "reset":
        for node in nodes:
            node.adam[net].state.clear()


ENGINE_CASES = [
    (algorithm, moments, ("blocks", "pool", "ranks")[(row + column) % 3])
    for row, algorithm in enumerate(["gossip", "gossip-ind", "gossip-swap", "fl-gan"])
    for column, moments in enumerate(["stay", "reset", "travel"])
]
"""A Latin square, in which every two values of different parameters occur together."""


@pytest.mark.parametrize(("algorithm", "moments", "engine"), ENGINE_CASES)
def test_the_engine_is_one_node_after_the_other(
    simulated, room, monkeypatch, algorithm, moments, engine
):
    settings = settings_of(algorithm, moments)
    if engine == "blocks":
        finished = simulated(engine=EngineConfig(block_nodes=3), **settings)
    elif engine == "ranks":
        finished = room(2).run(lambda ranks: simulated(ranks=ranks, **settings))[0]
    elif sys.platform.startswith("linux"):
        monkeypatch.setattr(workers, "workers", lambda *_: 2)
        finished = simulated(**settings)
    else:
        pytest.skip("no forks here")
    for index, node in enumerate(by_hand(algorithm, moments)):
        saved = load(finished.directory.checkpoint(str(index)), PAIR).vectors
        for net in NETS:
            assert distance(saved[net], node.vector(net)) < TOLERANCE


def test_a_discriminator_that_stays_keeps_its_moments(simulated):
    """They start again where it goes, and not after every round."""
    ends = []
    for moments in ("stay", "reset"):
        swap = SwapConfig(every=ROUNDS + 1, moments=moments)
        finished = simulated(moments, **SETTINGS, algorithm="gossip-swap", swap=swap)
        ends.append(load(finished.directory.checkpoint("0"), PAIR).vectors["D"])
    assert torch.equal(*ends)


@pytest.mark.parametrize("one", ["stay", "reset"])
def test_the_three_ways_differ_by_far_more_than_the_tolerance(one):
    for mine, other in zip(by_hand("gossip", one), by_hand("gossip", "travel"), strict=True):
        assert distance(mine.vector("G"), other.vector("G")) > 50 * TOLERANCE


def test_ranks_exchange_moments_too(room, simulated):
    """A coordinator's mean is one vector of each network from rank to rank and round."""
    sent = {}
    for moments in ("stay", "travel"):
        here = room(2)
        exchange = ExchangeConfig(moments=moments)
        here.run(
            lambda ranks, e=exchange, m=moments: simulated(
                m, ranks=ranks, algorithm="fl-gan", exchange=e
            )
        )
        sent[moments] = here.sent[0, 1]
    size = sum(PAIR.networks[net].size for net in NETS)
    assert sent["stay"] == 4 * size
    assert sent["travel"] == 4 * 3 * size


def test_ranks_collect_running_means_too(simulated, room):
    """One process or two, what is saved and scored is the same up to rounding."""
    settings = {
        "algorithm": "fl-gan",
        "train": TrainConfig(ema=0.9),
        "exchange": ExchangeConfig(moments="travel"),
        "iterations": 10,
    }
    alone = simulated("alone", **settings)
    shared = room(2).run(lambda ranks: simulated("shared", ranks=ranks, **settings))[0]
    for node in "012":
        one, other = (
            load(finished.directory.checkpoint(node), PAIR).ema for finished in (alone, shared)
        )
        torch.testing.assert_close(one, other, rtol=0, atol=1e-4)
    assert alone.summary["scores"]["fid"] == pytest.approx(
        shared.summary["scores"]["fid"], rel=0.01
    )


def test_scores_and_consensus_look_at_weights_alone(simulated):
    """After one round of the mean of all, weights agree; what is scored is a network."""
    travel = ExchangeConfig(moments="travel")
    finished = simulated(algorithm="fl-gan", exchange=travel, iterations=10)
    plain = simulated("plain", algorithm="fl-gan", iterations=10)
    assert finished.summary["consensus"] == plain.summary["consensus"]
    assert finished.summary["scores"] == plain.summary["scores"]
