"""A GAN that is split between machines: one generator, discriminators elsewhere (MD-GAN).

Source: thesis, chapter 5, sections 5.2.1 and 5.2.2. What the two sides send each other are images
and the loss's gradient in them. Simulator and daemons call the same functions, the one for all
discriminators at once, the others each for its own.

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
    """Generated images `(N, B, C, H, W)` and what they were asked to be, `(N, B)`."""

    images: Tensor
    labels_NB: Tensor


@dataclass(frozen=True)
class Criticism:
    """The discriminators' results of one iteration."""

    steps: Sequence[DiscriminatorStep]
    """Their training steps."""
    judged: Logits
    """Their logits of the judged images."""
    opinions: Sequence[Opinion]
    """What each of the N says of its batch."""


def criticise(
    critics: Critics,
    real: Batch,
    learnt: Fakes,
    judged: Fakes,
    proportions: Iterator[Tensor],
    *,
    logits: bool = False,
) -> Criticism:
    """An iteration of the discriminators: `L` steps, and then the feedback.

    All `L` steps see the same two batches (thesis, algorithm 3).

    Args:
        critics: the discriminators.
        real: a batch of each one's worker.
        learnt: the batches to learn from, `X^(d)`.
        judged: the batches to judge, `X^(g)`.
        proportions: where a gradient penalty looks.
        logits: whether they tell their logits, and nothing of the loss, which others have a say in.
    """
    steps = [
        critics.learn(real, learnt.images, learnt.labels_NB, proportions)
        for _ in range(critics.game.discriminator_steps)
    ]
    seen, feedback = critics.feedback(judged.images, judged.labels_NB, LOGIT if logits else None)
    told = seen.logits[..., 0] if logits else [None] * len(feedback)
    return Criticism(steps, seen, list(map(Opinion, feedback, told)))


@dataclass(frozen=True)
class Batches:
    """K batches of generated images, with what the generator needs to learn from them."""

    images: Tensor
    """`(K, B, C, H, W)`."""
    labels_KB: Tensor
    z_KBZ: Tensor
    tapes: Sequence[Tape]
    """One per batch, or one for all of them."""
    reading: UpdateCounts
    """How often the generator had been updated before."""


class Source:
    """MD-GAN's generator: it makes batches, and learns from the feedback on them."""

    STATE = ("player", "_staleness")

    def __init__(
        self, player: Player, latents: LatentSource, batch: int, staleness: StalenessRule = "none"
    ) -> None:
        """`player` is one loaded network, and `staleness` the rule that shortens late updates."""
        self.player, self.latents, self._batch = player, latents, batch
        self._staleness = Staleness(staleness, player.tensors[: player.network.trained])

    def generate(self, count: int) -> Batches:
        """K = `count` new batches."""
        drawn = list(self.latents.draws(range(1), count, self._batch))
        z_KBZ = torch.cat([latents.z_NBZ for latents in drawn])
        labels_KB = torch.cat([latents.labels_NB for latents in drawn])
        return self._made(z_KBZ, labels_KB, self._staleness.reading())

    def again(self, batches: Batches, count: int) -> Batches:
        """The first batches made again by the generator as it is now; the reading stays the old.

        Gradients have to be taken where the generator is: it may have moved since the batches were
        made, and to keep it as it was would take a copy for every discriminator.
        """
        return self._made(batches.z_KBZ[:count], batches.labels_KB[:count], batches.reading)

    def learn(self, batches: Batches, feedback_KBCHW: Tensor) -> None:
        """One Adam step along `Σ_q e_q ∂x_q / ∂λ`, in one backward pass (thesis, section 5.2.2).

        The thesis divides by `n b` as well; the feedback carries `1 / b` already, and `1 / n` is in
        what `combined` makes of it.

        Args:
            batches: made by `generate` or `again`, and not learned from before.
            feedback_KBCHW: for each batch; overwritten.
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
        made = [self.player(z) for z in z_KBZ.flatten(0, 1).unsqueeze(0).chunk(passes, 1)]
        images = torch.cat([images for images, _ in made], 1)
        images = images.view(*labels_KB.shape, *images.shape[2:])
        return Batches(images, labels_KB, z_KBZ, [tape for _, tape in made], reading)


def combined(
    feedback_NBCHW: Sequence[Tensor],
    batch_of_N: Sequence[int],
    batches: int,
    merge: Callable[[Tensor], Tensor] | None = None,
) -> Tensor:
    """The mean of the discriminators' feedback, summed per batch: `(K, B, C, H, W)`.

    Args:
        feedback_NBCHW: of each discriminator, in order of slots, so that sums are the same to the
            bit in any order of arrival.
        batch_of_N: the batch that each has judged.
        batches: K.
        merge: what makes one of the M vectors `(M, B C H W)` of those who judged the same batch, in
            the place of their mean. It counts as M, so that the gradient keeps its size; `None`:
            the mean.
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
    """How many of a feedback's values are sent; at least one."""
    return max(1, math.ceil(round(share * values, 6)))  # 0.07 of 100 are 7, in binary as well


def sparse(feedback: Tensor, share: float) -> tuple[Tensor, Tensor]:
    """The values that are largest in absolute value, and their positions in the flat feedback.

    Thesis, section 3.2.2, which keeps a share of each weight matrix's gradient; here it is a share
    of a batch's feedback, since that is what a worker has.
    """
    flat = feedback.flatten()
    _, positions = flat.abs().topk(kept_values(len(flat), share), sorted=False)
    positions = positions.sort().values
    return flat[positions], positions


def dense(values: Tensor, positions: Tensor, shape: Sequence[int]) -> Tensor:
    """A feedback again, 0 where nothing was sent."""
    flat = values.new_zeros(math.prod(shape))
    flat[positions] = values
    return flat.view(*shape)
