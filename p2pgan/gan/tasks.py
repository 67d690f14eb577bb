"""Tasks: the ways in which a block of nodes can train.

A cohort supplies the networks, optimizers, batches and random streams, and takes care of exchanges
and checkpoints. A task supplies the training step and keeps no training state of its own. The task
of the site models is in `p2pgan.gan.sites.task`.

Shape letters: N nodes, K steps.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.objective import Objective
from p2pgan.gan.training_step import Block, DiscriminatorStep, Feed, Game, Logits


@dataclass(frozen=True)
class Losses:
    """Mean losses of the iterations of one call, per node, float32 `(N,)`."""

    d: np.ndarray
    g: np.ndarray

    @classmethod
    def missing(cls, nodes: int) -> "Losses":
        """Returns NaN losses, for nodes that did not train."""
        return cls(*np.full((2, nodes), np.nan, np.float32))

    @classmethod
    def mean_of(cls, steps: Sequence[tuple[Tensor, Tensor]]) -> "Losses":
        """Averages one node's (discriminator, generator) losses over its steps."""
        return cls(*torch.stack([*map(torch.stack, steps)]).float().mean(0)[:, None].cpu().numpy())

    @classmethod
    def joined(cls, parts: Sequence["Losses"]) -> "Losses":
        """Concatenates the losses of consecutive groups of nodes."""
        return cls(*(np.concatenate([getattr(part, net) for part in parts]) for net in "dg"))


class Task(Protocol):
    """A way to train the networks of a model."""

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        """Trains the loaded nodes of a block; `nodes` are their indices in the cohort.

        It is called in inference mode, and draws random numbers from `feed` alone.
        """


@dataclass(frozen=True)
class GanTask:
    """Trains a GAN with the explicit gradients of its layers."""

    game: Game

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        steps = [block.iterate(feed) for _ in range(iterations)]
        return mean_losses(
            self.game,
            [step for discriminator_steps, _ in steps for step in discriminator_steps],
            [judged for _, judged in steps],
        )


@dataclass(frozen=True)
class SingleTask:
    """Trains a single network, which is stored as the model's generator."""

    objective: Objective
    input_shape: tuple[int, ...]

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        shape = (len(nodes), -1, *self.input_shape)
        losses = [
            block.learn(self.objective, batch.images.view(shape), batch.labels_NB)
            for batch in feed.real
        ]
        return Losses(Losses.missing(len(nodes)).d, torch.stack(losses).mean(0).cpu().numpy())


def mean_losses(game: Game, steps: Sequence[DiscriminatorStep], judged: Sequence[Logits]) -> Losses:
    """Returns each node's mean discriminator and generator loss over the given steps.

    All steps are evaluated at once, because doing it per step costs as much as a layer. Private
    images yield no loss, so the discriminator's loss then covers only generated images.
    """
    curves, conditional = game.loss, game.conditional
    d_KN = _stacked([step.fake for step in steps]).value(curves.fake, conditional=conditional)
    real = [step.real for step in steps if step.real is not None]
    if real:
        d_KN += _stacked(real).value(curves.real, conditional=conditional)
    if curves.is_paired:  # both images of a pair counted its loss
        d_KN -= _stacked(real).value(curves.real, conditional=False)
    penalties = [step.penalty_N for step in steps if step.penalty_N is not None]
    if penalties:
        d_KN += torch.stack(penalties)
    g_KN = _stacked(judged).value(curves.fooling, conditional=conditional)
    return Losses(d_KN.mean(0).cpu().numpy(), g_KN.mean(0).cpu().numpy())


def _stacked(judged: Sequence[Logits]) -> Logits:
    return Logits(
        torch.stack([one.logits for one in judged]),
        torch.stack([one.labels_NB for one in judged]),
    )
