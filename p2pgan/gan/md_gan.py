"""Trains MD-GAN, whose one generator and many discriminators are on different machines.

Source: thesis, chapter 5, sections 5.2.1 and 5.2.2. The generator's side sends images, and gets
back the loss's gradient with respect to them (the feedback). The simulator calls these functions
for all discriminators at once, and each daemon for its own.

Shape letters: K batches, N discriminators, B batch, Z latent, C H W image.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import torch
from torch import Tensor

from p2pgan.gan.judges import LOGIT, Opinion
from p2pgan.gan.latents import LatentSource
from p2pgan.gan.players import Player, Staleness, StalenessRule, Tape, UpdateCounts
from p2pgan.gan.training_step import Batch, Critics, DiscriminatorStep, Logits


@dataclass(frozen=True)
class Fakes:
    """Generated images `(N, B, C, H, W)` and their requested classes `(N, B)`."""

    images: Tensor
    labels_NB: Tensor


@dataclass(frozen=True)
class Criticism:
    """The discriminators' results of one iteration."""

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
    """Runs one iteration of the discriminators: `L` training steps, then the feedback.

    All `L` steps see the same two batches (thesis, algorithm 3).

    Args:
        critics: the discriminators.
        real: a batch from each discriminator's worker.
        learnt: the batches to learn from, `X^(d)`.
        judged: the batches to judge, `X^(g)`.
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
    return Criticism(steps, seen, list(map(Opinion, feedback, sent_logits)))


@dataclass(frozen=True)
class Batches:
    """K batches of generated images, with what the generator needs to learn from them."""

    images: Tensor
    """The images, `(K, B, C, H, W)`."""
    labels_KB: Tensor
    z_KBZ: Tensor
    tapes: Sequence[Tape]
    """The recorded forward passes: one per batch, or one for all batches."""
    reading: UpdateCounts
    """The generator's update counts at the time when the batches were generated."""


class Source:
    """MD-GAN's generator, which generates batches and learns from the feedback on them."""

    STATE = ("player", "_staleness")

    def __init__(
        self, player: Player, latents: LatentSource, batch: int, staleness: StalenessRule = "none"
    ) -> None:
        """`player` is one loaded network, and `staleness` the rule that scales down late
        updates."""
        self.player, self.latents, self._batch = player, latents, batch
        self._staleness = Staleness(staleness, player.tensors[: player.network.trained])

    def generate(self, count: int) -> Batches:
        """Generates `count` new batches."""
        drawn = list(self.latents.draws(range(1), count, self._batch))
        z_KBZ = torch.cat([latents.z_NBZ for latents in drawn])
        labels_KB = torch.cat([latents.labels_NB for latents in drawn])
        return self._made(z_KBZ, labels_KB, self._staleness.reading())

    def again(self, batches: Batches, count: int) -> Batches:
        """Regenerates the first `count` batches with the current generator, keeping `reading`.

        Gradients must be taken at the current weights, which may have changed since the batches
        were generated. Keeping the old weights would need a copy per discriminator.
        """
        return self._made(batches.z_KBZ[:count], batches.labels_KB[:count], batches.reading)

    def learn(self, batches: Batches, feedback_KBCHW: Tensor) -> None:
        """Takes an Adam step along `Σ_q e_q ∂x_q / ∂λ` in one backward pass (thesis, 5.2.2).

        The thesis also divides by `n b`. Here the feedback already includes `1 / b`, and `combined`
        applies `1 / n`.

        Args:
            batches: a result of `generate` or `again` that has not been used for a step yet.
            feedback_KBCHW: the feedback on each batch, which is overwritten.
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
    """Sums the feedback per batch and divides by the number of discriminators: `(K, B, C, H, W)`.

    Args:
        feedback_NBCHW: each discriminator's feedback in slot order, so that the sums do not depend
            on the order of arrival.
        batch_of_N: the index of the batch that each discriminator judged.
        batches: K, the number of batches.
        merge: an aggregator that replaces the mean of the M vectors `(M, B C H W)` for one batch.
            Its result counts M times, so the gradient keeps its scale.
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
    """Returns how many values of a sparse feedback are sent, at least one."""
    return max(1, math.ceil(round(share * values, 6)))  # else 0.07 * 100 would give 8


def sparse(feedback: Tensor, share: float) -> tuple[Tensor, Tensor]:
    """Returns the feedback's values of largest magnitude, and their flat positions.

    Thesis, section 3.2.2, which keeps a share of each weight matrix's gradient; here it is a share
    of a batch's feedback, since that is what a worker has.
    """
    flat = feedback.flatten()
    _, positions = flat.abs().topk(kept_values(len(flat), share), sorted=False)
    positions = positions.sort().values
    return flat[positions], positions


def dense(values: Tensor, positions: Tensor, shape: Sequence[int]) -> Tensor:
    """Rebuilds a feedback tensor from the result of `sparse`, with 0 for omitted values."""
    flat = values.new_zeros(math.prod(shape))
    flat[positions] = values
    return flat.view(*shape)
