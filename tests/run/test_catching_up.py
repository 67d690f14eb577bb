"""Averaging with late networks keeps the pace of learning."""

import numpy as np
import pytest
import torch

from p2pgan.gan.models import model
from p2pgan.gan.sites._parts import AGE_UNIT
from p2pgan.gan.sites._roll import Roll
from p2pgan.run._catching_up import LAG_MAX, CatchUp

MODEL = model("joint-8-gray")


class Node:
    """Its training adds 1 to the first weight of each network in every iteration."""

    def __init__(self):
        self.networks = {net: torch.zeros(one.size) for net, one in MODEL.networks.items()}
        self.catch_up = CatchUp(MODEL, self.networks)
        self.age = Roll.of(self.networks["G"], MODEL.sites).age

    def train(self, iterations):
        self.catch_up.begin()
        for vector in self.networks.values():
            vector[0] += iterations
        self.age += iterations / AGE_UNIT
        self.catch_up.end(iterations)

    def sent(self):
        return {net: vector.clone() for net, vector in self.networks.items()}

    def merge(self, arrival):
        lags = [self.catch_up.apply("peer", net, vector) for net, vector in arrival.items()]
        for net, vector in arrival.items():
            self.networks[net].lerp_(vector, 0.5)
        return lags


@pytest.mark.parametrize("seed", range(3))
def test_a_late_arrival_undoes_no_training_of_the_discriminator_or_the_age(seed):
    rng, node, sent, done = np.random.default_rng(seed), Node(), [], 0
    for _ in range(12):
        node.train(iterations := int(rng.integers(1, 9)))
        done += iterations
        sent = [*sent[-5:], node.sent()]
        node.merge({net: one.clone() for net, one in sent[rng.integers(len(sent))].items()})
        assert (float(node.networks["D"][0]), float(node.age) * AGE_UNIT) == (done, done)


@pytest.mark.parametrize(("age", "lag"), [(-1e30, LAG_MAX), (0, LAG_MAX), (95, 5), (1e30, 0)])
def test_any_age_that_a_peer_claims_adds_only_recent_changes(age, lag):
    node = Node()
    for _ in range(10):
        node.train(10)
    arrival = {net: torch.zeros_like(vector) for net, vector in node.networks.items()}
    Roll.of(arrival["G"], MODEL.sites).age.fill_(age / AGE_UNIT)
    assert node.merge(arrival) == [lag, lag]
    assert [float(vector[0]) for vector in arrival.values()] == [lag / 2, lag]
