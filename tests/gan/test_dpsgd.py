"""DP-SGD's gradient, against a loop over single images that autograd records."""

from functools import cached_property

import numpy as np
import pytest
import torch

from p2pgan.gan.layers import Layer
from p2pgan.gan.losses import loss
from p2pgan.gan.models import MODELS, model
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.players import Player
from p2pgan.gan.privacy import PrivacyTerms
from p2pgan.gan.training_step import Batch, Critics, Game
from tests.gan.pairs import narrowed

NODES, DRAWN, BATCH = 2, 3, 4
"""A batch of four on average, in which three images were drawn at most."""

UNCOUPLED = [
    name
    for name in MODELS
    if not model(name).discriminator.couples_samples and model(name).image_shape[1] <= 32
]


class Step:
    """A discriminator step of two nodes; Adam without a first moment keeps the gradient."""

    def __init__(self, pair, name="nonsaturating", *, conditional=False):
        rng = np.random.default_rng(0)
        self.pair, self.game = pair, Game(loss(name), 10.0, 1, conditional)
        network = pair.discriminator
        vectors = [network.initial_vector(rng, "he").double() for _ in range(NODES)]
        self.theta_NP = torch.stack(vectors)
        self.rows = torch.cat([self.theta_NP, torch.zeros(NODES, 2 * network.size).double()], 1)
        self.player = Player(network, self.rows.clone(), Adam(1e-3, 0.0, 0.999))
        shape = pair.image_shape
        self.real, self.fake = (
            torch.from_numpy(rng.uniform(-1, 1, (NODES, count, *shape))) for count in (DRAWN, BATCH)
        )
        classes = max(1, pair.classes)
        self.real_labels, self.fake_labels = (
            torch.from_numpy(rng.integers(classes, size=(NODES, count))) for count in (DRAWN, BATCH)
        )
        self.present_NB = torch.tensor([[1.0, 1, 1], [1, 0, 0]]).double()

    def terms(self, clip, noise=0.0):
        streams = [np.random.default_rng(seed) for seed in range(NODES)]
        return PrivacyTerms(self.present_NB, streams, clip, noise, BATCH)

    @torch.inference_mode()
    def gradient(self, terms):
        """What Adam was given, `(N, P)`."""
        self.player.load()
        batch = Batch(self.real, self.real_labels, terms)
        Critics(self.game, self.player).learn(batch, self.fake, self.fake_labels, iter(()))
        self.player.store()
        return torch.stack([self.player.remembered(node)[0][0] for node in range(NODES)])

    def by_autograd(self, clip):
        """The same, image by image."""
        rows = []
        for alone_BP in self.alone:
            lengths_B = alone_BP.norm(dim=1)
            shares_B = (clip / lengths_B).clamp(max=1)
            rows.append(shares_B @ alone_BP / BATCH)
        return torch.stack(rows)

    @cached_property
    def alone(self):
        """Gradients of single images, `(B, P)` of each node."""
        found = []
        for node in range(NODES):
            there = [i for i in range(self.real.shape[1]) if self.present_NB[node, i]]
            real = [self._of(node, self.real[node, i], self.real_labels[node, i]) for i in there]
            found.append(
                torch.stack(
                    real
                    + [
                        self._of(node, image, label, real=False)
                        for image, label in zip(
                            self.fake[node], self.fake_labels[node], strict=True
                        )
                    ]
                )
            )
        return found

    def _of(self, node, image, label, *, real=True):
        theta_1P = self.theta_NP[node : node + 1].clone().requires_grad_()
        network = self.pair.discriminator
        logits_O = network.apply(network.views(theta_1P), image[None, None], training=True)[0, 0]
        if self.game.projection:
            logits_O = logits_O[:1] + logits_O[1 + label]
        value = (self.game.loss.real if real else self.game.loss.fake).value(logits_O[0])
        if self.game.conditional:
            value = value - logits_O[1:].log_softmax(0)[label]
        (gradient_1P,) = torch.autograd.grad(value, theta_1P)
        return gradient_1P[0]


@pytest.mark.parametrize("name", UNCOUPLED)
def test_each_image_is_clipped_by_itself(name):
    """Lengths of two norms or of patches are those of gradients that somebody writes down."""
    step = Step(narrowed(model(name)))
    free = step.by_autograd(1e9)
    clip = 0.5 * float(free.norm(dim=1).mean())  # so that it matters to some
    wanted = step.by_autograd(clip)
    assert not torch.allclose(wanted, free, rtol=0.01)
    torch.testing.assert_close(step.gradient(step.terms(clip)), wanted, rtol=1e-6, atol=1e-9)


@pytest.mark.parametrize("name", ["hinge", "lsgan", "minimax"])
def test_every_loss_has_it(name):
    step = Step(model("mlp-digits"), name)
    torch.testing.assert_close(step.gradient(step.terms(0.7)), step.by_autograd(0.7))


def test_labels_are_clipped_with_their_images():
    """ACGAN's class term tells of an image as well."""
    step = Step(model("mlp-mnist-small"), conditional=True)
    torch.testing.assert_close(step.gradient(step.terms(1.5)), step.by_autograd(1.5))


def test_projected_labels_are_clipped_with_their_images():
    step = Step(model("mlp-mnist-small"))
    step.game = Game(loss("hinge"), 0.0, 1, conditional=False, projection=True)
    torch.testing.assert_close(step.gradient(step.terms(1.5)), step.by_autograd(1.5))


def test_without_noise_and_clipping_it_is_the_plain_step():
    step, plain = (Step(model("mlp-digits")) for _ in range(2))
    step.present_NB = torch.ones(NODES, DRAWN).double()
    for one in (step, plain):  # as many real images as generated ones
        one.fake, one.fake_labels = one.fake[:, :DRAWN], one.fake_labels[:, :DRAWN]
    terms = PrivacyTerms(step.present_NB, step.terms(1.0).streams, 1e12, 0.0, DRAWN)
    torch.testing.assert_close(step.gradient(terms), plain.gradient(None))


def test_who_has_drawn_no_image_still_learns_from_generated_ones():
    step = Step(model("cnn-mnist-small"))
    step.real, step.real_labels = step.real[:, :0], step.real_labels[:, :0]
    step.present_NB = torch.zeros(NODES, 0).double()
    terms = step.terms(1.0)
    step.present_NB = torch.zeros(NODES, DRAWN).double()
    torch.testing.assert_close(step.gradient(terms), step.by_autograd(1.0), rtol=1e-6, atol=1e-9)


def test_the_noise_has_the_stated_variance():
    """σ C over B in every value of the gradient, other values at every node and in every step."""
    step, quiet = (Step(model("mlp-digits")) for _ in range(2))
    clip, noise = 0.5, 3.0
    terms = step.terms(clip, noise)
    first_NP = step.gradient(terms) - quiet.gradient(quiet.terms(clip))
    wanted = noise * clip / BATCH
    values = first_NP.shape[1]
    assert values > 20_000
    for row_P in first_NP:
        assert abs(float(row_P.mean())) < 5 * wanted / values**0.5
        assert abs(float(row_P.std()) / wanted - 1) < 5 / (2 * values) ** 0.5
    assert abs(float(torch.corrcoef(first_NP)[0, 1])) < 5 / values**0.5
    again = torch.cat([part.flatten(1) for part in terms.noise_of(step.pair.discriminator)], 1)
    assert abs(float(torch.corrcoef(torch.stack([again[0], first_NP[0]]))[0, 1])) < 0.05


def test_any_layer_can_be_measured():
    """The way for layers that do not write it out: a sample in the place of a node."""
    rng = np.random.default_rng(1)
    checked = 0
    for network in (
        model("cnn-mnist-small").discriminator,
        narrowed(model("cnn-mnist-ch4")).generator,
    ):
        for layer in network.layers:
            if layer.couples_samples or not layer.slots():
                continue
            x, tensors = _inputs(layer, rng)
            gradient = torch.from_numpy(
                rng.normal(size=layer.apply(tensors, x, training=True).shape)
            )
            got = layer.squared_lengths(tensors, x, gradient)
            torch.testing.assert_close(got, Layer.squared_lengths(layer, tensors, x, gradient))
            checked += 1
    assert checked >= 6


def _inputs(layer, rng):
    shapes = [(NODES, *slot.shape) for slot in layer.slots()]
    tensors = [torch.from_numpy(rng.normal(size=shape)) for shape in shapes]
    inputs = layer.inputs  # type: ignore[attr-defined]
    image = () if len(layer.slots()[0].shape) == 2 else (7, 7)
    return torch.from_numpy(rng.normal(size=(NODES, DRAWN, inputs, *image))), tensors
