"""Implements the GAN training step for a block of nodes, as one batched computation.

This is the training step of all GANs but the site models. Gradients are taken layer by layer with
pullbacks instead of being recorded by autograd, which for small networks takes longer than the
networks' own products. The discriminators' side is a class of its own, since MD-GAN trains it
without a generator beside it.

Shape letters: N nodes (of the block), B batch, O outputs of the discriminator, K steps.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.devices import to_device
from p2pgan.gan.convolutions import Conv
from p2pgan.gan.latents import Latents
from p2pgan.gan.layers import (
    Activation,
    Layer,
    Linear,
    Pullback,
    Reshape,
    Residual,
    around,
    dealt,
    widened,
)
from p2pgan.gan.losses import Curve, Loss, Objective, zero_centred_penalty
from p2pgan.gan.players import Player, Tape
from p2pgan.gan.privacy import PrivacyTerms
from p2pgan.types import NETS, Net

# Applies adaptive augmentation (ADA) to the real and generated images that a discriminator sees.
#
# Each transformation is applied with a probability below 1. The augmented distribution then
# determines the original one, so the generator does not learn to make flipped or shifted images. A
# node raises its probability while its discriminator is overconfident on its training images, and
# lowers it otherwise. Source: Karras et al. 2020, *Training GANs with limited data*, sections 2 and
# 3.
#
# Shape letters: N nodes, B batch, C H W image, X pixels.

TARGET: Final = 0.6
"""The target for the mean sign of real images' logits. Higher values indicate overfitting."""

PROBABILITY_MAX: Final = 0.8
"""The highest probability. Above it, Karras et al. saw transformations leak into the generator."""

RAMP_IMAGES: Final = 50_000
"""The number of real images over which the probability can rise from 0 to 1. It is a tenth of the
paper's, whose runs are far longer."""

TRANSLATION: Final = 1 / 8
"""Largest shift, as a fraction of an image's side."""

BRIGHTNESS: Final = 0.3
"""The largest brightness shift, for pixel values in [-1, 1]."""


@dataclass(frozen=True)
class Distortion:
    """A random transformation for each image of a batch."""

    source_NBX: Tensor
    """For each output pixel, the index of the input pixel that it is copied from."""
    shift_NB: Tensor

    def __call__(self, images: Tensor) -> Tensor:
        moved = images.flatten(3).gather(3, self._index(images))
        return moved.add_(self.shift_NB[..., None, None]).view(images.shape)

    def pull(self, gradient: Tensor) -> Tensor:
        """Backpropagates a gradient from the augmented images to the original ones."""
        flat = gradient.flatten(3)
        plain = flat.new_zeros(flat.shape).scatter_add_(3, self._index(gradient), flat)
        return plain.view(gradient.shape)

    def _index(self, images: Tensor) -> Tensor:
        return self.source_NBX.unsqueeze(2).expand(-1, -1, images.shape[2], -1)


class Augmenter:
    """Draws random image augmentations for several nodes that train together (ADA).

    Each node has its own augmentation probability, which starts at 0 and rises when its
    discriminator overfits.
    """

    def __init__(self, nodes: int, device: torch.device) -> None:
        self.probability_N = torch.zeros(nodes, device=device)
        self.places: Sequence[int] = range(nodes)
        """Rows of the nodes that are being trained."""

    @property
    def _rows(self) -> Tensor:
        return to_device(np.array(self.places), self.probability_N.device)

    def draw(self, images: Tensor, uniforms: Iterator[Tensor]) -> Distortion:
        """Draws a random flip, translation (with mirrored edges) and brightness shift per image.

        Args:
            images: `(N, B, C, H, W)`, for their shape.
            uniforms: the nodes' own random numbers in [0, 1), `(N, B)`.
        """
        chance_N1 = self.probability_N[self._rows, None]
        flips, moves, shifts = (next(uniforms) < chance_N1 * share for share in (0.5, 1, 1))
        height, width = images.shape[-2:]
        rows, columns = (_moved(side, next(uniforms), moves) for side in (height, width))
        columns = torch.where(flips.unsqueeze(-1), width - 1 - columns, columns)
        source = (rows.unsqueeze(-1) * width + columns.unsqueeze(-2)).flatten(2)
        return Distortion(source, BRIGHTNESS * (2 * next(uniforms) - 1) * shifts)

    def adapt(self, logits_NB: Tensor) -> None:
        """Raises a node's augmentation probability if its discriminator overfits, else lowers it.

        It overfits if the mean sign of `logits_NB`, its logits for real images, exceeds `TARGET`.
        """
        excess_N = logits_NB.nan_to_num().sign().mean(1) - TARGET
        step_N = excess_N.sign() * (logits_NB.shape[1] / RAMP_IMAGES)
        self.probability_N[self._rows] += step_N.to(self.probability_N)
        self.probability_N.clamp_(0, PROBABILITY_MAX)


def _moved(side: int, uniform_NB: Tensor, moves_NB: Tensor) -> Tensor:
    """Returns the source index of each pixel along one image axis after a random shift.

    `uniform_NB` picks each image's shift, and `moves_NB` says whether the image is shifted at all.
    Edges are mirrored. The result has the shape `(nodes, batch, side)`.
    """
    most = round(side * TRANSLATION)
    offset_NB = ((uniform_NB * (2 * most + 1)).long() - most) * moves_NB
    places = torch.arange(side, device=offset_NB.device) + offset_NB.unsqueeze(-1)
    return side - 1 - (side - 1 - places.abs()).abs()


# Computes the gradients of the R1 and R2 penalties explicitly, for piecewise linear networks.
#
# The penalty of an image is `‖g‖² / 2`, where `g` is the gradient of its logit with respect to the
# image. The network is locally linear, so the penalty's gradient for a layer's weights is the usual
# product of a backward and a forward signal: the logit's gradient, and `g` pushed forward through
# the layers without biases. Both reuse the forward pass of the loss.
#
# Shape letters: N nodes, B batch, O outputs.


def is_piecewise_linear(layers: Sequence[Layer]) -> bool:
    """Returns whether all layers are piecewise linear ones that `Trace` supports."""
    return all(
        isinstance(layer, Linear | Conv | Reshape)
        or (isinstance(layer, Activation) and "relu" in layer.name)
        or (isinstance(layer, Residual) and is_piecewise_linear(layer.branch))
        for layer in layers
    )


class Trace:
    """Runs a discriminator forward, and records what its R1/R2 gradient penalty needs.

    `y` is the output, and `tape` holds each layer's backward function.
    """

    def __init__(self, layers: Sequence[Layer], tensors: Sequence[Tensor], x: Tensor) -> None:
        self._layers = list(dealt(layers, tensors))
        self._branches: dict[int, Trace] = {}
        self._from_above: dict[int, Tensor] = {}
        self.tape: list[Pullback] = []
        for number, (layer, own) in enumerate(self._layers):
            if isinstance(layer, Residual):
                branch = self._branches[number] = Trace(layer.branch, own, x)
                x, pullback = branch.y.add_(x), around(branch.tape)
            else:
                x, pullback = layer.vjp(own, x)
            self.tape.append(pullback)
        self.y: Tensor = x

    def penalty(self, weight: float) -> tuple[list[Tensor], Tensor]:
        """Returns the R1/R2 penalty's gradient for each parameter, and its value for each node.

        The penalty is `weight / 2 * Σ ‖g‖²` over the batch, where `g` is the gradient of an image's
        logit with respect to the image.
        """
        first_NBO = torch.zeros_like(self.y)
        first_NBO[..., 0] = 1
        slope, gradients = self._down(first_NBO), list[Tensor]()
        self._up(weight * slope, gradients)
        return gradients, weight / 2 * slope.square().flatten(1).sum(1)

    def _down(self, gradient: Tensor) -> Tensor:
        for number in reversed(range(len(self.tape))):
            if number in self._branches:
                gradient = self._branches[number]._down(gradient).add_(gradient)
            else:
                self._from_above[number] = gradient
                gradient = self._pull(number, gradient)
        return gradient

    def _up(self, tangent: Tensor, gradients: list[Tensor]) -> Tensor:
        for number, (layer, own) in enumerate(self._layers):
            if number in self._branches:
                tangent = self._branches[number]._up(tangent, gradients).add_(tangent)
            elif own:
                no_bias = torch.zeros_like(own[1])
                tangent, pullback = layer.vjp([own[0], no_bias], tangent)
                _, own_gradients = pullback(
                    self._from_above.pop(number), inputs=False, parameters=True
                )
                gradients += [own_gradients[0], no_bias]
            elif isinstance(layer, Activation):  # its Jacobian is its own transpose
                tangent = self._pull(number, tangent)
            else:
                tangent = layer.apply(own, tangent, training=True)
        return tangent

    def _pull(self, number: int, gradient: Tensor) -> Tensor:
        pulled, _ = self.tape[number](gradient, inputs=True, parameters=False)
        assert pulled is not None
        return pulled


@dataclass(frozen=True)
class Batch:
    """Real images `(N, B, C, H, W)` in [-1, 1] with their labels `(N, B)`."""

    images: Tensor
    labels_NB: Tensor
    terms: PrivacyTerms | None = None
    """The DP-SGD terms, for private images."""

    def part(self, rows: slice) -> Batch:
        """Returns the batch for a slice of the nodes."""
        terms = self.terms and self.terms.part(rows)
        return Batch(self.images[rows], self.labels_NB[rows], terms)


@dataclass(frozen=True)
class Feed:
    """Iterators over the real batches, latents and uniform random numbers that nodes train with."""

    real: Iterator[Batch]
    latents: Iterator[Latents]
    proportions: Iterator[Tensor]
    host_proportions: Iterator[Tensor] | None = None
    """The same stream as `proportions`, kept on the CPU for code that branches on the values."""


@dataclass(frozen=True)
class Logits:
    """The discriminator's outputs `(N, B, O)`, with the images' class labels.

    Several steps can be stacked, because all methods accept extra leading dimensions.
    """

    logits: Tensor
    labels_NB: Tensor

    def value(self, curve: Curve, *, conditional: bool) -> Tensor:
        """Returns each node's batch mean of the loss `curve`, plus a class loss if `conditional`.

        The class loss is ACGAN's cross-entropy (Odena et al. 2017, eq. 3).
        """
        value_N = curve.value(self.logits[..., 0]).mean(-1)
        if conditional:
            log_p = functional.log_softmax(self.logits[..., 1:], dim=-1)
            value_N = value_N - log_p.gather(-1, self.labels_NB.unsqueeze(-1)).squeeze(-1).mean(-1)
        return value_N

    def gradient(self, curve: Curve, *, conditional: bool) -> Tensor:
        """Returns the gradient of the batch's mean loss with respect to the logits."""
        return self.slopes(curve, conditional=conditional).div_(self.logits.shape[-2])

    def slopes(self, curve: Curve, *, conditional: bool) -> Tensor:
        """Returns the gradient of each sample's loss with respect to its logits, `(N, B, O)`."""
        if self.logits.shape[-1] == 1:
            return curve.slope(self.logits)
        classes = self.logits[..., 1:]
        others = (
            classes.softmax(-1) - functional.one_hot(self.labels_NB, classes.shape[-1])
            if conditional
            else torch.zeros_like(classes)
        )
        return torch.cat([curve.slope(self.logits[..., :1]), others], -1)


@dataclass(frozen=True)
class DiscriminatorStep:
    """The logits and the penalty of one discriminator step, from which its loss is computed."""

    real: Logits | None
    """The logits of real images; `None` for private images, which an exact loss would leak."""
    fake: Logits
    penalty_N: Tensor | None = None


@dataclass(frozen=True)
class Game:
    """The GAN's objective and its number of discriminator steps per iteration."""

    loss: Loss
    penalty_weight: float
    discriminator_steps: int
    conditional: bool
    """Whether the losses have ACGAN's class term."""
    projection: bool = False
    """Whether an image's logit is the first output plus that of its class.

    Source: Miyato and Koyama 2018, eq. 3; the last layer's rows are the embeddings of classes."""


class Critics:
    """Trains several nodes' discriminators at once, and computes image gradients for generators."""

    def __init__(self, game: Game, player: Player) -> None:
        self.game, self.player = game, player
        is_centred = game.loss.penalty is zero_centred_penalty
        self._is_traced = is_centred and is_piecewise_linear(player.network.layers)

    def learn(
        self, real: Batch, fake: Tensor, labels_NB: Tensor, proportions: Iterator[Tensor]
    ) -> DiscriminatorStep:
        """Takes one discriminator step at every node.

        Args:
            real: a batch of each node's own images.
            fake: generated images `(N, B, C, H, W)`.
            labels_NB: the requested classes of the generated images.
            proportions: the interpolation points of a gradient penalty, `(N, B)`.
        """
        if real.terms is not None:
            return self._learn_privately(real, real.terms, fake, labels_NB)
        player = self.player
        extra: Sequence[Tensor] | None
        penalty_N: Tensor | None
        passes: list[tuple[Tensor, Tape]]
        if self._is_traced:
            trace = Trace(player.network.layers, player.tensors, torch.cat([real.images, fake], 1))
            extra, penalty_N = trace.penalty(self.game.penalty_weight / fake.shape[1])
            passes = [(widened(trace.y), trace.tape)]
        else:
            extra, penalty_N = self._penalty(real.images, fake, proportions)
            both = [real.images, fake]
            batches = both if player.network.couples_samples else [torch.cat(both, 1)]
            passes = [player(images) for images in batches]
        is_joint = len(passes) == 1
        of_real, of_fake = passes[0][0].tensor_split(2, 1) if is_joint else (y for y, _ in passes)
        of_real, of_fake = self._project(of_real, real.labels_NB), self._project(of_fake, labels_NB)
        if self.game.loss.is_paired:
            of_real, of_fake = _less(of_real, of_fake), _less(of_fake, of_real)
        judged = Logits(of_real, real.labels_NB), Logits(of_fake, labels_NB)
        gradients = self._gradients(*judged)
        gradients = [torch.cat(gradients, 1)] if is_joint else gradients
        tapes = [tape for _, tape in passes]
        player.descend(list(zip(tapes, gradients, strict=True)), extra)
        return DiscriminatorStep(*judged, penalty_N)

    def _learn_privately(
        self, real: Batch, terms: PrivacyTerms, fake: Tensor, labels_NB: Tensor
    ) -> DiscriminatorStep:
        """Takes the step of `learn` with DP-SGD: per-image gradients are clipped and noised."""
        loss, conditional = self.game.loss, self.game.conditional
        inputs: list[Tensor] = []
        y, tape = self.player(torch.cat([real.images, fake], 1), inputs)
        all_NB = torch.cat([real.labels_NB, labels_NB], 1)
        own, others = torch.split(
            self._project(y, all_NB), [real.images.shape[1], fake.shape[1]], 1
        )
        judged = Logits(others, labels_NB)
        slopes = torch.cat(
            [
                Logits(own, real.labels_NB).slopes(loss.real, conditional=conditional),
                judged.slopes(loss.fake, conditional=conditional),
            ],
            1,
        )
        slopes = self._spread(slopes, all_NB)
        shares_NB = terms.shares(self.player.lengths(tape, inputs, slopes))
        noise = terms.noise_of(self.player.network)
        self.player.descend([(tape, slopes * shares_NB.unsqueeze(-1))], noise)
        return DiscriminatorStep(real=None, fake=judged)

    def feedback(
        self,
        fake: Tensor,
        labels_NB: Tensor,
        asked: Curve | None = None,
        real: Tensor | None = None,
    ) -> tuple[Logits, Tensor]:
        """Returns the logits of `fake`, and the generator loss's gradient with respect to `fake`.

        The gradient is that of the batch's mean loss, so it is already divided by the batch size.
        It is what an MD-GAN worker sends back (thesis, section 5.2.2).

        Args:
            fake: generated images `(N, B, C, H, W)`.
            labels_NB: their requested classes.
            asked: a loss to use instead of the generator's.
            real: the real images that a relativistic loss compares `fake` with.
        """
        y, tape = self.player(fake)
        y = self._project(y, labels_NB)
        if self.game.loss.is_paired:
            assert real is not None, "a paired loss without partners"
            y = _less(y, self.player(real)[0])
        judged = Logits(y, labels_NB)
        curve = asked or self.game.loss.fooling
        gradient = judged.gradient(curve, conditional=self.game.conditional)
        return judged, self.player.pull(tape, self._spread(gradient, labels_NB))

    def _project(self, y_NBO: Tensor, labels_NB: Tensor) -> Tensor:
        """For a projection discriminator, adds each image's class output to its first output.

        The result is then one logit per image. Other discriminators' outputs are returned
        unchanged.
        """
        if not self.game.projection:
            return y_NBO
        return y_NBO[..., :1] + y_NBO[..., 1:].gather(-1, labels_NB.unsqueeze(-1))

    def _spread(self, gradient: Tensor, labels_NB: Tensor) -> Tensor:
        """Backpropagates a gradient through `_project`, to the discriminator's raw outputs."""
        if not self.game.projection:
            return gradient
        outputs = self.player.network.layers[-1].slots()[-1].size  # the size of the last bias
        classes = gradient.new_zeros(*labels_NB.shape, outputs - 1)
        return torch.cat([gradient, classes.scatter_(-1, labels_NB.unsqueeze(-1), gradient)], -1)

    def _gradients(self, real: Logits, fake: Logits) -> list[Tensor]:
        loss, conditional = self.game.loss, self.game.conditional
        return [
            self._spread(real.gradient(loss.real, conditional=conditional), real.labels_NB),
            self._spread(fake.gradient(loss.fake, conditional=conditional), fake.labels_NB),
        ]

    def _penalty(
        self, real: Tensor, fake: Tensor, proportions: Iterator[Tensor]
    ) -> tuple[Sequence[Tensor] | None, Tensor | None]:
        """Returns the gradient penalty's gradient for each parameter, and its value for each node.

        Both are `None` if the loss has no penalty. It uses autograd, because the penalty itself
        contains a gradient.
        """
        penalty, network = self.game.loss.penalty, self.player.network
        if penalty is None:
            return None, None
        # Clone, because autograd rejects the inference-mode tensors that training uses.
        with torch.inference_mode(False), torch.enable_grad():
            tensors = [tensor.clone() for tensor in self.player.tensors]
            trained = [tensor.requires_grad_() for tensor in tensors[: network.trained]]
            penalty_N = self.game.penalty_weight * penalty(
                lambda x: network.apply(tensors, x, training=True)[..., 0],
                real.clone(),
                fake.clone(),
                next(proportions).clone(),
            )
            gradients = torch.autograd.grad(
                penalty_N.sum(), trained, allow_unused=True, materialize_grads=True
            )
        return [gradient.contiguous() for gradient in gradients], penalty_N.detach()


def _less(logits: Tensor, partners: Tensor) -> Tensor:
    """Subtracts the real/fake logit of each paired image in `partners`, for a relativistic loss.

    The real/fake logit is the first output. Class logits are left unchanged.
    """
    return torch.cat([logits[..., :1] - partners[..., :1], logits[..., 1:]], -1)


class Block:
    """A group of nodes whose networks are trained together in one batched computation."""

    def __init__(self, game: Game, generator: Player, discriminator: Player) -> None:
        self._game = game
        self.generator, self.critics = generator, Critics(game, discriminator)
        self.augmenter: Augmenter | None = None

    @contextmanager
    def loaded(self, places: Sequence[int] | None = None) -> Iterator[None]:
        """Prepares both networks for training, and writes the trained weights back on exit.

        `places` holds the indices, within this group, of the nodes to train; the default is all.
        """
        players = (self.generator, self.critics.player)
        for player in players:
            player.load(places)
        if self.augmenter is not None:
            self.augmenter.places = places or range(len(self.augmenter.probability_N))
        try:
            yield
        finally:
            for player in players:
                player.store()

    def forget(self, places: Sequence[int] | None = None, nets: Collection[Net] = NETS) -> None:
        """Resets the Adam state of the networks `nets` for the nodes at indices `places`.

        The default is all nodes. Do not call it inside a `with block.loaded()` statement.
        """
        for net, player in (("G", self.generator), ("D", self.critics.player)):
            if net in nets:
                player.forget(places)

    def iterate(self, feed: Feed) -> tuple[list[DiscriminatorStep], Logits]:
        """Runs one iteration: the configured number of discriminator steps, then a generator step.

        Returns the logits of those steps, from which the losses can be computed.

        Both networks are always in training mode, so the generator's batch-norm statistics are also
        updated in discriminator steps. Call it in inference mode, because gradients are computed
        explicitly and autograd should record nothing.
        """
        steps = []
        for _ in range(self._game.discriminator_steps):
            real = next(feed.real)
            if self.augmenter is not None:
                distortion = self.augmenter.draw(real.images, feed.proportions)
                real = Batch(distortion(real.images), real.labels_NB)
            steps.append(self._discriminator_step(feed, real))
        return steps, self._generator_step(feed, real.images)

    def learn(self, objective: Objective, inputs: Tensor, targets: Tensor) -> Tensor:
        """Takes one optimizer step of a non-GAN network, and returns each node's loss."""
        outputs, tape = self.generator(inputs)
        loss_N, gradient = objective.gradient(outputs, targets)
        self.generator.descend([(tape, gradient)])
        self.generator.correct()
        self.generator.follow()
        return loss_N

    def _discriminator_step(self, feed: Feed, real: Batch) -> DiscriminatorStep:
        latents = next(feed.latents)
        generated, _ = self.generator(latents.z_NBZ)
        if self.augmenter is not None:
            generated = self.augmenter.draw(generated, feed.proportions)(generated)
        step = self.critics.learn(real, generated, latents.labels_NB, feed.proportions)
        if self.augmenter is not None and step.real is not None:
            self.augmenter.adapt(step.real.logits[..., 0])
        return step

    def _generator_step(self, feed: Feed, real: Tensor) -> Logits:
        latents = next(feed.latents)
        generated, tape = self.generator(latents.z_NBZ)
        distortion = self.augmenter and self.augmenter.draw(generated, feed.proportions)
        shown = distortion(generated) if distortion else generated
        judged, gradient_x = self.critics.feedback(shown, latents.labels_NB, real=real)
        gradient_x = distortion.pull(gradient_x) if distortion else gradient_x
        self.generator.descend([(tape, gradient_x)])
        for player in (self.generator, self.critics.player):
            player.correct()
        self.generator.follow()
        return judged
