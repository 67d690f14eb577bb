"""Combines the feedback of several discriminators, each with its own data, for one generator.

A discriminator that knows one class rejects all others as generated. If shards differ, the mean of
all losses is therefore a poor signal, and other rules ask whether *any* discriminator finds an
image real. Each rule turns the logits into one coefficient per discriminator and image, which
weights the gradient of that logit with respect to the image. With identical discriminators, every
rule reduces to training against one of them.

Shape letters: J discriminators, B images, C H W image; any dimensions may stand between J and B.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import ClassVar, NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import logsigmoid

from p2pgan.config.training import JudgesConfig
from p2pgan.gan.losses import Curve
from p2pgan.gan.model import Network
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Block, DiscriminatorStep, Feed, Game, Logits

LOGIT = Curve(torch.clone, torch.ones_like)
"""The identity as a loss. Its gradient is sent if the logits are combined before the loss."""


class Opinion(NamedTuple):
    """One discriminator's feedback on a batch of generated images: a gradient for each image."""

    gradient: Tensor
    """The gradient of the mean loss or mean logit with respect to the images, `(B, C, H, W)`."""
    logits_B: Tensor | None = None
    """The logits, if `gradient` is the gradient of the logits and not of the loss."""


JudgingRule = Callable[[Tensor, Tensor, Curve], Tensor]
"""A function of logits `(J, ..., B)`, non-negative weights that broadcast to that shape, and the
generator's loss. It returns the joint loss's derivative for each logit, `(J, ..., B)`."""


def rule_of(config: JudgesConfig) -> JudgingRule:
    """Returns the configured function that merges several discriminators' logits into one loss."""
    rules: dict[str, JudgingRule] = {
        "mean": mean,
        "odds": odds,
        "forgiver-first": forgiver_first,
        "forgiving": partial(forgiving, sharpness=config.sharpness),
    }
    return rules[config.rule]


def mean(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """Returns the gradient, for each logit, of the weighted mean of all discriminators' losses.

    This is MD-GAN's rule (thesis, section 5.2.2). The first axis of `logits` runs over the
    discriminators, and `weights` says how much each one counts.
    """
    return weights / _total(logits, weights) * loss.slope(logits)


def odds(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """Returns the generator loss's gradient for each logit, if discriminators' odds are averaged.

    The discriminators are merged into one, whose odds `D / (1 - D)` are the mean of their odds,
    weighted by `weights`.

    An optimal discriminator has the odds `p / q`, the densities of real and generated images. If
    all have learned from the same generated images, their mean odds, weighted by data size, are
    therefore those of the pooled data. Source: Zhang et al. 2021 (arXiv 2102.04655), UA-GAN's
    central discriminator. The generator's loss is the configured one.
    """
    shares = logits + (weights / _total(logits, weights)).log()
    return loss.slope(shares.logsumexp(0)) * shares.softmax(0)


def forgiver_first(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """Returns the generator loss's gradient for each logit, using only each image's highest logit.

    So each image is judged by the discriminator that finds it most real.

    Discriminators with weight 0 are ignored. Source: Yonetani et al. 2019 (arXiv 1905.09684),
    forgiver-first update.
    """
    most, first = logits.where(weights > 0, -torch.inf).max(0, keepdim=True)
    return torch.zeros_like(logits).scatter_(0, first, loss.slope(most))


def forgiving(logits: Tensor, weights: Tensor, loss: Curve, *, sharpness: float) -> Tensor:
    """Returns the generator loss's gradient for each logit, favoring lenient discriminators.

    The discriminators' probabilities `D_j` are merged into `D = Σ_j s_j D_j`, where `s` is the
    softmax of `λ D_j`.

    Source: Yonetani et al. 2019 (arXiv 1905.09684), forgiver-first aggregation. There λ is learned;
    here it is given, and weights multiply the exponentials.

    Args:
        logits, weights, loss: see `JudgingRule`.
        sharpness: λ, the inverse temperature of the softmax.
    """
    # Work with logarithms, because D and 1 - D soon underflow in float32.
    real, generated = logsigmoid(logits), logsigmoid(-logits)
    shares = (sharpness * real.exp() + weights.log()).log_softmax(0)
    all_real, all_generated = ((shares + part).logsumexp(0) for part in (real, generated))
    inner = (shares + real + generated - all_real - all_generated).exp()
    inner *= 1 + sharpness * (real.exp() - all_real.exp())
    return loss.slope(all_real - all_generated) * inner


def together(
    opinions: Sequence[Opinion], weights_J: Tensor, rule: JudgingRule, loss: Curve
) -> Tensor:
    """Merges several discriminators' feedback into one gradient for a batch of generated images.

    `rule` decides how much each discriminator counts for each image, from the logits and the
    discriminators' relative importance `weights_J`. The result is `(B, C, H, W)`.
    """
    logits_JB = torch.stack([one.logits_B for one in opinions if one.logits_B is not None])
    shares_JB = rule(logits_JB, weights_J[:, None], loss)
    total = torch.zeros_like(opinions[0].gradient)
    for shares_B, one in zip(shares_JB, opinions, strict=True):
        total += shares_B.view(-1, 1, 1, 1) * one.gradient
    return total


def _total(logits: Tensor, weights: Tensor) -> Tensor:
    return weights.expand_as(logits).sum(0)


# --------------------------------------------------------------------------------------------------
# Reminding: keeps a generator near its former self after a discriminator is lost.
#
# Source: Qu et al. 2020, *Learn distributed GAN with temporary discriminators* (arXiv 2007.09221).
# Besides the remaining discriminators' feedback, the generator's loss has a *reminding* term: the
# distance of its images from those that it used to make from the same latents. They use the mean
# absolute difference plus a feature distance; we use the mean square.
#
# Shape letters: K batches, B batch, Z latent, C H W image.


class Reminder:
    """Penalizes a generator for moving away from a frozen copy of itself."""

    STATE: ClassVar = {"vector": "_vector_1P"}

    def __init__(self, network: Network, vector_1P: Tensor, weight: float) -> None:
        self._network, self._weight = network, weight
        self._vector_1P = vector_1P.clone()

    def gradient(self, images: Tensor, z_KBZ: Tensor) -> Tensor:
        """Returns the gradient of the penalty with respect to `images`, in the same shape.

        The penalty is the weighted mean squared difference between `images` and what the frozen
        generator makes from the same latents, `z_KBZ`.
        """
        views = self._network.views(self._vector_1P)
        # Run each batch separately, because batch norm uses the statistics of one batch.
        before = [
            self._network.apply(views, z_1BZ, training=True) for z_1BZ in torch.split(z_KBZ, 1)
        ]
        difference = images - torch.cat(before)
        return difference.mul_(2 * self._weight / difference.numel())


# --------------------------------------------------------------------------------------------------
# The training step of nodes whose generators learn from each other's discriminators.
#
# A peer-to-peer MD-GAN: in every iteration a node's images go to its own discriminator and to
# those of some neighbors. They answer with their logits and the gradients of those in the images,
# and learn from what they were shown. A judging rule combines the answers.
#
# Shape letters: T turns, N nodes, B batch, C H W image.


class Turns(NamedTuple):
    """Says which nodes' discriminators rate each node's generated images in one iteration.

    An iteration has several turns. In each turn, every discriminator rates one node's batch.
    """

    judges_TN: Tensor
    """For each turn and node, the node whose discriminator it asks. Each turn is a permutation, and
    in the first turn every node asks itself."""
    weights_TN: Tensor
    """The weight of each answer."""


class Asking(NamedTuple):
    """The settings for training each node's generator against other nodes' discriminators too."""

    turns: Callable[[], Turns]
    """Draws the turns of the next iteration."""
    rule: JudgingRule
    """Combines the answers."""
    generated_share: float = 0.0
    """The fraction of generated images among those that discriminators are trained to call real."""


class AskingBlock(Block):
    """Trains nodes whose generators also get gradients from their neighbors' discriminators.

    All nodes of the run must be in this one batched group.
    """

    def __init__(
        self, asking: Asking, game: Game, generator: Player, discriminator: Player
    ) -> None:
        super().__init__(game, generator, discriminator)
        self._asking = asking

    def iterate(self, feed: Feed) -> tuple[list[DiscriminatorStep], Logits]:
        """Runs one iteration: rates generated images, then updates discriminators and generators.

        The images are rated before any update, so that one message per neighbor would suffice and
        no node waits for another's step. Each discriminator then trains on as many generated images
        as real ones, taken equally from the batches that it has rated.
        """
        turns, latents = self._asking.turns(), next(feed.latents)
        generated, tape = self.generator(latents.z_NBZ)
        askers_TN = turns.judges_TN.argsort(1)
        own, gradient = self._answers(turns, askers_TN, generated, latents.labels_NB)

        images = torch.arange(generated.shape[1], device=generated.device)
        shown = askers_TN[images % len(askers_TN)].T, images  # the sender of each image, (N, B)
        learnt, labels_NB = generated[shown], latents.labels_NB[shown]
        steps = [
            self.critics.learn(next(feed.real), learnt, labels_NB, feed.proportions)
            for _ in range(self._game.discriminator_steps)
        ]
        self.generator.descend([(tape, gradient)])
        for player in (self.generator, self.critics.player):
            player.correct()
        self.generator.follow()
        return steps, own

    def _answers(
        self, turns: Turns, askers_TN: Tensor, generated: Tensor, labels_NB: Tensor
    ) -> tuple[Logits, Tensor]:
        """Has each node's generated images rated by the discriminators that `turns` assigns to it.

        Returns the logits from the node's own discriminator, and the gradient of the loss over all
        those discriminators with respect to the images, `(N, B, C, H, W)`.
        """
        judged, gradients = [], []
        for judges_N, askers_N in zip(turns.judges_TN, askers_TN, strict=True):
            seen, gradient = self.critics.feedback(generated[askers_N], labels_NB[askers_N], LOGIT)
            judged.append(Logits(seen.logits[judges_N], labels_NB))
            gradients.append(gradient[judges_N])
        logits_TNB = torch.stack([seen.logits[..., 0] for seen in judged])
        fooling = self._game.loss.fooling
        shares_TNB = self._asking.rule(logits_TNB, turns.weights_TN.unsqueeze(-1), fooling)
        total = torch.zeros_like(generated)
        for shares_NB, gradient in zip(shares_TNB, gradients, strict=True):
            total += shares_NB[..., None, None, None] * gradient
        return judged[0], total
