"""Replaying the merges of a log on the real training steps gives each node's real final networks.

The replay is a plain loop that knows only the log, the run's rule, and how much each round of
training has changed a node. Virtual time runs the code of the daemons.
"""

from collections import defaultdict, deque

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.gan.cohort import Cohort
from p2pgan.mixing.robust import aggregate, aggregator
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import RoundFinished, VectorMixed, VectorReturned, VectorSent
from p2pgan.results.saved import Run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("clock", ["lockstep", "virtual"]),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]

ROUNDS = 5


@pytest.fixture
def steps(monkeypatch):
    """By a node's index, its networks before and after each round of training."""
    seen, train = defaultdict(deque), Cohort.train

    def spy(self, iterations, nodes=None):
        before = {net: matrix.double() for net, matrix in self.vectors.items()}
        losses = train(self, iterations, nodes)
        for row in range(len(self.scored)) if nodes is None else nodes:
            pairs = {net: (before[net][row], self.vectors[net][row].double()) for net in before}
            seen[row].append(pairs)
        return losses

    monkeypatch.setattr(Cohort, "train", spy)
    return seen


def simulate(seed, clock, **settings):
    rng = np.random.default_rng(seed)
    usual = {
        "iterations": ROUNDS,
        "exchange_every": 1,
        "batch_size": 2,
        "overlay": str(rng.choice(["ring", "star", "complete"])),
        "final": str(rng.choice(["none", "average"])),
        "engine": {"threads": 1},
        "train": {"ema": 0.0},
        "codec": {"format": "float32"},
        "score": {"scorer": "random", "samples": 20, "every": 0, "final_samples": 0},
    }
    if clock == "virtual":
        usual["virtual"] = {"speeds": "lognormal:0.3", "latency_s": "uniform:0,0.01", "loss": 0.02}
    return p2pgan.simulate(seed=seed, clock=clock, progress=False, **usual | settings)


class Replay:
    """One network of every node. `merge` gets a node's weights and the vectors of one merge."""

    def __init__(self, net, steps, merge, is_lockstep):
        self.net, self.merge, self.is_lockstep = net, merge, is_lockstep
        self.steps = {node: [step[net] for step in own] for node, own in steps.items()}
        self.held = {node: own[0][0] for node, own in self.steps.items()}
        self.trained = dict.fromkeys(steps, 0)
        self.rounds = {node: [0] for node in steps}
        """The numbers of each node's rounds, of which a paired node may skip some."""
        self.sent, self.waiting, self.round = {}, defaultdict(list), 0

    def play(self, records):
        for record in records:
            if isinstance(record.body, RoundFinished):
                self.rounds[record.node].append(record.body.round)
        for record in records:
            node, body = record.node, record.body
            if isinstance(body, RoundFinished):
                self.settle(node)
                self.train(node, body.round)
            elif isinstance(body, VectorSent) and self.net in body.nets:
                # In lockstep all nodes send before any merges, whatever the order of the records.
                if not self.is_lockstep:
                    self.settle(node)
                elif body.round != self.round:
                    self.settle(*self.held)
                self.round = body.round
                self.train(node, body.round)
                self.sent[body.exchange] = self.held[node]
            elif isinstance(body, VectorMixed | VectorReturned) and self.net in body.nets:
                if self.waiting[node] and round_of(self.waiting[node][0][0]) != round_of(body):
                    self.settle(node)
                self.train(node, round_of(body))
                self.waiting[node].append((body, self.sent[body.exchange]))
        self.settle(*self.held)
        return self.held

    def train(self, node, round_):
        begun = sum(finished < round_ for finished in self.rounds[node])
        for before, after in self.steps[node][self.trained[node] : begun]:
            self.held[node] = self.held[node] + (after - before)
        self.trained[node] = max(begun, self.trained[node])

    def settle(self, *nodes):
        for node in nodes:
            if arrivals := self.waiting.pop(node, None):
                self.held[node] = self.merge(self, self.held[node], arrivals)


def round_of(body):
    return body.round + body.staleness_rounds


def weighted(replay, own, arrivals):
    changes = (
        weight_in(body, replay.net) * (vector - replay.sent.get(getattr(body, "base", None), own))
        for body, vector in arrivals
    )
    return own + sum(changes)


def weight_in(body, net):
    return body.weights[net] if getattr(body, "weights", None) else body.weight


def check(run, clock, steps, merges):
    """Compares the replay of each network in `merges` with the checkpoints; returns the merges."""
    saved, records = Run.open(run.path), list(skimmed(RunDirectory.open(run.path)))
    by_node = dict(zip(saved.overlay.nodes, map(steps.get, range(len(steps))), strict=True))
    for net, merge in merges.items():
        for node, held in Replay(net, by_node, merge, clock == "lockstep").play(records).items():
            real = saved.checkpoint(node).vectors[net].double()
            torch.testing.assert_close(held, real, rtol=0, atol=2e-6)
    mixed = [record.body for record in records if isinstance(record.body, VectorMixed)]
    assert mixed
    return mixed


def lopsided(at, vector, arrivals):
    return vector + sum((0.1 if at.nets == ("G",) else 0.2) * (a.vector - vector) for a in arrivals)


MEANS = {
    "mean": {"algorithm": "gossip"},
    "apart": {"algorithm": "gossip-ind"},
    "sum-weights": {"algorithm": "gosgd"},
    "push-sum": {"algorithm": "push-sum"},
    "pairwise": {"algorithm": "ad-psgd"},
    "clipped": {"algorithm": "gossip", "robust": {"generator": "clipped-gossip:0.5"}},
    "gate": {"algorithm": "gossip", "robust": {"score_gate": 1.0}},
}


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", MEANS)
@pytest.mark.thinned
def test_weighted_means(clock, steps, name, seed):
    run = simulate(seed, clock, nodes=4, **MEANS[name])
    mixed = check(run, clock, steps, dict.fromkeys("GD", weighted))
    assert any(body.weights for body in mixed) == (name in ("clipped", "gate"))


def test_the_mixer_of_a_user(clock, steps):
    run = simulate(0, clock, nodes=4, algorithm=p2pgan.Algorithm(mix=lopsided))
    assert any(body.weights for body in check(run, clock, steps, dict.fromkeys("GD", weighted)))


@pytest.mark.parametrize("rule", ["median", "trimmed-mean:1", "geometric-median"])
@pytest.mark.thinned
def test_robust_rules(clock, steps, rule):
    def by_the_rule(replay, own, arrivals):
        weights = [body.weight for body, _ in arrivals]
        if not any(weights):
            return own
        vectors = torch.stack([own, *(vector for _, vector in arrivals)]).float()
        given = torch.tensor([1 - sum(weights), *weights])
        return aggregate(aggregator(rule, "test"), vectors, given, vectors[0]).double()

    settings = {"overlay": "complete", "exchange": {"draw": "push", "fanout": 3}}
    run = simulate(1, clock, nodes=4, algorithm="gossip", robust={"generator": rule}, **settings)
    assert any(body.weight for body in check(run, clock, steps, dict.fromkeys("GD", by_the_rule)))
