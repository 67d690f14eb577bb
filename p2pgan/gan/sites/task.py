"""The training step of the site models, with ordinary modules and autograd.

A node begins with a short warm-up, in which the generator learns the rough look of each group by
regression on pixels. After it, the generator plays against the discriminator's heads, and also
minimizes the energy distance between a real and a generated batch, which keeps its images varied.

Shape letters: B batch, C H W image, A axes of a cluster.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan import optional
from p2pgan.gan.hardware import arithmetic, has_bfloat16
from p2pgan.gan.losses import Curve, Loss
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites.groups import Groups, SizeTable
from p2pgan.gan.sites.networks import VIEW, SiteDiscriminator, SiteGenerator, views_of
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed

_WARM_UP: Final = 128
"""The number of warm-up iterations. It is a power of two, so its fractions add up exactly."""

_PLACE_SHARE: Final = 0.95
"""The correlation between a latent and an image's coordinates in its cluster during warm-up."""

_PIXEL_WEIGHT, _ENERGY_WEIGHT, _LESSON_WEIGHT = 20.0, 15.0, 60.0
_ZOOM, _SHIFT = 0.4, 6
_FEATURE_SCALES: Final = (0.29, 0.39, 0.4)
"""The factors that scale the pretrained network's three stages to a mean square of about 1."""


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
            networks = (
                optional.module_game.Bound(block.generator),
                optional.module_game.Bound(block.critics.player),
            )
            sizes = networks[0].module.get_buffer("sizes")
            self.table.write(sizes, self.nodes[index], self.groups[index].sizes_KJ)
            warming = (1 - float(networks[1].module.get_buffer("warmth"))) * _WARM_UP
            losses = [
                self._iterate(block, feed, index, networks, is_warming=step < warming)
                for step in range(iterations)
            ]
        return Losses.mean_of(losses)

    def _iterate(
        self,
        block: Block,
        feed: Feed,
        index: int,
        networks: "tuple[optional.module_game.Bound, optional.module_game.Bound]",
        *,
        is_warming: bool,
    ) -> tuple[Tensor, Tensor]:
        """Runs one iteration, and returns the discriminator's and the generator's loss."""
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
        if is_warming:
            discriminator.warmth.add_(1 / _WARM_UP)
            # The first latents tell roughly where the image lies in its cluster.
            share_BA, along_BA = _PLACE_SHARE * (places_BA != 0), noise[:, : places_BA.shape[1]]
            along_BA.mul_((1 - share_BA**2).sqrt()).add_(share_BA * places_BA)
            with arithmetic(self.precision, real.device):
                loss_g = _PIXEL_WEIGHT * (generator.decode(noise, code) - real).abs().mean()
            loss_d = real.new_zeros(())
        else:
            with arithmetic(self.precision, real.device):
                fake = generator.decode(noise, code)
            loss_d, loss_g = self._play(block, feed, judged_by, (real, fake), code)
        kept = real.new_zeros(())
        if self.lessons:
            *lesson, weight = self.lessons.pop()
            noise, code, wanted = (part.clone().to(real, non_blocking=True) for part in lesson)
            with arithmetic(self.precision, real.device):
                kept = (
                    _LESSON_WEIGHT * weight * (generator.decode(noise, code) - wanted).abs().mean()
                )
        made_by.descend(loss_g + kept)
        with torch.inference_mode():
            block.generator.correct()
            block.critics.player.correct()
            block.generator.follow()
        return loss_d.detach(), loss_g.detach()

    def _play(
        self,
        block: Block,
        feed: Feed,
        judge: "optional.module_game.Bound",
        images: tuple[Tensor, Tensor],
        code: Tensor,
    ) -> tuple[Tensor, Tensor]:
        """Takes a discriminator step, and returns the discriminator's and the generator's loss."""
        shown, count = torch.stack(images), len(code)
        if (ada := block.augmenter) is not None:
            shown = torch.cat([ada.draw(one, feed.proportions)(one) for one in shown[:, None]])
        with arithmetic(self.precision, code.device):
            views = _augmented(shown, feed.host_proportions or feed.proportions)
            real = self._features([view[0].detach() for view in views])
            fake = self._features([view[1] for view in views])
            both = [torch.cat([one, other.detach()]) for one, other in zip(real, fake, strict=True)]
            logits = judge.module(both, code.repeat(2, 1))
        loss_d = _total(self.loss.real, [each[:count] for each in logits])
        loss_d = loss_d + _total(self.loss.fake, [each[count:] for each in logits])
        judge.descend(loss_d)
        if ada is not None:
            ada.adapt(torch.cat(logits, 1)[:count].detach().mean(1)[None])
        with arithmetic(self.precision, code.device):
            loss_g = _total(self.loss.fooling, judge.module(fake, code))
        loss_g = loss_g + _ENERGY_WEIGHT * _energy_distance(*images, 16)
        for pair in zip(real, fake, strict=True) if self.backbone else ():
            loss_g = loss_g + _ENERGY_WEIGHT * _energy_distance(*pair, 4) / len(views)
        return loss_d, loss_g

    def _features(self, views: Sequence[Tensor]) -> list[Tensor]:
        """Returns the discriminator's inputs: the images' pretrained features, or their pixels."""
        if self.backbone is None:
            return [view.contiguous(memory_format=torch.channels_last) for view in views]
        return [
            maps * scale
            for view in views
            for maps, scale in zip(self.backbone.stages(view), _FEATURE_SCALES, strict=True)
        ]


def _total(curve: Curve, logits: Sequence[Tensor]) -> Tensor:
    return torch.stack([curve.value(of_head).mean() for of_head in logits]).sum()


def _augmented(images: Tensor, uniforms: Iterator[Tensor]) -> list[Tensor]:
    """Returns randomly zoomed and shifted views of real and generated images `(2, B, C, H, W)`.

    Both batches get the same transformation. The first view shows most of the image, resized. Large
    images get a second view, a crop at full resolution. Without augmentation the generator finds
    patterns that fool the discriminator's frozen feature network without looking real.
    """
    views, side = [], images.shape[-1]
    for number in range(views_of(side)):
        zoom, down, across = (float(next(uniforms)[0, 0]) for _ in range(3))
        wanted, whole = side if number else int(VIEW * (1 + _ZOOM * zoom)), images.flatten(0, 1)
        if wanted != side:
            whole = functional.interpolate(whole, wanted, mode="bilinear", antialias=wanted < side)
        padded = functional.pad(whole, [_SHIFT] * 4, mode="reflect")
        top, left = (int(share * (wanted + 2 * _SHIFT - VIEW + 1)) for share in (down, across))
        views.append(torch.unflatten(padded[..., top : top + VIEW, left : left + VIEW], 0, (2, -1)))
    return views


def _energy_distance(real: Tensor, fake: Tensor, side: int) -> Tensor:
    """Returns a loss that pulls generated samples toward real ones, and apart from each other.

    The inputs are images or feature maps, which are first pooled to `side` x `side`. The loss is
    the energy distance up to a constant, divided by the mean distance between real samples.
    """
    x, y = (functional.adaptive_avg_pool2d(maps.float(), side).flatten(1) for maps in (real, fake))
    between, among_real, among_fake = (
        torch.cdist(a, b, compute_mode="donot_use_mm_for_euclid_dist")
        for a, b in ((x, y), (x, x), (y, y))
    )
    pairs = len(x) * (len(x) - 1)
    return (2 * between.mean() - among_fake.sum() / pairs) / (among_real.sum() / pairs + 1e-3)
