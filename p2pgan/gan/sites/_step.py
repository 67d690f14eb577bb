"""The training step of the `parts-` models, in which each site trains its own part.

A site begins with a short warm-up, in which its part learns the rough look of each group by
regression on pixels: each real image is *paired* with a latent that describes it. After that, the
part minimizes the sum of the losses in `WEIGHTS`. Pairing goes on for a shrinking share of each
batch, because in the long run it would teach the part its images by heart.

The weights that a site trains stay in its `_Site`. The shared generator holds their running mean.

Shape letters: B batch, C H W image, A axes of a cluster, P values of a part.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeVar

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.sites._distances import energy_distance, relative_errors, roughness_distance, total
from p2pgan.gan.sites._features import Features, augmented, fitted_whitening
from p2pgan.gan.sites._generator import PartsGenerator
from p2pgan.gan.sites._parts import AGE_UNIT, Parts
from p2pgan.gan.sites._shampoo import RmsProp, Shampoo
from p2pgan.gan.sites.groups import _SIZE_UNIT, Groups, SizeTable
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed

WEIGHTS: Final = {
    "fooling": 1.0,  # the discriminator's heads take the images for real
    "pixel energy": 15.0,  # thumbnails vary as much as the real ones
    "feature energy": 15.0,  # and so do their features
    "roughness": 15.0,  # neighboring pixels differ as much as in real images
    "paired pixels": 40.0,  # a paired image has the pixels of its real one
    "paired features": 10.0,  # and its whitened features
}
"""The weight of each of the generator's losses."""

WARM_UP: Final = 64
"""The number of warm-up iterations."""

_WARM_UP_WEIGHT: Final = 20.0
_PAIRED_PASSES: Final = 80
"""The passes over a site's images after which none is paired."""

_PLACE_SHARE: Final = 0.95
"""The correlation between a latent and the coordinates of its paired image in their cluster."""

_MEAN_DECAY, _MEAN_EVERY = 0.995, 4
"""The decay per iteration of the running mean, and the iterations between its updates."""

_T = TypeVar("_T")


class _Beside(Protocol):
    def __call__(self, work: Callable[[], _T], /) -> Future[_T]:
        """Starts `work` on other cores if there are any, and otherwise does it at once."""


class _Seen(NamedTuple):
    """The frozen network's feature maps of a batch, before and after whitening."""

    maps: list[Tensor]
    whitened: list[Tensor]


class _Site:
    """One site's groups, the weights that it trains, their optimizers and their running mean."""

    STATE = ("iterations", "steps", "weights_P", "mean_P", "optimizers")

    def __init__(self, generator: PartsGenerator, groups: Groups, shard: np.ndarray) -> None:
        self.groups, self.shard, self.iterations = groups, shard, 0
        values = len(generator.weights) // generator.slots
        self.weights_P, self.mean_P = groups.sizes_KJ.new_zeros(2, values)
        self.tensors = generator.tensors(self.weights_P)
        self.codes = self.tensors.pop("codes")
        self.tensors = {name: one.detach().requires_grad_() for name, one in self.tensors.items()}
        self.optimizers = [
            RmsProp(tensor) if name.endswith(".bias") else Shampoo(tensor)
            for name, tensor in self.tensors.items()
        ]
        self.steps = 0
        """The optimizers' steps, which are fewer than `iterations` if the part was taken over."""
        self.whitening: list[tuple[Tensor, Tensor]] = []

    def begin(self, part_P: Tensor, iterations: int) -> None:
        """Goes on from the weights of a part that has trained for some `iterations`."""
        self.iterations = iterations
        self.weights_P.copy_(part_P)
        self.codes.copy_(codes_of(self.groups))
        self.mean_P.copy_(self.weights_P)

    def paired(self, batch: int) -> int:
        """Returns how many images of the next batch the part must reproduce."""
        passes = max(0, self.iterations - WARM_UP) * batch / len(self.shard)
        return max(0, math.ceil(batch * (1 - passes / _PAIRED_PASSES)))

    @torch.no_grad()
    def descend(self, gradients: Sequence[Tensor], rate: float, beside: _Beside) -> None:
        """Takes one optimizer step, and updates the running mean when that is due."""
        self.iterations, self.steps = self.iterations + 1, self.steps + 1
        pairs = [*zip(self.optimizers, gradients, strict=True)]

        def step(some: slice) -> None:
            for optimizer, gradient in pairs[some]:
                optimizer.step(gradient, rate, self.steps)

        dense = beside(partial(step, slice(0, 4)))  # about half of the arithmetic
        step(slice(4, None))
        dense.result()
        if self.iterations % _MEAN_EVERY == 0:
            decay = min(_MEAN_DECAY, self.iterations / (self.iterations + 9))
            self.mean_P.lerp_(self.weights_P, 1 - decay**_MEAN_EVERY)


@dataclass(kw_only=True)
class PartsTask:
    """Trains the `parts-` models with autograd, one node at a time."""

    nodes: Sequence[str]
    groups: Sequence[Groups]
    shards: Sequence[np.ndarray]
    """Each node's indices into the uint8 `images`."""
    images: np.ndarray
    generator: PartsGenerator
    """The generator's layout and arithmetic. Its own weights are not used."""
    table: SizeTable
    given: Parts | None
    """The parts of the checkpoint that the run starts from."""
    frozen: Features
    loss: Loss
    rate: float
    precision: str

    def __post_init__(self) -> None:
        owned = zip(self.groups, self.shards, strict=True)
        self._sites = [_Site(self.generator, groups, shard) for groups, shard in owned]

    def remember(self, node: int) -> bytes:
        """Returns the weights that a node trains, and the state of their optimizers."""
        return packed(self._sites[node])

    def recall(self, node: int, state: bytes) -> None:
        """Restores a node from the result of `remember`."""
        if state:
            restored(self._sites[node], unpacked(state, self._sites[node].mean_P.device))

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,) = nodes
        site, slot = self._sites[index], self.table.slot(self.nodes[index])
        weights, ages, sizes = (tensor[0] for tensor in block.generator.tensors)
        parts = Parts(weights.view(len(ages), -1), ages, sizes)
        if not site.whitening:  # the first round since the process has started
            self._begin(site, parts, slot)
        with torch.inference_mode(False), torch.enable_grad(), _helper(ages.device) as beside:
            judge = Bound(block.critics.player)
            if not site.whitening:
                site.whitening = fitted_whitening(
                    self._features, self.images, site.shard, ages.device
                )
            losses = [self._iterate(site, judge, block, feed, beside) for _ in range(iterations)]
        parts.weights_SP[slot] = site.mean_P
        parts.ages_S[slot] = site.iterations / AGE_UNIT
        self.table.write(sizes, self.nodes[index], site.groups.sizes_KJ)
        return Losses.mean_of(losses)

    def _begin(self, site: _Site, parts: Parts, slot: int) -> None:
        """Chooses the weights that a site goes on with. No later message can replace them.

        After a crash, the shared copy of its part may have trained for longer than its own.
        """
        age = parts.iterations()[slot]
        if age > site.iterations:
            site.begin(parts.weights_SP[slot], age)
        elif not site.steps and self.given is not None:
            site.begin(*_inherited(self.given, site.groups.sizes_KJ, slot))
        elif not site.steps:
            site.begin(parts.weights_SP[slot], 0)

    def _iterate(
        self, site: _Site, judge: Bound, block: Block, feed: Feed, beside: _Beside
    ) -> tuple[Tensor, Tensor]:
        """Runs one iteration, and returns the discriminator's and the generator's loss.

        Both networks step at once, so that other cores can do the discriminator's share.
        """
        batch, latents, _ = next(feed.real), next(feed.latents), next(feed.latents)
        real, trained = batch.images[0], [*site.tensors.values()]
        noise = latents.z_NBZ[0, :, : self.generator.NOISE]
        make, code = self._maker(site, real, batch.labels_NB[0], noise)
        if site.iterations < WARM_UP:
            loss_g = _WARM_UP_WEIGHT * relative_errors(real, make()).abs().mean()
            site.descend(torch.autograd.grad(loss_g, trained), self.rate, beside)
            return real.new_zeros(()), loss_g.detach()
        uniforms = feed.host_proportions or feed.proportions
        draws = [next(uniforms) for _ in range(6)]  # the zoom and the shifts of up to two views
        seeing = beside(partial(self._seen, site, real, draws))
        fake = make()
        of_fake, of_real = self._seen(site, fake, draws), seeing.result()
        judging = beside(partial(self._judged, judge, of_real, of_fake, code))
        with arithmetic(self.precision, real.device):
            losses = {"fooling": total(self.loss.fooling, judge.module(of_fake.whitened, code))}
        losses |= _distances(real, fake, of_real, of_fake, site.paired(len(real)))
        loss_g = torch.stack([WEIGHTS[name] * value for name, value in losses.items()]).sum()
        gradients = torch.autograd.grad(loss_g, trained)
        loss_d, of_judge = judging.result()
        judge._step(of_judge)
        site.descend(gradients, self.rate, beside)
        return loss_d, loss_g.detach()

    def _maker(
        self, site: _Site, real: Tensor, labels_B: Tensor, noise: Tensor
    ) -> tuple[Callable[[], Tensor], Tensor]:
        """Returns a function that generates an image for each real one, and their groups' codes."""
        labels_B = labels_B * bool(self.generator.classes)
        clusters_B, places_BA = site.groups.locate(real, labels_B)
        code = site.codes[labels_B * site.groups.sizes_KJ.shape[1] + clusters_B]
        # The first latents of a paired image tell roughly where it lies in its cluster.
        noise, places_BA = noise.clone(), places_BA[: site.paired(len(real))]
        share_BA = _PLACE_SHARE * (places_BA != 0)
        along_BA = noise[: len(places_BA), : places_BA.shape[1]]
        along_BA.mul_((1 - share_BA**2).sqrt()).add_(share_BA * places_BA)

        def make() -> Tensor:
            with arithmetic(self.precision, real.device):
                return self.generator.decode(site.tensors, noise, code)

        return make, code

    def _features(self, views: Sequence[Tensor]) -> list[Tensor]:
        with arithmetic(self.precision, views[0].device):
            return [maps for view in views for maps in self.frozen.light(view)]

    def _seen(self, site: _Site, images: Tensor, draws: Sequence[Tensor]) -> _Seen:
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
        return loss_d.detach(), torch.autograd.grad(loss_d, judge.trained)


def _distances(
    real: Tensor, fake: Tensor, of_real: _Seen, of_fake: _Seen, paired: int
) -> dict[str, Tensor]:
    """Returns the generator's losses that need no discriminator, by their names in `WEIGHTS`.

    The first `paired` generated images are meant to reproduce the real ones.
    """
    views = len(of_real.maps) // 2
    energies = [energy_distance(*pair, 4) for pair in zip(of_real.maps, of_fake.maps, strict=True)]
    losses = {
        "pixel energy": energy_distance(real, fake, 16),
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


def _inherited(given: Parts, sizes_KJ: Tensor, slot: int) -> tuple[Tensor, int]:
    """Returns the part of an earlier run that a site with these groups starts from, and its age.

    That is the part whose groups have the most similar sizes. Only if they are equal was it trained
    on this site's images; otherwise the warm-up and the pairs begin anew.
    """
    gaps_S = (given.sizes_KSJ * _SIZE_UNIT - sizes_KJ.cpu()[:, None]).abs().sum((0, 2))
    gaps_S[given.sizes_KSJ.sum((0, 2)) <= 0] = torch.inf
    is_own = slot < len(gaps_S) and gaps_S[slot] < 1
    best = slot if is_own else int(gaps_S.argmin())
    return given.weights_SP[best], given.iterations()[best] if gaps_S[best] < 1 else 0


def codes_of(groups: Groups) -> Tensor:
    """Returns the code of each group, in the order of classes and then of clusters."""
    classes, clusters = groups.sizes_KJ.shape
    rng = np.random.default_rng(0)
    codes = rng.standard_normal((classes, clusters, PartsGenerator.CODE))
    if classes > 1:
        codes = (codes + rng.standard_normal((classes, 1, PartsGenerator.CODE))) / math.sqrt(2)
    return torch.from_numpy(codes).flatten(0, 1)


@contextmanager
def _helper(device: torch.device) -> Iterator[_Beside]:
    """Gives half of this thread's cores to a second thread, for as long as the context lasts.

    The operations of one small batch are too short to share among many cores, but two independent
    chains of them keep twice as many busy.
    """
    cores = torch.get_num_threads()
    if cores == 1 or device.type != "cpu":
        yield _at_once
        return
    with ThreadPoolExecutor(1, "p2pgan-step", torch.set_num_threads, (cores // 2,)) as pool:
        torch.set_num_threads(cores - cores // 2)
        try:
            yield pool.submit
        finally:
            torch.set_num_threads(cores)


def _at_once(work: Callable[[], _T]) -> Future[_T]:
    done: Future[_T] = Future()
    done.set_result(work())
    return done
