"""The training steps of the `projected-` and `pixel-` models, whose generator all sites average.

A node begins with a short warm-up, in which the generator learns the rough look of each group by
regression on pixels: each real image is *paired* with a latent that describes it. After that, the
generator plays against the discriminator's heads, and also minimizes the energy distance between a
real and a generated batch, which keeps its images varied. Pairing goes on at first, for a
shrinking share of each batch.

Shape letters: B batch, C H W image, A axes of a cluster.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.hardware import arithmetic, has_bfloat16
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites._shared.distances import (
    energy_distance,
    relative_errors,
    roughness_distance,
    total,
)
from p2pgan.gan.sites._shared.features import Features, augmented, fitted_whitening
from p2pgan.gan.sites.groups import Groups, SizeTable
from p2pgan.gan.sites.networks import SiteDiscriminator, SiteGenerator
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed

_WARM_UP: Final = 256
"""The number of warm-up iterations. It is a power of two, so its fractions add up exactly."""

_PLACE_SHARE: Final = 0.95
"""The correlation between a latent and the coordinates of its paired image in their cluster."""

_PAIRED_PASSES: Final = 80
"""The passes over a node's images after which none is paired. Pairs speed up early training, but in
the long run they would teach the generator its images by heart."""

_BASIC_AXES: Final = 12
"""The number of coordinates that describe an image in the basic step; see `SiteTask.shards`."""

_WARM_UP_WEIGHT, _PAIR_WEIGHT, _ROUGHNESS_WEIGHT = 20.0, 40.0, 15.0
_ENERGY_WEIGHT, _REPLAY_WEIGHT = 15.0, 60.0


@dataclass(frozen=True, kw_only=True)
class SiteTask:
    """Trains the `projected-*` and `pixel-*` models with autograd, one node at a time."""

    nodes: Sequence[str]
    groups: Sequence[Groups]
    table: SizeTable
    loss: Loss
    backbone: resnet.ResNetFeatures | None
    """The frozen network whose features the discriminator sees; `None` if it sees pixels."""
    precision: str = "float32"
    lessons: list[tuple[Tensor, Tensor, Tensor, float]] = field(default_factory=list)
    """The distillation targets of each coming iteration: noise, codes, target images and a
    weight."""
    images: np.ndarray = field(default_factory=lambda: np.empty(0))
    shards: Sequence[np.ndarray] = ()
    """Each node's indices into the uint8 `images`. If empty, nodes take the *basic step*, which
    has half the warm-up, and no later pairs, roughness distance or whitening."""
    _whitenings: dict[int, list[tuple[Tensor, Tensor]]] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        weight = self.backbone and self.backbone.first.weight
        if weight is not None and self.precision == "bfloat16" and has_bfloat16(weight.device):
            cast(nn.Module, self.backbone).bfloat16()  # once, and not in every pass

    @torch.no_grad()
    def rehearse(
        self, teachers: Sequence[nn.Module], iterations: int, batch: int, rng: np.random.Generator
    ) -> None:
        """Prepares distillation targets for the next `iterations` training iterations.

        `teachers` are the generators of data owners (sites) that are not training. The trained
        generator is pushed to make the same image as a teacher from the same latent, so it does not
        forget those sites although it lacks their data.
        """
        self.lessons.clear()
        for step in range(iterations if teachers else 0):
            teacher = teachers[step % len(teachers)]
            assert isinstance(teacher, SiteGenerator)
            normal = rng.standard_normal((batch, teacher.CHOOSERS + teacher.NOISE), np.float32)
            latents = functional.pad(torch.from_numpy(normal), (0, teacher.classes))
            noise = torch.from_numpy(normal[:, teacher.CHOOSERS :])
            code = teacher.code(teacher.groups(latents))
            self.lessons.append((noise, code, teacher.decode(noise, code), len(teachers)))

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,) = nodes
        with torch.inference_mode(False), torch.enable_grad():
            networks = Bound(block.generator), Bound(block.critics.player)
            sizes = networks[0].module.get_buffer("sizes")
            self.table.write(sizes, self.nodes[index], self.groups[index].sizes_KJ)
            warming = (1 - float(networks[1].module.get_buffer("warmth"))) * self._warm_up
            # The discriminator's steps count the iterations since the warm-up.
            first = -math.ceil(warming) if warming > 0 else block.critics.player.steps
            losses = [
                self._iterate(block, feed, index, networks, first + step)
                for step in range(iterations)
            ]
        return Losses.mean_of(losses)

    @cached_property
    def _frozen(self) -> Features:
        assert self.backbone is not None
        return Features(self.backbone)

    @property
    def _is_whitened(self) -> bool:
        """Whether nodes take the whitened step, and not the basic one."""
        return bool(self.shards)

    @property
    def _warm_up(self) -> int:
        return _WARM_UP if self._is_whitened else _WARM_UP // 2

    def _iterate(
        self, block: Block, feed: Feed, index: int, networks: tuple[Bound, Bound], step: int
    ) -> tuple[Tensor, Tensor]:
        """Runs one iteration, and returns the discriminator's and the generator's loss.

        `step` counts from the end of the warm-up, and is negative during it.
        """
        made_by, judged_by = networks
        generator, discriminator = made_by.module, judged_by.module
        assert isinstance(generator, SiteGenerator)
        assert isinstance(discriminator, SiteDiscriminator)
        batch, latents, _ = next(feed.real), next(feed.latents), next(feed.latents)
        real, noise = batch.images[0], latents.z_NBZ[0, :, : generator.NOISE].clone()
        labels = batch.labels_NB[0] * bool(generator.classes)
        clusters, places_BA = self.groups[index].locate(real, labels)
        _, slots, per_slot = self.table.shape
        slot = self.table.slot(self.nodes[index])
        code = generator.code((labels * slots + slot) * per_slot + clusters)
        # The first latents of a paired image tell roughly where it lies in its cluster.
        paired = self._paired(index, step, len(real))
        places_BA = places_BA[:paired, : None if self._is_whitened else _BASIC_AXES]
        share_BA, along_BA = _PLACE_SHARE * (places_BA != 0), noise[:paired, : places_BA.shape[1]]
        along_BA.mul_((1 - share_BA**2).sqrt()).add_(share_BA * places_BA)
        with arithmetic(self.precision, real.device):
            fake = generator.decode(noise, code)
        errors = relative_errors(real, fake) if self._is_whitened else fake - real
        if step < 0:
            discriminator.warmth.add_(1 / self._warm_up)
            loss_d, loss_g = real.new_zeros(()), _WARM_UP_WEIGHT * errors.abs().mean()
        else:
            loss_d, loss_g = self._play(block, feed, (index, judged_by), (real, fake), code)
        if step >= 0 and self._is_whitened:
            loss_g = loss_g + _ROUGHNESS_WEIGHT * roughness_distance(real, fake)
            lengths = torch.linalg.vector_norm(errors[:paired].flatten(1), dim=1)
            loss_g = loss_g + _PAIR_WEIGHT * lengths.sum() / (len(real) * real[0].numel() ** 0.5)
        kept = real.new_zeros(())
        if self.lessons:
            *replayed, weight = self.lessons.pop()
            noise, code, wanted = (part.clone().to(real, non_blocking=True) for part in replayed)
            with arithmetic(self.precision, real.device):
                made = generator.decode(noise, code)
                kept = _REPLAY_WEIGHT * weight * (made - wanted).abs().mean()
        made_by.descend(loss_g + kept)
        with torch.inference_mode():
            block.generator.correct()
            block.critics.player.correct()
            block.generator.follow()
        return loss_d.detach(), loss_g.detach()

    def _paired(self, index: int, step: int, batch: int) -> int:
        """Returns how many images of a batch the generator must reproduce in this step."""
        if step < 0:
            return batch
        if not self._is_whitened:
            return 0
        passes = step * batch / len(self.shards[index])
        return max(0, math.ceil(batch * (1 - passes / _PAIRED_PASSES)))

    def _play(
        self,
        block: Block,
        feed: Feed,
        node: tuple[int, Bound],
        images: tuple[Tensor, Tensor],
        code: Tensor,
    ) -> tuple[Tensor, Tensor]:
        """Takes a discriminator step, and returns the discriminator's and the generator's loss.

        `node` holds the node's index and its discriminator.
        """
        (index, judge), shown, count = node, torch.stack(images), len(code)
        if (ada := block.augmenter) is not None:
            shown = torch.cat([ada.draw(one, feed.proportions)(one) for one in shown[:, None]])
        with arithmetic(self.precision, code.device):
            views = augmented(shown, feed.host_proportions or feed.proportions)
            real = self._features([view[0].detach() for view in views])
            fake = self._features([view[1] for view in views])
            seen_real, seen_fake = (self._whitened(index, maps) for maps in (real, fake))
            both = [torch.cat([a, b.detach()]) for a, b in zip(seen_real, seen_fake, strict=True)]
            logits = judge.module(both, code.repeat(2, 1))
        loss_d = total(self.loss.real, [each[:count] for each in logits])
        loss_d = loss_d + total(self.loss.fake, [each[count:] for each in logits])
        judge.descend(loss_d)
        if ada is not None:
            ada.adapt(torch.cat(logits, 1)[:count].detach().mean(1)[None])
        with arithmetic(self.precision, code.device):
            loss_g = total(self.loss.fooling, judge.module(seen_fake, code))
        loss_g = loss_g + _ENERGY_WEIGHT * energy_distance(*images, 16)
        if self.backbone is not None:
            for pair in zip(real, fake, strict=True):
                loss_g = loss_g + _ENERGY_WEIGHT * energy_distance(*pair, 4) / len(views)
        return loss_d, loss_g

    def _features(self, views: Sequence[Tensor]) -> list[Tensor]:
        """Returns the images' pretrained features, or their pixels if there is no such network."""
        if self.backbone is None:
            return [view.contiguous(memory_format=torch.channels_last) for view in views]
        return [maps for view in views for maps in self._frozen(view)]

    def _whitened(self, index: int, features: list[Tensor]) -> list[Tensor]:
        """Whitens features by the statistics of a node's own images, which it never sends."""
        if self.backbone is None or not self._is_whitened:
            return features
        if index not in self._whitenings:
            self._whitenings[index] = fitted_whitening(
                self._features, self.images, self.shards[index], features[0].device
            )
        pairs = zip(features, self._whitenings[index], strict=True)
        return [functional.conv2d(maps, *weights) for maps, weights in pairs]
