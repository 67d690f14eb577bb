"""What one site keeps between the rounds of a `parts-` model: its groups and the part it holds.

Shape letters: G groups of all classes, P values of a part, K classes, S slots, J clusters.
"""

import itertools
import math
from collections.abc import Sequence
from functools import partial
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan._moving_average import decay_of
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import SKETCH, PartsGenerator
from p2pgan.gan.sites._parts.rotation import Handed, Rotation
from p2pgan.gan.sites._parts.sketches import backgrounds_of, codes_of, latent_axes, sketches_of
from p2pgan.gan.sites._shared.ages import AGE_UNIT, WARM_UP
from p2pgan.gan.sites._shared.clusters import AT_ONCE
from p2pgan.gan.sites._shared.lanes import Lanes
from p2pgan.gan.sites._shared.shampoo import RmsProp, Shampoo, step_all
from p2pgan.gan.sites.groups import SIZE_UNIT, Groups
from p2pgan.pixels import to_float
from p2pgan.text.notes import note

PAIRED_MAX: Final = 1536
"""The iterations after which no image is paired."""

DEEP_PAIRED_MAX: Final = 400
"""The same in the `-deep` models, which rely on twins for the variety within a group."""

_PAIRED_PASSES: Final = 80
"""The passes over a site's images in which the share of paired images falls to 0."""

_MEAN_DECAY, _MEAN_EVERY = 0.9995, 4
"""The highest decay per iteration of the moving average, and the iterations between updates."""

_LOOKED_AT: Final = 1024
"""The most images of a class in which backgrounds are sought."""

_SAME_SKETCH: Final = 0.01
"""The distance below which two codes are taken for those of the same group."""

_DISPLACED: Final = (
    "the other nodes hold a part that this site has trained on other images, and the result will "
    "show those too; to be rid of them, start all nodes anew"
)
_NEW_CLASS: Final = (
    "this site has a class that its part of the generator began without, and a part that has "
    "trained learns hardly any new class, so the generator lacks this site's images of it; to "
    "learn them, start a new run or study with `--from`"
)
_ANEW: Final = (
    "a site's groups match no part of the checkpoint, so its part begins anew with the warm-up; "
    "that also happens to a class of over 2,000 images if the site's place or the seed has changed"
)


def paired_iterations(images: int, batch: int, *, is_deep: bool = False) -> int:
    """Returns after how many iterations a site with so many images changes from pairs to twins."""
    most = DEEP_PAIRED_MAX if is_deep else PAIRED_MAX
    return min(most, WARM_UP + math.ceil(_PAIRED_PASSES * images / batch))


class Site:
    """One site's groups, the weights that it trains, their optimizers and their moving average."""

    STATE = (
        "held",
        "makers_G",
        "iterations",
        "steps",
        "weights_P",
        "mean_P",
        "optimizers",
        "rotation",
    )

    def __init__(
        self,
        generator: PartsGenerator,
        slot: int,
        groups: Groups,
        shard: np.ndarray,
        *,
        is_rotation: bool,
        is_deep: bool = False,
    ) -> None:
        self.slot, self.groups, self.shard, self.is_deep = slot, groups, shard, is_deep
        self.codes, self.latent_axes = codes_of(groups), latent_axes(groups)
        self.rotation = (
            Rotation(slot, generator.slots, sketches_of(groups)) if is_rotation else None
        )
        self.held, self.iterations = slot, 0
        """The slot of the part that the site trains now, and the age of that part."""
        self.makers_G = torch.full_like(self.codes[:, 0], slot, dtype=torch.long)
        """The slot of the part that makes each of the site's groups."""
        values = len(generator.weights) // generator.slots
        self.weights_P, self.mean_P = groups.sizes_KJ.new_zeros(2, values)
        views = generator.tensors(self.weights_P)
        self.tensors = {name: one.detach().requires_grad_() for name, one in views.items()}
        self.optimizers = [
            RmsProp(tensor) if name.endswith(".bias") else Shampoo(tensor)
            for name, tensor in self.tensors.items()
        ]
        self.steps = 0
        """The optimizers' steps, which are fewer than `iterations` if the part was taken over."""
        self.whitening: list[tuple[Tensor, Tensor]] = []
        self.backgrounds = self.codes.new_zeros(len(self.codes), generator.BACKGROUND)
        self.offered_KJ = groups.sizes_KJ
        """The sizes of the groups that the generator samples."""
        self._is_used_G = groups.sizes_KJ.flatten() > 0
        self._members: list[np.ndarray] = []

    def begin(self, parts: Parts, given: Parts | None) -> None:
        """Chooses the weights that the site goes on with, when its process starts.

        `parts` is the node's generator, and `given` that of the checkpoint which the run starts
        from. After a crash, the shared copy of a part may have trained for longer than the site's.
        """
        self._withhold_late_classes(parts)
        age = parts.iterations()[self.held]
        if age > self.iterations:
            if self.is_displaced(parts):
                note(_DISPLACED, "this site's part")
            if not self.steps:
                self._keep_makers(parts)
            self._go_on(parts.weights_SP[self.held], age)
        elif self.steps or self.iterations:
            return
        elif given is not None:
            self._inherit(parts, given)
        else:
            self._go_on(parts.weights_SP[self.slot], 0)

    def _withhold_late_classes(self, parts: Parts) -> None:
        """Offers no class that was added to a trained part, since its samples would show others."""
        had_K, sizes_KJ = parts.sizes_KSJ[:, self.slot].gt(0).any(1), self.groups.sizes_KJ
        if had_K.any() and sizes_KJ[~had_K].any():
            note(_NEW_CLASS, "this site's images")
            if self.steps and sizes_KJ[had_K].any():
                self.offered_KJ = sizes_KJ * had_K[:, None]

    def is_displaced(self, parts: Parts) -> bool:
        """Returns whether the site's slot holds the groups of other images."""
        return _SAME_SKETCH <= self._distance(parts, self.slot) < math.inf

    def _inherit(self, parts: Parts, given: Parts) -> None:
        """Starts from the part of the earlier run's site that has the most similar groups.

        Unless that part has learned exactly these groups, the warm-up and the pairs begin anew.
        """
        gaps = [self._gap(given, slot) for slot in range(len(given.ages_S))]
        best = min(range(len(gaps)), key=lambda slot: (gaps[slot], slot != self.slot))
        is_learned = gaps[best] == 0 and not given.routes_KSJ[:, best].any()
        if best == self.slot and len(gaps) == len(parts.ages_S) and self._keep_makers(given):
            is_learned = True
            is_awaited_S = parts.ages_S == 0  # until their holders send newer ones
            parts.weights_SP[is_awaited_S] = given.weights_SP.to(self.codes)[is_awaited_S]
        if not is_learned:
            note(_ANEW, "--from")
        self._go_on(given.weights_SP[best], given.iterations()[best] if is_learned else 0)

    def _gap(self, parts: Parts, slot: int) -> float:
        """Returns how much the site's groups differ from those in a slot; 0 if they are equal."""
        sizes_G = parts.sizes_KSJ[:, slot].flatten().to(self.codes)
        miscount = float((sizes_G * SIZE_UNIT - self.groups.sizes_KJ.flatten()).abs().sum())
        gap = self._distance(parts, slot)
        return 0 if gap < _SAME_SKETCH and miscount < 1 else gap + _SAME_SKETCH

    def _distance(self, parts: Parts, slot: int) -> float:
        """Returns the mean distance from the site's sketches to the nearest ones in a slot."""
        sizes_G = parts.sizes_KSJ[:, slot].flatten().to(self.codes)
        if not (sizes_G > 0).any():
            return math.inf
        others = parts.codes_KSC[:, slot].reshape(len(self.codes), -1).to(self.codes)[sizes_G > 0]
        offsets = self.codes[self._is_used_G, None, :SKETCH] - others[:, :SKETCH]
        return float(offsets.norm(dim=2).amin(1).mean())

    def _keep_makers(self, parts: Parts) -> bool:
        """Leaves the groups with the parts that make them in `parts`, if the rotation can go on."""
        if self.rotation is None or self._gap(parts, self.slot):
            return False
        self.makers_G.copy_(parts.makers()[:, self.slot].flatten())
        return True

    def _go_on(self, part_P: Tensor, iterations: int) -> None:
        self.iterations = iterations
        self.weights_P.copy_(part_P)
        self.mean_P.copy_(part_P)

    def handed(self) -> Handed:
        """Returns the part that the site holds."""
        return Handed(self.held, self.weights_P, self.mean_P, self.iterations)

    def hold(self, part: Handed) -> None:
        """Goes on with another part."""
        self.held, self.iterations = part.slot, part.iterations
        self.weights_P.copy_(part.weights_P)
        self.mean_P.copy_(part.mean_P)

    def take(self, part: Handed | None) -> None:
        """Takes over `part` if there is one, and gives the held part the groups meant for it."""
        assert self.rotation is not None
        if part is not None:
            self.hold(part)
        if (plan_G := self.rotation.plan()) is not None:
            self.follow(plan_G)

    def follow(self, plan_G: Tensor) -> None:
        """Gives the held part the groups that `plan_G`, a slot for each group, means for it."""
        is_stray_G = ~torch.isin(self.makers_G, plan_G)  # left from a run with other pools
        self.makers_G[(plan_G == self.held) | is_stray_G] = self.held

    def publish(self, parts: Parts) -> None:
        """Writes the held part's moving average, and the site's routes and groups, into `parts`."""
        parts.weights_SP[self.held] = self.mean_P
        parts.ages_S[self.held] = self.iterations / AGE_UNIT
        parts.editions_S[self.slot] += 1 / AGE_UNIT
        routes_G = (self.makers_G - self.slot) % len(parts.ages_S)
        parts.routes_KSJ[:, self.slot] = routes_G.view(self.groups.sizes_KJ.shape)
        rows = torch.cat([self.codes, self.backgrounds], 1)
        parts.codes_KSC[:, self.slot] = rows.view(len(parts.codes_KSC), -1)

    def images_of_part(self, images: np.ndarray, labels: np.ndarray) -> np.ndarray | None:
        """Returns the indices of the images that the held part learns, or `None` for all."""
        is_held_G = self.makers_G == self.held
        if is_held_G[self._is_used_G].all():
            return None
        members = itertools.compress(self.members(images, labels), is_held_G.tolist())
        places: np.ndarray = self.shard[np.isin(self.shard, np.concatenate([[], *members]))]
        return places if len(places) else None

    def members(self, images: np.ndarray, labels: np.ndarray) -> list[np.ndarray]:
        """Returns the indices of the site's images in each of its groups."""
        if not self._members:
            self._members = self._divided(self.shard, images, labels)
        return self._members

    def find_backgrounds(self, images: np.ndarray, labels: np.ndarray) -> None:
        """Sets the groups' backgrounds, from some of the site's images of each class."""
        of_classes = (
            self.shard[labels[self.shard] == one] for one in np.unique(labels[self.shard])
        )
        places = np.concatenate([own[:: -(-len(own) // _LOOKED_AT)] for own in of_classes])
        found = backgrounds_of(images, self._divided(places, images, labels))
        self.backgrounds = found.to(self.codes)

    def _divided(
        self, places: np.ndarray, images: np.ndarray, labels: np.ndarray
    ) -> list[np.ndarray]:
        """Returns those of the indices `places` whose images are in each group."""
        found = []
        for some in np.split(places, range(AT_ONCE, len(places), AT_ONCE)):
            real = torch.from_numpy(to_float(images[some])).to(self.codes)
            found.append(self.groups_of(real, torch.from_numpy(labels[some]).to(self.makers_G)))
        groups = torch.cat(found).cpu().numpy()
        return [places[groups == group] for group in range(len(self.codes))]

    def groups_of(self, real: Tensor, labels_B: Tensor) -> Tensor:
        """Returns the group of each image."""
        return labels_B * self.groups.sizes_KJ.shape[1] + self.groups.locate(real, labels_B)[0]

    @property
    def is_warming_up(self) -> bool:
        return self.iterations < WARM_UP

    def paired(self, batch: int) -> int:
        """Returns how many images of the next batch the part must reproduce."""
        if self.iterations >= paired_iterations(len(self.shard), batch, is_deep=self.is_deep):
            return 0
        passes = max(0, self.iterations - WARM_UP) * batch / len(self.shard)
        return math.ceil(batch * (1 - passes / _PAIRED_PASSES))

    def descend(self, gradients: Sequence[Sequence[Tensor]], rate: float, lanes: Lanes) -> None:
        """Takes an optimizer step with each of the `gradients`, and updates the moving average."""

        @torch.no_grad()
        def step(some: slice) -> None:
            for number, of_step in enumerate(gradients, self.steps + 1):
                optimizers = self.optimizers[some]
                step_all(optimizers, of_step[some], [rate] * len(optimizers), number)

        # The dense layers have about half of the arithmetic.
        lanes.run([partial(step, slice(4)), partial(step, slice(4, None))])
        for _ in gradients:
            self.iterations, self.steps = self.iterations + 1, self.steps + 1
            if self.iterations % _MEAN_EVERY == 0:
                decay = decay_of(_MEAN_DECAY, self.iterations, _MEAN_EVERY)
                self.mean_P.lerp_(self.weights_P, 1 - decay)
