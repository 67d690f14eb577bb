"""The training step of nodes whose generators learn from each other's discriminators.

A peer-to-peer MD-GAN: in every iteration a node's images go to its own discriminator and to
those of some neighbors. They answer with their logits and the gradients of those in the images,
and learn from what they were shown. A judging rule combines the answers.

Shape letters: T turns, N nodes, B batch, C H W image.
"""

from collections.abc import Callable
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.gan.blocks import Block, DiscriminatorStep, Feed, Game, Logits
from p2pgan.gan.judges import LOGIT, Rule
from p2pgan.gan.players import Player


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
    rule: Rule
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
