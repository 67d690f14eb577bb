"""How a generator learns from several discriminators, each with data of its own.

A discriminator that knows one class finds all others generated. So the mean of all losses tells a
generator little where shards differ; other rules ask whether *any* discriminator finds an image
real. Each rule makes of the discriminators' logits a coefficient for every discriminator and image,
by which the gradient of its logit in the image counts. With equal discriminators all rules are the
game against one of them.

Shape letters: J discriminators, B images, C H W image; any dimensions may stand between J and B.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import logsigmoid

from p2pgan.config.training import JudgesConfig
from p2pgan.gan.losses import Curve
from p2pgan.gan.networks import Network
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Block, DiscriminatorStep, Feed, Game, Logits

LOGIT = Curve(torch.clone, torch.ones_like)
"""The identity as a loss: its gradient is sent where logits are combined first."""


class Opinion(NamedTuple):
    """One discriminator's feedback on a batch."""

    gradient: Tensor
    """The gradient of its mean loss or mean logit in the images, `(B, C, H, W)`."""
    logits_B: Tensor | None = None
    """The logits, if the gradient is theirs."""


JudgingRule = Callable[[Tensor, Tensor, Curve], Tensor]
"""From logits `(J, ..., B)`, weights of at least 0 that can be spread to that shape, and the
generator's loss: the loss's derivative in each logit, `(J, ..., B)`."""


def rule_of(config: JudgesConfig) -> JudgingRule:
    """The configured rule."""
    rules: dict[str, JudgingRule] = {
        "mean": mean,
        "odds": odds,
        "forgiver-first": forgiver_first,
        "forgiving": partial(forgiving, sharpness=config.sharpness),
    }
    return rules[config.rule]


def mean(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The weighted mean of the losses, as in MD-GAN (thesis, section 5.2.2)."""
    return weights / _total(logits, weights) * loss.slope(logits)


def odds(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The loss where the odds `D / (1 - D)` are the weighted mean of all odds.

    The best discriminator has the odds `p / q`, densities of real and of generated images. So the
    mean of them, weighted by how much data each has, is that of all the data; if all have learned
    from the same generated images. Source: Zhang et al. 2021 (arXiv 2102.04655), UA-GAN's central
    discriminator. The generator's loss is the configured one.
    """
    shares = logits + (weights / _total(logits, weights)).log()
    return loss.slope(shares.logsumexp(0)) * shares.softmax(0)


def forgiver_first(logits: Tensor, weights: Tensor, loss: Curve) -> Tensor:
    """The loss of the discriminator that finds an image most real, whose weight is not 0.

    Source: Yonetani et al. 2019 (arXiv 1905.09684), forgiver-first update.
    """
    most, first = logits.where(weights > 0, -torch.inf).max(0, keepdim=True)
    return torch.zeros_like(logits).scatter_(0, first, loss.slope(most))


def forgiving(logits: Tensor, weights: Tensor, loss: Curve, *, sharpness: float) -> Tensor:
    """The loss where `D` is `Σ_j s_j D_j`, with `s` the softmax of `λ D_j`.

    Source: Yonetani et al. 2019 (arXiv 1905.09684), forgiver-first aggregation. There λ is learned;
    here it is given, and weights multiply the exponentials.

    Args:
        logits, weights, loss: as of every rule.
        sharpness: λ.
    """
    # In logarithms: D and 1 - D are soon 0 in float32.
    real, generated = logsigmoid(logits), logsigmoid(-logits)
    shares = (sharpness * real.exp() + weights.log()).log_softmax(0)
    all_real, all_generated = ((shares + part).logsumexp(0) for part in (real, generated))
    inner = (shares + real + generated - all_real - all_generated).exp()
    inner *= 1 + sharpness * (real.exp() - all_real.exp())
    return loss.slope(all_real - all_generated) * inner


def together(
    opinions: Sequence[Opinion], weights_J: Tensor, rule: JudgingRule, loss: Curve
) -> Tensor:
    """The gradient of the joint loss of a batch in its images, `(B, C, H, W)`."""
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
# Source: Qu et al. 2020, *Learn distributed GAN with temporary discriminators* (arXiv
# 2007.09221): beside what the discriminators say that are there, the generator's loss has a
# *reminding* term, the distance of its images from those that it made of the same latents before.
# Theirs is the mean absolute difference, together with one of features of another network; ours
# the mean square.
#
# Shape letters: K batches, B batch, Z latent, C H W image.


class Reminder:
    """A frozen copy of a generator, and the weight of its term in the loss."""

    STATE = ("_vector_1P",)

    def __init__(self, network: Network, vector_1P: Tensor, weight: float) -> None:
        self._network, self._weight = network, weight
        self._vector_1P = vector_1P.clone()

    def gradient(self, images: Tensor, z_KBZ: Tensor) -> Tensor:
        """The term's gradient in the `images` `(K, B, C, H, W)` that the latents give now."""
        views = self._network.views(self._vector_1P)
        # Each batch apart: batch norm takes the statistics of one.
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
    """Who judges whose images in an iteration."""

    judges_TN: Tensor
    """For each turn and node the node whose discriminator it asks; a permutation each, and the
    first is the nodes themselves."""
    weights_TN: Tensor
    """How much the answers count."""


class Asking(NamedTuple):
    """How a block's nodes ask each other."""

    turns: Callable[[], Turns]
    """Draws the turns of the next iteration."""
    rule: JudgingRule
    """Combines the answers."""
    generated_share: float = 0.0
    """The share of generated images among those that discriminators take for real."""


class AskingBlock(Block):
    """All nodes of a run, which have to be one block."""

    def __init__(
        self, asking: Asking, game: Game, generator: Player, discriminator: Player
    ) -> None:
        super().__init__(game, generator, discriminator)
        self._asking = asking

    def iterate(self, feed: Feed) -> tuple[list[DiscriminatorStep], Logits]:
        """An answer of every discriminator to all who ask it, its `L` steps, and a generator step.

        Answers come first, so that one message has the images and no node waits for a step. All
        steps of a discriminator see as many generated images as real ones, in equal parts of the
        batches that it was shown.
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
        """What each node's own discriminator says, and the gradient of the joint loss in the
        images, `(N, B, C, H, W)`."""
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
