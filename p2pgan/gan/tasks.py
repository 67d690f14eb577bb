"""Tasks: the ways in which a block of nodes can train.

A cohort supplies the networks, optimizers, batches and random streams, and takes care of exchanges
and checkpoints. A task supplies the training step; one that has state of its own also has
the methods `remember` and `recall`, and one that follows the rounds has `align`. The tasks of the
site models are in `p2pgan.images`.

Shape letters: N nodes, K steps.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.losses import Objective
from p2pgan.gan.training_step import Block, DiscriminatorStep, Feed, Game, Logits


@dataclass(frozen=True)
class Losses:
    """Each node's mean discriminator loss (`d`) and generator loss (`g`) over some iterations."""

    d: np.ndarray
    g: np.ndarray

    @classmethod
    def missing(cls, nodes: int) -> Losses:
        """Returns NaN losses, for nodes that did not train."""
        return cls(*np.full((2, nodes), np.nan, np.float32))

    @classmethod
    def mean_of(cls, steps: Sequence[tuple[Tensor, Tensor]]) -> Losses:
        """Averages one node's (discriminator, generator) losses over its steps."""
        return cls(*torch.stack([*map(torch.stack, steps)]).float().mean(0)[:, None].cpu().numpy())

    @classmethod
    def joined(cls, parts: Sequence[Losses]) -> Losses:
        """Concatenates the losses of consecutive groups of nodes."""
        return cls(*(np.concatenate([getattr(part, net) for part in parts]) for net in "dg"))


class Task(Protocol):
    """The interface of a training procedure, such as that of a GAN or of a classifier."""

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        """Trains a group of nodes for `iterations` iterations, and returns their mean losses.

        `block` holds their networks, ready for training, and `nodes` their indices among this
        process's nodes. It is called in inference mode, and must take all data and random numbers
        from `feed`.
        """


@dataclass(frozen=True)
class GanTask:
    """Trains a GAN with the layers' own backward functions, which avoid autograd's overhead."""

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
    """Trains one non-GAN network, such as a classifier, which `Model` stores as its generator."""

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
    """Returns each node's mean discriminator and generator loss, from recorded logits.

    `steps` holds those of the discriminator steps, and `judged` those of the generator steps. They
    are evaluated all at once for speed. With differential privacy, the discriminator's loss covers
    only generated images, since a loss on real ones would leak information.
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
