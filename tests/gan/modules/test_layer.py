"""Users' modules in the engine, against the same modules in a plain loop of PyTorch."""

import itertools

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

from p2pgan.config.training import TrainConfig
from p2pgan.gan.cohort import game_of
from p2pgan.gan.latents import Latents
from p2pgan.gan.modules.layer import ModuleLayer
from p2pgan.gan.modules.pair import pair_of
from p2pgan.gan.modules.state import Entry, copied, entries_of, seeded, tensors_of, values_of
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Batch, Block, Feed
from p2pgan.user_code import Brought
from tests.gan.modules.pairs import PAIRS, around, discriminator, generator

BATCH, ITERATIONS = 5, 3
ADAM = Adam(1e-2, 0.0, 0.99, epsilon=1e-3)
"""Its first moment is the last gradient; the epsilon keeps rounding from deciding a step."""


def flat(tensors):
    return torch.cat([torch.zeros(0), *(t.detach().float().flatten() for t in tensors)])


def by_engine(modules, real, z, loss="nonsaturating"):
    """Vectors and last gradients of both networks, a row for each node."""
    pair, nodes = pair_of(Brought(modules, "", "here")), real.shape[1]
    rows, labels = [], torch.zeros(nodes, BATCH, dtype=torch.int64)
    for network in pair.networks.values():
        vector = network.initial_vector(np.random.default_rng(0), "he")
        rows.append(torch.cat([vector, torch.zeros(2 * len(vector))]).repeat(nodes, 1))
    players = [Player(n, row, ADAM) for n, row in zip(pair.networks.values(), rows, strict=True)]
    block = Block(game_of(TrainConfig(loss=loss)), *players)
    feed = Feed(
        (Batch(images.clone(), labels) for images in real),
        (Latents(latents.clone(), labels) for latents in z.flatten(0, 1)),
        itertools.repeat(torch.full((nodes, BATCH), 0.25)),
    )
    with torch.inference_mode(), block.loaded():
        for _ in real:
            block.iterate(feed)
    return [row.chunk(3, 1)[:2] for row in rows]


def bce(module, images, target):
    y = module(images).flatten()
    is_probability = isinstance([*module.modules()][-1], nn.Sigmoid)
    loss = nn.BCELoss() if is_probability else nn.BCEWithLogitsLoss()
    return loss(y, torch.full_like(y, target))


def usual_d(d, real, fake):
    return bce(d, real, 1) + bce(d, fake, 0)


def by_loop(modules, real, z, of_d=usual_d, of_g=lambda d, fake: bce(d, fake, 1)):
    """The modules of one node after the same iterations."""
    g, d = map(copied, modules)
    if isinstance(g[0], nn.ConvTranspose2d):
        z = z[..., None, None]
    trained = {m: [p for p in m.parameters() if p.requires_grad] for m in (g, d)}
    betas = (ADAM.beta1, ADAM.beta2)
    adam = {
        m: torch.optim.Adam(own, ADAM.learning_rate, betas, ADAM.epsilon)
        for m, own in trained.items()
        if own
    }

    def step(module, loss):
        if module in adam:
            adam[module].zero_grad()
            loss.backward(inputs=trained[module])
            adam[module].step()

    for images, (first, second) in zip(real, z, strict=True):
        step(d, of_d(d, images, g(first.clone()).detach()))
        step(g, of_g(d, g(second.clone())))
    return g, d


def drawn(make, nodes, iterations=ITERATIONS):
    with seeded(1):
        real = torch.rand(iterations, nodes, BATCH, 1, 8, 8) * 2 - 1
        return tuple(make()), real, torch.randn(iterations, 2, nodes, BATCH, 6)


def assert_same(found, modules, node):
    for (vectors, gradients), module in zip(found, modules, strict=True):
        entries = entries_of(module)
        tensors = values_of(module, entries)
        own = [
            torch.zeros(t.shape) if t.grad is None else t.grad for t in tensors_of(module, entries)
        ]
        expected = flat(map(Entry.for_vector, entries, own, strict=True))
        size = len(expected)
        torch.testing.assert_close(gradients[node, :size], expected, atol=1e-5, rtol=0)
        torch.testing.assert_close(vectors[node, :size], flat(tensors), atol=1e-5, rtol=0)


@pytest.mark.sampled
@pytest.mark.parametrize(("nodes", "iterations"), [(1, 3), (3, 1), (3, 3)])
@pytest.mark.parametrize("kind", PAIRS)
def test_gradients_weights_and_buffers_are_those_of_a_plain_loop(kind, nodes, iterations):
    modules, real, z = drawn(PAIRS[kind], nodes, iterations)
    found = by_engine(modules, real, z)
    assert found[0][1].abs().max() > 1e-4
    for node in range(nodes):
        assert_same(found, by_loop(modules, real[:, node], z[:, :, node]), node)


def test_a_gradient_penalty_is_that_of_a_plain_loop():
    def of_d(d, real, fake):
        between = (0.25 * real + 0.75 * fake).requires_grad_()
        (slope,) = torch.autograd.grad(d(between).sum(), between, create_graph=True)
        penalty = (slope.flatten(1).norm(dim=1) - 1).square().mean()
        return d(fake).mean() - d(real).mean() + 10 * penalty

    modules, real, z = drawn(PAIRS["tied"], 2)
    found = by_engine(modules, real, z, "wgan-gp")
    assert_same(found, by_loop(modules, real[:, 1], z[:, :, 1], of_d, lambda d, x: -d(x).mean()), 1)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 3])
def test_dropout_is_that_of_a_plain_loop_with_the_same_masks(nodes, monkeypatch):
    modules, real, z = drawn(around(nn.Dropout), nodes)
    seeds, seed = [], ModuleLayer.seed
    monkeypatch.setattr(ModuleLayer, "seed", lambda *a: seeds.append(seed(*a)) or seeds[-1])
    found = by_engine(modules, real, z)
    passes = seeds[-4 * ITERATIONS :]
    assert len({*passes}) == len(passes)

    def of_d(d, real, fake):
        of_real, of_fake = d(torch.cat([real, fake])).chunk(2)
        return functional.softplus(-of_real).mean() + functional.softplus(of_fake).mean()

    for node in range(nodes):
        left = iter(passes)

        def dropped(self, x, node=node, left=left):
            with seeded(next(left)):
                return x * functional.dropout(torch.ones(nodes, *x.shape))[node]

        monkeypatch.setattr(nn.Dropout, "forward", dropped)
        assert_same(found, by_loop(modules, real[:, node], z[:, :, node], of_d), node)


def test_dropout_repeats_and_leaves_the_global_generator_alone():
    modules, real, z = drawn(around(nn.Dropout), 2)
    before = torch.get_rng_state()
    first = by_engine(modules, real, z)
    assert torch.equal(torch.get_rng_state(), before)
    with seeded(99):
        torch.testing.assert_close(by_engine(modules, real, z), first, atol=0, rtol=0)


def test_the_users_modules_stay_as_they_are():
    modules, real, z = drawn(PAIRS["batch norm"], 2)
    before = [copied(module).state_dict() for module in modules]
    by_engine(modules, real, z)
    torch.testing.assert_close([m.state_dict() for m in modules], before, atol=0, rtol=0)


def test_each_images_gradient_has_the_length_that_autograd_finds():
    (g, d), real, _ = drawn(lambda: (generator(), discriminator(nn.LayerNorm(12))), 1)
    network = pair_of(Brought((g, d), "", "here")).discriminator
    tensors = network.views(flat(values_of(d, entries_of(d)))[None])
    with torch.inference_mode():
        found = network.layers[0].squared_lengths(tensors, real[0], torch.ones(1, BATCH, 1))
    own = [flat(torch.autograd.grad(d(x[None]), [*d.parameters()])) for x in real[0, 0]]
    torch.testing.assert_close(found[0], torch.stack(own).square().sum(1))
