"""The training step of the `parts-` models, in which each site trains its own part.

A site begins with a short warm-up, in which its part learns the rough look of each group by
regression on pixels: each real image is *paired* with a latent that describes it. After that, the
part minimizes the sum of the losses in `WEIGHTS`, and pairing goes on for a shrinking share of each
batch. In the long run it would teach the part its images by heart, so *twins* then take its place:
every image of a batch gets a second one of its group, and the losses are those in `TWIN_WEIGHTS`.

The weights that a site trains stay in its `Site`. The shared generator holds their moving average.

Shape letters: B batch, C H W image, A axes of a cluster, Z latent.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.rotation import Carried
from p2pgan.gan.sites._parts.site import Site
from p2pgan.gan.sites._shared.distances import (
    energy_distance,
    relative_errors,
    roughness_distance,
    total,
    twin_distance,
)
from p2pgan.gan.sites._shared.features import Features, augmented, fitted_whitening
from p2pgan.gan.sites._shared.lanes import Gradients, Lanes, lanes_on
from p2pgan.gan.sites.groups import Groups, SizeTable
from p2pgan.gan.sites.networks import views_of
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Batch, Block, Feed
from p2pgan.pixels import to_float

WEIGHTS: Final = {
    "fooling": 1.0,  # the discriminator's heads take the images for real
    "pixel energy": 15.0,  # thumbnails vary as much as the real ones
    "feature energy": 15.0,  # and so do their features
    "roughness": 15.0,  # neighboring pixels differ as much as in real images
    "paired pixels": 40.0,  # a paired image has the pixels of its real one
    "paired features": 10.0,  # and its whitened features
}
"""The weight of each of the generator's losses while images are paired."""

TWIN_WEIGHTS: Final = {"fooling": 1.0, "pixel energy": 1.5, "feature energy": 1.5, "roughness": 3.0}
"""The weights after that, when the energies compare the spread within each group."""

_TWIN_RATE: Final = 0.5
"""The share of its learning rate that a part keeps when the pairs have ended."""

_WARM_UP_WEIGHT: Final = 20.0
_PLACE_SHARE: Final = 0.95
"""The correlation between a latent and the coordinates of its paired image in their cluster."""


class _Drawn(NamedTuple):
    """The random inputs of one iteration."""

    real: Tensor
    labels_B: Tensor
    noise: Tensor
    uniforms: list[Tensor]
    """The zoom and the shifts of up to two views."""
    paired: int
    """How many images are paired. If none is, the second half of the batch holds the twins."""


class _Seen(NamedTuple):
    """The frozen network's feature maps of a batch, before and after whitening."""

    maps: list[Tensor]
    whitened: list[Tensor]


@dataclass(kw_only=True)
class PartsTask:
    """Trains the `parts-` models with autograd, one node at a time."""

    nodes: Sequence[str]
    groups: Sequence[Groups]
    shards: Sequence[np.ndarray]
    """Each node's indices into the uint8 `images`."""
    images: np.ndarray
    labels: np.ndarray
    generator: PartsGenerator
    """The generator's layout and arithmetic. Its own weights are not used."""
    table: SizeTable
    given: Parts | None
    """The parts of the checkpoint that the run starts from."""
    is_rotation: bool
    """Whether neighbors swap their discriminators, and with them their parts."""
    is_deep: bool
    """Whether the model is a `-deep` one, whose heads judge three whole stages."""
    frozen: Features
    loss: Loss
    rate: float
    precision: str

    def __post_init__(self) -> None:
        new_site = partial(Site, self.generator, is_rotation=self.is_rotation, is_deep=self.is_deep)
        self.sites = [
            new_site(self.table.slot(node), groups, shard)
            for node, groups, shard in zip(self.nodes, self.groups, self.shards, strict=True)
        ]

    def remember(self, node: int) -> bytes:
        """Returns the weights that a node trains, and the state of their optimizers."""
        return packed(self.sites[node])

    def recall(self, node: int, state: bytes) -> None:
        """Restores a node from the result of `remember`."""
        if state:
            restored(self.sites[node], unpacked(state, self.sites[node].mean_P.device))

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,) = nodes
        site, rotation = self.sites[index], self.sites[index].rotation
        weights, ages, *tables = (tensor[0] for tensor in block.generator.tensors)
        parts = Parts(weights.view(len(ages), -1), ages, *tables)
        carried = Carried.of([tensor[0] for tensor in block.critics.player.tensors])
        if not site.whitening:  # the first round since the process has started
            site.begin(parts, self.given)
            site.find_backgrounds(self.images, self.labels)
        if rotation is not None:
            site.take(rotation.unpack(carried, site.handed(), parts))
        with (
            torch.inference_mode(False),
            torch.enable_grad(),
            lanes_on(ages.device, iterations) as lanes,
        ):
            judge = Bound(block.critics.player)
            if not site.whitening:
                site.whitening = fitted_whitening(
                    self._features, self.images, site.shard, ages.device
                )
            feed = replace(feed, real=self._batches(site, feed))
            losses: list[tuple[Tensor, Tensor]] = []
            while left := iterations - len(losses):
                losses += self._iterate(site, judge, feed, lanes, min(left, lanes.width))
        site.publish(parts)
        self.table.write(parts.sizes_KSJ, self.nodes[index], site.offered_KJ)
        if rotation is not None:
            rotation.pack(carried, site.handed())
        return Losses.mean_of(losses)

    def _batches(self, site: Site, feed: Feed) -> Iterator[Batch]:
        """Yields the feed's batches, with only images of the groups that the site's part makes."""
        places = site.images_of_part(self.images, self.labels)
        if places is None:
            yield from feed.real
            return
        rng, order = _rng_from(feed), places[:0]
        for batch in feed.real:
            count = batch.images.shape[1]
            while len(order) < count:
                order = np.concatenate([order, rng.permutation(places)])
            chosen, order = order[:count], order[count:]
            images = torch.from_numpy(to_float(self.images[chosen])).to(batch.images)
            yield Batch(
                images[None], torch.from_numpy(self.labels[chosen]).to(batch.labels_NB)[None]
            )

    def _iterate(
        self, site: Site, judge: Bound, feed: Feed, lanes: Lanes, count: int
    ) -> list[tuple[Tensor, Tensor]]:
        """Runs `count` iterations at once, and returns both networks' losses in each.

        All their gradients are computed at the same weights, and then applied in turn.
        """
        draws = [self._drawn(site, feed) for _ in range(count)]
        found = lanes.run([partial(self._gradients, site, judge, drawn) for drawn in draws])
        for gradients in found:
            if gradients.of_judge:
                judge._step(gradients.of_judge)
        rate = self.rate if draws[0].paired else _TWIN_RATE * self.rate
        site.descend([gradients.of_generator for gradients in found], rate, lanes)
        return [(gradients.loss_d, gradients.loss_g) for gradients in found]

    def _drawn(self, site: Site, feed: Feed) -> _Drawn:
        """Takes one iteration's inputs from the feed, which may reuse its tensors for the next."""
        batch, uniforms = next(feed.real), []
        real, labels_B = batch.images[0].clone(), batch.labels_NB[0] * bool(self.generator.classes)
        noises = [next(feed.latents).z_NBZ[0, :, : PartsGenerator.NOISE].clone() for _ in range(2)]
        if not site.is_warming_up:
            uniforms = [next(feed.host_proportions or feed.proportions) for _ in range(6)]
        if paired := site.paired(len(real)):
            return _Drawn(real, labels_B, noises[0], uniforms, paired)
        members, rng = site.members(self.images, self.labels), _rng_from(feed)
        groups = site.groups_of(real, labels_B).tolist()
        # An image that lies exactly between two groups may find its own one empty.
        twins = [rng.choice(members[one] if len(members[one]) else site.shard) for one in groups]
        real = torch.cat([real, torch.from_numpy(to_float(self.images[twins])).to(real)])
        labels_B = torch.cat([labels_B, torch.from_numpy(self.labels[twins]).to(labels_B)])
        return _Drawn(real, labels_B, torch.cat(noises), uniforms, 0)

    def _gradients(self, site: Site, judge: Bound, drawn: _Drawn) -> Gradients:
        real, trained = drawn.real, [*site.tensors.values()]
        fake, code = self._made(site, drawn)
        if site.is_warming_up:
            loss_g = _WARM_UP_WEIGHT * relative_errors(real, fake).abs().mean()
            of_part = torch.autograd.grad(loss_g, trained)
            return Gradients(real.new_zeros(()), (), loss_g.detach(), of_part)
        of_real, of_fake = (self._seen(site, images, drawn.uniforms) for images in (real, fake))
        with arithmetic(self.precision, real.device):
            losses = {"fooling": total(self.loss.fooling, judge.module(of_fake.whitened, code))}
        losses |= _distances(real, fake, of_real, of_fake, drawn.paired)
        weights = WEIGHTS if drawn.paired else TWIN_WEIGHTS
        loss_g = torch.stack([weights[name] * value for name, value in losses.items()]).sum()
        of_part = torch.autograd.grad(loss_g, trained)
        return Gradients(*self._judged(judge, of_real, of_fake, code), loss_g.detach(), of_part)

    def _made(self, site: Site, drawn: _Drawn) -> tuple[Tensor, Tensor]:
        """Returns a generated image for each real one, and the codes of their groups."""
        real, labels_B = drawn.real, drawn.labels_B
        clusters_B, places_BA = site.groups.locate(real, labels_B)
        groups_B = labels_B * site.groups.sizes_KJ.shape[1] + clusters_B
        code, paired = site.codes[groups_B], drawn.paired
        # Along its group's axes, the latent of a paired image tells roughly where that image lies.
        noise, axes_BZA = drawn.noise.clone(), site.latent_axes[groups_B[:paired]]
        along_BA = torch.einsum("bz,bza->ba", noise[:paired], axes_BZA)
        wanted_BA = (1 - _PLACE_SHARE**2) ** 0.5 * along_BA + _PLACE_SHARE * places_BA[:paired]
        noise[:paired] += torch.einsum("ba,bza->bz", wanted_BA - along_BA, axes_BZA)
        with arithmetic(self.precision, real.device):
            return self.generator.decode(site.tensors, noise, code), code

    def _features(self, views: Sequence[Tensor]) -> list[Tensor]:
        stages = self.frozen if self.is_deep else self.frozen.light
        with arithmetic(self.precision, views[0].device):
            return [maps for view in views for maps in stages(view)]

    def _seen(self, site: Site, images: Tensor, draws: Sequence[Tensor]) -> _Seen:
        """Returns the features of some images, zoomed and shifted by the numbers `draws`."""
        with arithmetic(self.precision, images.device):
            maps = self._features([view[0] for view in augmented(images[None], iter(draws))])
            pairs = zip(maps, site.whitening, strict=True)
            return _Seen(maps, [functional.conv2d(one, *weights) for one, weights in pairs])

    def _judged(
        self, judge: Bound, real: _Seen, fake: _Seen, code: Tensor
    ) -> tuple[Tensor, Sequence[Tensor]]:
        """Returns the discriminator's loss, and its gradients."""
        pairs, count = zip(real.whitened, fake.whitened, strict=True), len(code)
        with arithmetic(self.precision, code.device):
            logits = judge.module([torch.cat([a, b.detach()]) for a, b in pairs], code.repeat(2, 1))
        loss_d = total(self.loss.real, [each[:count] for each in logits])
        loss_d = loss_d + total(self.loss.fake, [each[count:] for each in logits])
        return loss_d.detach(), torch.autograd.grad(loss_d, judge.trained[:-1])  # not the parcel


def _rng_from(feed: Feed) -> np.random.Generator:
    """Returns a random generator that is seeded by the feed's next number."""
    uniform = float(next(feed.host_proportions or feed.proportions)[0, 0])
    return np.random.default_rng(int(uniform * 2**24))


def _distances(
    real: Tensor, fake: Tensor, of_real: _Seen, of_fake: _Seen, paired: int
) -> dict[str, Tensor]:
    """Returns the generator's losses that need no discriminator, by their names in `WEIGHTS`.

    The first `paired` generated images are meant to reproduce the real ones.
    """
    views, energy = views_of(real.shape[-1]), energy_distance if paired else twin_distance
    energies = [energy(*pair, 4) for pair in zip(of_real.maps, of_fake.maps, strict=True)]
    losses = {
        "pixel energy": energy(real, fake, 16),
        "feature energy": torch.stack(energies).sum() / views,
        "roughness": roughness_distance(real, fake),
    }
    if paired:
        lengths = relative_errors(real[:paired], fake[:paired]).flatten(1).norm(dim=1)
        losses["paired pixels"] = lengths.sum() / (len(real) * real[0].numel() ** 0.5)
        errors = [
            functional.l1_loss(made[:paired].float(), wanted[:paired].float())
            for wanted, made in zip(of_real.whitened, of_fake.whitened, strict=True)
        ]
        losses["paired features"] = torch.stack(errors).sum() * paired / (len(real) * views)
    return losses
