"""Sites that replay each other's flows end with a sound prior, however their rounds fall."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.images.joint import replay
from p2pgan.images.joint.descent import Descent
from p2pgan.images.joint.lanes import Lanes
from p2pgan.images.joint.networks import new_joint
from p2pgan.images.joint.prior.clusters import Clusters
from p2pgan.images.joint.prior.flow import Flow, prior_loss
from p2pgan.images.joint.tuned import TunedGenerator
from tests.images.joint.prior.populations import frames, one_cluster

IMAGES, RATE, ITERATIONS = 200, 0.002, 400
NO_IMAGES = SimpleNamespace(are_foreign=lambda _, labels: labels < 0)


def descriptions_of_one_kind(size):
    """They lie far from other kinds, in six groups, and vary along a few axes."""
    groups = (torch.randn(6, 4) @ torch.randn(4, size) / 5)[torch.arange(IMAGES) % 6]
    spread = torch.randn(IMAGES, 8) @ torch.randn(8, size) / 8 + torch.randn(IMAGES, size) / 6
    return torch.randn(size) + groups + spread


class Site:
    """Trains only the prior, since no other loss reaches it."""

    def __init__(self, generator, slot, rng):
        self.generator, self.slot, self.rng = generator, slot, rng
        self.real = descriptions_of_one_kind(generator.described)
        profile = one_cluster(self.real, name=f"{slot}")
        self.clusters = Clusters.of(profile, frames(), np.ones(1), self.real)
        self.weights = {
            name: one.detach().clone().requires_grad_()
            for name, one in generator.weights.items()
            if name.startswith("prior")
        }
        entries = [
            SimpleNamespace(names=[name], slot=SimpleNamespace(size=one.numel(), shape=one.shape))
            for name, one in self.weights.items()
        ]
        self.descent = Descent(entries, torch.device("cpu"))

    def train(self, others, length, lanes):
        teacher = replay.Teacher({**self.generator.weights, **self.weights}, others, NO_IMAGES)
        sizes = torch.ones(1, self.generator.SLOTS)
        planned = replay.batches(self.generator, teacher, sizes, length, self.rng)
        for first in range(0, length, lanes):
            for gradients in [self.gradients(one.flow) for one in planned[first : first + lanes]]:
                self.descent.step([*self.weights.values()], gradients, RATE, Lanes(1, None))

    def gradients(self, replayed):
        labels, points, times, velocities = self.clusters.flow(self.rng, 64)
        own = points, times, self.generator.codes(labels, labels + self.slot), velocities
        flow = Flow._make(map(torch.cat, zip(own, replayed, strict=True)))
        loss = prior_loss(self.generator, self.weights, flow)
        return torch.autograd.grad(loss, [*self.weights.values()])

    @torch.no_grad()
    def error(self):
        """Returns the Fréchet distance of the draws, as a share of the descriptions' variance."""
        labels = torch.zeros(2000, dtype=torch.long)
        noise = torch.randn(len(labels), self.generator.described) / self.generator.TEMPERATURE
        drawn = self.generator.draw(self.weights, noise, labels, labels + self.slot)
        of_drawn, of_real = drawn.T.cov().double(), self.real.T.cov().double()
        shared = torch.linalg.eigvals(of_drawn @ of_real).abs().sqrt().sum()
        offset = (drawn.mean(0) - self.real.mean(0)).square().sum()
        return float((offset + of_drawn.trace() + of_real.trace() - 2 * shared) / of_real.trace())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "first", "length", "lanes"), [(0, 3, 4, 1), (1, 4, 4, 2), (2, 2, 2, 1)]
)
def test_the_prior_keeps_each_sites_descriptions(seed, first, length, lanes):
    """The `first` round shifts all later ones, and `lanes` take several steps from one place."""
    torch.manual_seed(seed)
    generator, rng = TunedGenerator(new_joint(1, 8, 0)), np.random.default_rng(seed)
    sites = [Site(generator, int(slot), rng) for slot in rng.choice(256, 4, replace=False)]
    for number in range(ITERATIONS // length):
        for site in sites:
            others = [one.slot for one in sites if one is not site]
            site.train(others, length if number else first, lanes)
        for one, other in rng.permutation(sites).reshape(2, 2):
            for name, weight in one.weights.items():
                other.weights[name].data.copy_(weight.data.lerp_(other.weights[name].data, 0.5))
    assert max(site.error() for site in sites) < 0.7  # about 0.3; draws that run away give over 3
