"""Keeps a site's training of a `joint-` model from undoing what the other sites have taught it.

The prior knows which descriptions the other sites have. A site draws some, and trains the generator
to treat them as a *teacher* does. For sites that are training, the teacher is the generator at the
start of the round, and only images unlike the site's own are replayed. For sites that have
fallen silent, it is a copy of the generator from the time when a site last fell silent.

Shape letters: B batch, D description, K classes, S slots, Z noise.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan._devices import to_device
from p2pgan.gan.sites._joint.networks import JointGenerator, Weights
from p2pgan.gan.sites._joint.prior import Clusters, Flow, normal, times_of

PLANNED: Final = 8
"""The iterations whose replay batches are prepared at once."""

_PAUSE_MAX: Final = 256
"""The longest pause, in iterations, that a site is expected to repeat."""

IMAGES, _POINTS = 2, 16
"""The images, and the points of the prior's flow, that are replayed in an iteration."""


class ReplayBatch(NamedTuple):
    """What the generator should go on making in one iteration. It may hold no image."""

    noise_BZ: Tensor
    descriptions_BD: Tensor
    labels_B: Tensor
    images: Tensor
    flow: Flow

    def loss(self, generator: JointGenerator, made: Tensor) -> Tensor:
        """Returns how far the images that the generator has `made` are from the replay batch's."""
        _, contrast = generator.tone(self.descriptions_BD)
        errors = (made - self.images).abs() * (generator.CONTRAST / contrast)
        return errors.mean() * len(errors) / IMAGES


class Attendance:
    """Tells from the other sites' clocks which of them are still training."""

    STATE = ("_clocks", "_moved_at", "_pauses", "silent")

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
            if now - self._moved_at[slot] >= max(self.patience, 2 * self._pauses[slot])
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
    starts, others = normal(rng, 2, len(drawn), generator.described, like=like)
    descriptions = generator.draw(teacher.weights, starts, labels, slots)
    times, codes = times_of(rng, len(drawn), starts), generator.codes(labels, slots)
    points = torch.lerp(others, descriptions, times)
    flow = Flow(points, times, codes, generator.velocity(teacher.weights, points, times, codes))
    noise = normal(rng, len(drawn), generator.NOISE, like=starts)
    is_shown = torch.arange(len(drawn)) % _POINTS < IMAGES
    if teacher.known is not None:
        is_shown &= teacher.known.are_foreign(descriptions, labels).cpu()
    rows = to_device(is_shown.nonzero().flatten(), like.device)
    shown = noise[rows], descriptions[rows], labels[rows]
    images = generator.decode(teacher.weights, *shown) if is_shown.any() else noise[rows]
    counts = is_shown.view(count, -1).sum(1).tolist()
    flows = map(Flow._make, zip(*(torch.split(part, _POINTS) for part in flow), strict=True))
    parts = [torch.split(part, counts) for part in (*shown, images)]
    return [*map(ReplayBatch._make, zip(*parts, flows, strict=True))]
