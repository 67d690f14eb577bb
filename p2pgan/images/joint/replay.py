"""Keeps a site's training of a `joint-` model from undoing what the other sites have taught it.

The prior knows which descriptions the other sites have. A site draws some, and trains the generator
to treat them as a *teacher* does. For sites that are training, the teacher is the generator at the
start of the round, and only images unlike the site's own are replayed. For sites that have
fallen silent, it is a copy of the generator from the time when a site last fell silent.

Shape letters: B batch, D description, K classes, S slots, Z noise.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import ClassVar, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.prior.clusters import Clusters
from p2pgan.images.joint.prior.flow import Flow, are_sound, normal, times_of
from p2pgan.images.joint.site_table import FORMER_CLOCK

PLANNED: Final = 8
"""The iterations whose replay batches are prepared at once."""

_PAUSE_MAX: Final = 256
"""The longest pause, in iterations, that a site is expected to repeat."""

IMAGES, _POINTS = 2, 16
"""The images, and the points of the prior's flow, that are replayed in an iteration."""

_SCATTER: Final = 0.5
"""The noise on a replayed velocity, about as much as a site's own velocities scatter around the
prior's. Exact ones would have so faint a gradient that Shampoo magnifies it. Each correction would
then overshoot, the next teacher would keep the error, and the prior's draws would run away."""


class ReplayBatch(NamedTuple):
    """What the generator should go on making in one iteration. It may be empty."""

    noise_BZ: Tensor
    descriptions_BD: Tensor
    labels_B: Tensor
    images: Tensor
    """The teacher's images, followed by the logits of any masks."""
    flow: Flow

    def loss(self, generator: JointGenerator, made: Tensor) -> Tensor:
        """Returns how far the images that the generator has `made` are from the replay batch's."""
        _, contrast = generator.tone(self.descriptions_BD)
        (images, logits), (wanted, wanted_logits) = (
            one.tensor_split([generator.channels], 1) for one in (made, self.images)
        )
        error = ((images - wanted).abs() * (generator.CONTRAST / contrast)).mean()
        if generator.mask_labels:
            error = error + (logits.softmax(1) - wanted_logits.softmax(1)).abs().sum(1).mean() / 2
        return error * len(made) / IMAGES


class TrainingSites:
    """Tells from the other sites' clocks which of them are still training."""

    STATE: ClassVar = {
        "clocks": "_clocks",
        "moved_at": "_moved_at",
        "pauses": "_pauses",
        "silent": "silent",
    }

    def __init__(self, patience: int) -> None:
        """A site counts as silent if its clock stands for `patience` of this site's iterations.

        A site that has paused before gets twice its longest pause. Otherwise a slow site would fall
        silent again and again, and each time renew the teacher of the sites that have left.
        """
        self.patience = patience
        self._clocks: dict[int, float] = {}
        self._moved_at: dict[int, int] = {}
        self._pauses: dict[int, int] = {}
        self.silent: list[int] = []

    def note(self, clocks: dict[int, float], now: int) -> bool:
        """Takes the others' clocks by slot, and returns whether a site has just fallen silent."""
        for slot, clock in clocks.items():
            if abs(clock - self._clocks.get(slot, -1)) >= 1:
                pause = min(now - self._moved_at.get(slot, now), _PAUSE_MAX)
                self._pauses[slot] = max(pause, self._pauses.get(slot, 0))
                self._clocks[slot], self._moved_at[slot] = clock, now
        before = {*self.silent}
        self.silent = [
            slot
            for slot in clocks
            if clocks[slot] > FORMER_CLOCK / 2
            or now - self._moved_at[slot] >= max(self.patience, 2 * self._pauses[slot])
        ]
        return not before.issuperset(self.silent)


class Teacher(NamedTuple):
    """The weights of a generator that stands in for some sites."""

    weights: Weights
    slots: Collection[int]
    known: Clusters | None
    """The images that need no replay, because the site has such images itself."""


@torch.no_grad()
def batches(
    generator: JointGenerator,
    teacher: Teacher,
    sizes_KS: Tensor,
    count: int,
    rng: np.random.Generator,
) -> list[ReplayBatch]:
    """Prepares the replay batches of `count` iterations, on the images of the teacher's sites."""
    slots, sizes_KS, like = torch.tensor([*teacher.slots]), sizes_KS.cpu(), teacher.weights["style"]
    # Every site gets as much replay, and its rare classes get more than their share.
    counts_KS = sizes_KS.maximum(sizes_KS * generator.POOL_SIZE / generator.SHARE)
    chances_KS = counts_KS[:, slots].sqrt().numpy().astype(float)
    chances = (chances_KS / chances_KS.sum(0)).ravel()
    drawn = torch.from_numpy(rng.choice(len(chances), count * _POINTS, p=chances / chances.sum()))
    labels, slots = drawn // len(slots), slots[drawn % len(slots)]
    slots = slots.masked_fill(sizes_KS[labels, slots] < 0, generator.SLOTS)
    labels, slots = to_device(torch.stack([labels, slots]), like.device).unbind()
    starts, others, errors = normal(rng, 3, len(drawn), generator.described, like=like)
    descriptions = generator.draw(teacher.weights, starts, labels, slots)
    times, codes = times_of(rng, len(drawn), starts), generator.codes(labels, slots)
    points = torch.lerp(others, descriptions, times)
    velocities = generator.velocity(teacher.weights, points, times, codes)
    flow = Flow(points, times, codes, velocities + _SCATTER * errors)
    noise = normal(rng, len(drawn), generator.NOISE, like=starts)
    is_sound = are_sound(descriptions) & are_sound(flow.velocities_BD)
    is_new = is_sound if teacher.known is None else teacher.known.are_foreign(descriptions, labels)
    is_sound, is_new = torch.stack([is_sound, is_new]).cpu()
    is_shown = is_sound & is_new & (torch.arange(len(drawn)) % _POINTS < IMAGES)
    shown = _rows((noise, descriptions, labels), is_shown)
    images = shown[0]
    if is_shown.any():
        images = generator.decode(teacher.weights, *shown, with_masks=True)
    flows = map(Flow._make, _by_iteration(_rows(flow, is_sound), is_sound))
    pairs = zip(_by_iteration([*shown, images], is_shown), flows, strict=True)
    return [ReplayBatch._make((*of_images, of_flow)) for of_images, of_flow in pairs]


def _rows(tensors: Sequence[Tensor], is_kept: Tensor) -> list[Tensor]:
    rows = to_device(is_kept.nonzero().flatten(), tensors[0].device)
    return [one[rows] for one in tensors]


def _by_iteration(tensors: Sequence[Tensor], is_kept: Tensor) -> Iterator[tuple[Tensor, ...]]:
    """Divides the kept rows of some tensors among the iterations for which they were drawn."""
    counts = is_kept.view(-1, _POINTS).sum(1).tolist()
    return zip(*(torch.split(one, counts) for one in tensors), strict=True)
