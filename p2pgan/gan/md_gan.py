"""Trains MD-GAN, whose one generator and many discriminators are on different machines.

Source: thesis, chapter 5, sections 5.2.1 and 5.2.2. The generator's side sends images, and gets
back the loss's gradient with respect to them (the feedback). The simulator calls these functions
for all discriminators at once, and each daemon for its own.

Shape letters: K batches, N discriminators, B batch, Z latent, C H W image.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from p2pgan.gan.judges import LOGIT, Opinion
from p2pgan.gan.latents import LatentSource
from p2pgan.gan.players import Player, Tape
from p2pgan.gan.staleness import Staleness, StalenessRule, UpdateCounts
from p2pgan.gan.training_step import Batch, Critics, DiscriminatorStep, Logits


@dataclass(frozen=True)
class Fakes:
    """Generated images `(N, B, C, H, W)` and their requested classes `(N, B)`."""

    images: Tensor
    labels_NB: Tensor


@dataclass(frozen=True)
class Criticism:
    """What MD-GAN's discriminators produce in one iteration: their logits and image gradients."""

    steps: Sequence[DiscriminatorStep]
    """The discriminators' training steps."""
    judged: Logits
    """The discriminators' logits for the judged images."""
    opinions: Sequence[Opinion]
    """Each discriminator's feedback on its batch."""


def criticise(
    critics: Critics,
    real: Batch,
    learnt: Fakes,
    judged: Fakes,
    proportions: Iterator[Tensor],
    *,
    logits: bool = False,
) -> Criticism:
    """Trains MD-GAN's discriminators for one iteration, then computes gradients for the generator.

    All discriminator steps of the iteration use the same real and generated batch (thesis,
    algorithm 3).

    Args:
        critics: the discriminators.
        real: a batch of real images for each discriminator.
        learnt: the generated images that the discriminators train on.
        judged: the generated images whose gradients are sent back to the generator.
        proportions: the interpolation points of a gradient penalty.
        logits: whether to return the logits and their gradient instead of the loss's gradient, for
            rules that combine logits first.
    """
    steps = [
        critics.learn(real, learnt.images, learnt.labels_NB, proportions)
        for _ in range(critics.game.discriminator_steps)
    ]
    seen, feedback = critics.feedback(judged.images, judged.labels_NB, LOGIT if logits else None)
    sent_logits = seen.logits[..., 0] if logits else [None] * len(feedback)
    return Criticism(steps, seen, list(map(Opinion, feedback, sent_logits, strict=True)))


@dataclass(frozen=True)
class Batches:
    """Batches of generated images, with the records needed to backpropagate through them."""

    images: Tensor
    """The images, `(K, B, C, H, W)`."""
    labels_KB: Tensor
    z_KBZ: Tensor
    tapes: Sequence[Tape]
    """The recorded forward passes: one per batch, or one for all batches."""
    reading: UpdateCounts
    """The generator's update counts at the time when the batches were generated."""


class Source:
    """MD-GAN's central generator, which makes images and learns from the gradients sent back."""

    STATE: ClassVar = {"player": "player", "staleness": "_staleness"}

    def __init__(
        self, player: Player, latents: LatentSource, batch: int, staleness: StalenessRule = "none"
    ) -> None:
        """Takes the generator with its optimizer (`player`), on which `load` must have been called.

        `staleness` is the rule that scales down updates whose gradients arrive late.
        """
        self.player, self.latents, self._batch = player, latents, batch
        self._staleness = Staleness(staleness, player.tensors[: player.network.trained])

    def generate(self, count: int) -> Batches:
        """Generates `count` new batches."""
        drawn = list(self.latents.draws(range(1), count, self._batch))
        z_KBZ = torch.cat([latents.z_NBZ for latents in drawn])
        labels_KB = torch.cat([latents.labels_NB for latents in drawn])
        return self._made(z_KBZ, labels_KB, self._staleness.reading())

    def again(self, batches: Batches, count: int) -> Batches:
        """Reruns the current generator on the latents of the first `count` of `batches`.

        Late feedback must be backpropagated through the current weights, because keeping the old
        ones would need a copy per discriminator. The result keeps the original update counts, so
        the feedback still counts as stale.
        """
        return self._made(batches.z_KBZ[:count], batches.labels_KB[:count], batches.reading)

    def learn(self, batches: Batches, feedback_KBCHW: Tensor) -> None:
        """Backpropagates the discriminators' image gradients, and takes one generator step.

        `batches` is a result of `generate` or `again` that has not been used for a step yet.
        `feedback_KBCHW` is the loss's gradient for each of its images, and is overwritten. It must
        already be averaged over images and discriminators, as `combined` returns it (thesis,
        section 5.2.2).
        """
        pieces = feedback_KBCHW.flatten(0, 1).unsqueeze(0).chunk(len(batches.tapes), 1)
        passes = [
            (tape, piece.contiguous()) for tape, piece in zip(batches.tapes, pieces, strict=True)
        ]
        self._staleness.begin(batches.reading)
        self.player.descend(passes, staleness=self._staleness)
        self.player.follow()

    def _made(self, z_KBZ: Tensor, labels_KB: Tensor, reading: UpdateCounts) -> Batches:
        # Batch norm takes each batch's own statistics, so its batches cannot share a pass.
        passes = len(z_KBZ) if self.player.network.couples_samples else 1
        outputs = [self.player(z) for z in z_KBZ.flatten(0, 1).unsqueeze(0).chunk(passes, 1)]
        images = torch.cat([images for images, _ in outputs], 1)
        images = images.view(*labels_KB.shape, *images.shape[2:])
        return Batches(images, labels_KB, z_KBZ, [tape for _, tape in outputs], reading)


def combined(
    feedback_NBCHW: Sequence[Tensor],
    batch_of_N: Sequence[int],
    batches: int,
    merge: Callable[[Tensor], Tensor] | None = None,
) -> Tensor:
    """Averages the discriminators' image gradients into one tensor `(batches, B, C, H, W)`.

    Gradients for the same generated batch are summed, and all are divided by the total number of
    discriminators.

    Args:
        feedback_NBCHW: each discriminator's gradient, in a fixed order so that rounding does not
            depend on which arrived first.
        batch_of_N: the index of the batch that each discriminator judged.
        batches: K, the number of batches.
        merge: a function, such as a median, to use instead of the mean of one batch's M flattened
            gradients. Its result is multiplied by M, to keep the scale of a sum.
    """
    total = feedback_NBCHW[0].new_zeros(batches, *feedback_NBCHW[0].shape)
    if merge is not None:
        for batch in sorted(set(batch_of_N)):
            judges = [f for f, its in zip(feedback_NBCHW, batch_of_N, strict=True) if its == batch]
            merged = merge(torch.stack(judges).flatten(1)).view_as(total[batch])
            total[batch] = merged.mul_(len(judges) / len(feedback_NBCHW))
        return total
    for feedback, batch in zip(feedback_NBCHW, batch_of_N, strict=True):
        total[batch] += feedback
    return total.div_(len(feedback_NBCHW))


def kept_values(values: int, share: float) -> int:
    """Returns how many of `values` gradient entries top-k keeps at fraction `share`; at least 1."""
    return max(1, math.ceil(round(share * values, 6)))  # else 0.07 * 100 would give 8


def sparse(feedback: Tensor, share: float) -> tuple[Tensor, Tensor]:
    """Sparsifies an image gradient: returns its largest entries by magnitude, and their indices.

    `share` is the fraction to keep, and the indices refer to the flattened tensor. The thesis
    (section 3.2.2) does this to weight gradients, but an MD-GAN worker sends only image gradients.
    """
    flat = feedback.flatten()
    _, positions = flat.abs().topk(kept_values(len(flat), share), sorted=False)
    positions = positions.sort().values
    return flat[positions], positions


def dense(values: Tensor, positions: Tensor, shape: Sequence[int]) -> Tensor:
    """Rebuilds an image gradient from the result of `sparse`, with 0 for omitted values."""
    flat = values.new_zeros(math.prod(shape))
    flat[positions] = values
    return flat.view(*shape)
