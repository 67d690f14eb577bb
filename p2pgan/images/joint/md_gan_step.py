"""The step of a `joint-` model in MD-GAN, split between the coordinator and its workers.

A worker *requests* descriptions, which it draws from its clusters. The coordinator decodes them,
so every worker gets a batch of its own. The worker trains its heads on that batch, and answers with
the gradient of the decoder's losses, points of the prior's flow, its image counts, the mean
descriptions of its classes and its next requests. For a model with masks, it also answers with the
masks that its segmenters find in the generated images.

A gradient holds whatever its loss compares with, and even a mean of a cluster's images tells who is
among them. So no loss compares with real images, and there is no second critic. A generated image
must look real to the heads, and must have the description that was requested.

Shape letters: B batch, D description, H W image, K classes, P trained values.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property, partial
from typing import ClassVar, Final, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.modules.layer import ModuleLayer, recordable
from p2pgan.gan.players import Player
from p2pgan.gan.size_table import AGE_UNIT, WARM_UP, SizeTable
from p2pgan.images.joint import masks, rates, replay
from p2pgan.images.joint.descent import Descent
from p2pgan.images.joint.examples import DescribedImages, SiteExamples
from p2pgan.images.joint.lanes import Lanes
from p2pgan.images.joint.losses import WEIGHTS
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.flow import Flow, normal, prior_loss
from p2pgan.images.joint.replay import Teacher, TrainingSites
from p2pgan.images.joint.site_table import ClassMeans, SiteTable, are_alike, class_means_of
from p2pgan.images.joint.step import descended, judged
from p2pgan.images.joint.tuned import TunedGenerator

FLOW_POINTS: Final = 32
"""The points of the prior's flow in one answer."""

_PATIENCE: Final = 16
"""The iterations without an answer after which a worker's images are replayed."""

_MEAN_MOVED: Final = 6.0
"""The distance of a class's mean from which its images are others. One more image gives a profile
new noise, which moves the mean of 20 patients by about 5."""

_MISFIT_FLOOR: Final = 1e-4


class BatchUse(IntEnum):
    """What a worker is to do with a batch."""

    BLANK = 0
    """Nothing, because the coordinator did not know the worker's requests yet."""
    WARM_UP = 1
    """Compare its descriptions with the requested ones."""
    FULL = 2
    """Train the heads on it, and apply all losses."""


class Answer(NamedTuple):
    """A worker's feedback on one batch."""

    gradient: Tensor
    """The gradient of the decoder's losses with respect to the images."""
    sizes_K1: Tensor
    """The worker's rounded image counts."""
    requests: Sequence[Tensor]
    """The descriptions `(B, D)` and the labels `(B,)` of the worker's next batch."""
    flow: Sequence[Tensor]
    """A result of `Clusters.flow`."""
    class_means_KD: Tensor
    """The `ClassMeans` of the worker's profile, with zeros for the classes that it lacks."""
    masks_BHW: Tensor | None = None
    """The masks that fit the images, for a model with masks."""


@contextmanager
def recording() -> Iterator[None]:
    """Turns autograd on. Both sides run in this context, and so must what makes their inputs."""
    with torch.inference_mode(False), torch.enable_grad():
        yield


@dataclass(kw_only=True)
class JointCritic:
    """A worker's side. It stays with the worker's images, while the heads may move."""

    STATE: ClassVar = {"rng": "rng"}

    examples: SiteExamples
    loss: Loss
    precision: str
    rng: np.random.Generator

    def answer(
        self, judge: Bound, stage: BatchUse, fake: DescribedImages
    ) -> tuple[Answer, float, float]:
        """Trains the heads on a batch. Returns the answer, the heads' loss and the decoder's."""
        images, clusters = fake.images.requires_grad_(), self.examples.clusters
        loss_d = loss_g = images.new_zeros(())
        gradient, fitting_BHW = torch.zeros_like(images), None
        if stage is BatchUse.WARM_UP:
            loss_g, (gradient,) = descended({"description": self._misfit(fake)}, [images])
        elif stage is BatchUse.FULL:
            (loss_d, *of_segmenters), losses, fitting_BHW = self._losses(judge, fake)
            of_heads = [loss_d, *of_segmenters]
            of_judge = torch.autograd.grad(of_heads, judge.trained, retain_graph=True)
            loss_g, (gradient,) = descended(losses, [images])
            judge.step(of_judge)
        requests, flow = clusters.drawn(self.rng, len(images)), clusters.flow(self.rng, FLOW_POINTS)
        sizes_K1 = to_device(self.examples.sizes_K1, gradient.device)
        answer = Answer(gradient, sizes_K1, requests, flow, self._class_means_KD, fitting_BHW)
        return answer, loss_d.item(), loss_g.item()

    @cached_property
    def _class_means_KD(self) -> Tensor:
        examples, clusters = self.examples, self.examples.clusters
        class_means_KD = torch.zeros(len(examples.sizes_K1), examples.generator.described)
        told = class_means_of(clusters.means_GD, clusters.labels_G.tolist(), clusters.chances_G)
        for label, mean in told.items():
            class_means_KD[label] = torch.tensor(mean)
        return class_means_KD

    def _misfit(self, fake: DescribedImages) -> Tensor:
        """Returns how far the images' descriptions are from the requested ones."""
        generator, found_BD = self.examples.generator, self.examples.describe.of_floats(fake.images)
        misses_BD = found_BD - generator.part(fake.descriptions_BD, "color", "texture")
        parts = (("color", "contrast"), ("shape",), ("texture",))
        errors = [generator.part(misses_BD, *part).square().mean(1) for part in parts]
        return (torch.stack(errors) + _MISFIT_FLOOR).sqrt().mean()

    def _losses(
        self, judge: Bound, fake: DescribedImages
    ) -> tuple[list[Tensor], dict[str, Tensor], Tensor | None]:
        """Returns the discriminator's losses, the decoder's, and any masks that fit the batch."""
        examples, losses = self.examples, {"description": self._misfit(fake)}
        real, masks_BHW = examples.batch(examples.drawn(self.rng, len(fake.images)))
        view = examples.drawn_view(self.rng)
        sights = [examples.sight(one, view) for one in (real, fake)]
        # The heads could tell a requested description from a real one without seeing the image.
        shown = [
            one._replace(descriptions_BD=examples.clusters.nearest_means(*one[1:]))
            for one in (real, fake)
        ]
        seen = zip(shown, map(examples.whitened, sights), strict=True)
        with arithmetic(self.precision, examples.device):
            loss_d, losses["fooling"] = judged(examples.generator, judge, self.loss, *seen)
            if masks_BHW is None:
                return [loss_d], losses, None
            of_segmenters = masks.segmenting_loss(judge.module, sights[0], masks_BHW)
            fitting_BHW = masks.fitting_masks(judge.module, sights[1])
        return [loss_d, of_segmenters], losses, fitting_BHW


@dataclass(kw_only=True)
class JointSource:
    """The coordinator's side. It needs neither images nor the frozen network."""

    STATE: ClassVar = {
        "rng": "rng",
        "descent": "_descent",
        "attendance": "_attendance",
        "kept": "_kept_P",
        "wishes": "_requests",
        "sent": "_sent",
        "sent_at": "_sent_at",
        "images": "_images",
    }

    player: Player
    """The loaded generator with its moving average. Its step count is kept, but not its Adam."""
    table: SizeTable
    rate: float
    batch: int
    precision: str
    rng: np.random.Generator
    merge: Callable[[Tensor], Tensor] | None
    """A robust rule for the workers' flat gradients, one in each row; `None` for their mean."""
    steps_per_iteration: int
    slows_stale: bool
    """Whether a step is divided by the number of steps since its batch was made."""

    def __post_init__(self) -> None:
        layer = cast(ModuleLayer, self.player.network.layers[0])
        self._generator = TunedGenerator(cast(JointGenerator, layer.module))
        own = [recordable(one[0]) for one in self.player.tensors]
        self._tensors = [one.requires_grad_() for one in own[: layer.trained]]
        self._site_table = SiteTable(*own[layer.trained :])
        self._descent = Descent(layer.entries[: layer.trained], own[0].device)
        self._attendance = TrainingSites(_PATIENCE * self.steps_per_iteration)
        self._kept_P = own[0].new_zeros(0)
        """The generator at the time when a worker last fell silent."""
        self._requests: dict[str, Sequence[Tensor]] = {}
        """The latest requests of each worker."""
        self._sent: dict[str, Sequence[Tensor]] = {}
        """The noise, descriptions and labels of each worker's last batch, unless it was blank."""
        self._sent_at: dict[str, int] = {}
        self._images: dict[str, ClassMeans] = {}
        """The class means of each worker's images when the edition of its row began."""
        self._recorded: dict[str, tuple[Tensor, Tensor]] = {}
        """The batches that were made since the last step, with autograd's record."""

    def generate(self, worker: str) -> tuple[BatchUse, DescribedImages]:
        """Makes the batch that a worker has last requested."""
        generator, like = self._generator, self._site_table.age
        self._sent_at[worker] = self._descent.steps
        if worker not in self._requests:
            images = like.new_zeros(self.batch, generator.channels, generator.side, generator.side)
            descriptions_BD = like.new_zeros(self.batch, generator.described)
            return BatchUse.BLANK, DescribedImages(
                images, descriptions_BD, like.new_zeros(self.batch)
            )
        noise = normal(self.rng, self.batch, generator.NOISE, like=like)
        self._sent[worker] = noise, *self._requests[worker]
        self._recorded[worker] = self._decoded(*self._sent[worker])
        images = self._recorded[worker][0][:, : generator.channels]
        return self._stage(), DescribedImages(images.detach(), *self._requests[worker])

    def _stage(self) -> BatchUse:
        return BatchUse.WARM_UP if self._site_table.iterations() < WARM_UP else BatchUse.FULL

    def learn(self, answers: Mapping[str, Answer]) -> None:
        """Takes one step with these workers' answers to their last batches."""
        descent, site_table, age = self._descent, self._site_table, self._site_table.iterations()
        gradients_NP = torch.stack([self._gradient(*one) for one in answers.items()])
        gradient_P = gradients_NP.mean(0) if self.merge is None else self.merge(gradients_NP)
        if self._attendance.silent:
            gradient_P = gradient_P + self._replayed()
        delay = max(1, descent.steps - min(self._sent_at.get(one, 0) for one in answers))
        rate = self.rate / delay if self.slows_stale else self.rate
        factor = partial(rates.factor, softness=self._softness(answers))
        descent.step(self._tensors, descent.views(gradient_P), rate, Lanes(1, None), factor)
        self._recorded.clear()
        for worker, answer in answers.items():
            self._requests[worker] = answer.requests
            self.table.write(site_table.counts_KS1, worker, answer.sizes_K1)
            slot = self.table.slot(worker)
            self._note_images(worker, answer)
            answered = round(float(site_table.clocks_S[slot]) * AGE_UNIT)
            site_table.sign(slot, answered + 1)
        site_table.age.fill_((age + 1) / AGE_UNIT)  # all workers together have made one step
        with torch.inference_mode():
            self.player.steps = descent.steps
            self.player.follow()
        if self._attendance.note(site_table.clocks(), descent.steps):
            self._kept_P = _flat([*map(recordable, self.player.means[: len(self._tensors)])])

    def _softness(self, answers: Mapping[str, Answer]) -> float:
        """Estimates from the workers' requests how much the shapes of their images vary."""
        offsets = []
        for answer in answers.values():
            requested_BD, labels_B = answer.requests
            offsets.append(requested_BD - answer.class_means_KD.to(requested_BD)[labels_B])
        return rates.softness_of(self._generator, torch.cat(offsets).square().mean(0))

    def _note_images(self, worker: str, answer: Answer) -> None:
        """Begins a new edition of a worker's row if it has restarted with other images."""
        labels = answer.sizes_K1[:, 0].nonzero().flatten()
        class_means = {label: answer.class_means_KD[label].tolist() for label in labels.tolist()}
        if not are_alike(class_means, self._images.setdefault(worker, class_means), _MEAN_MOVED):
            self._images[worker] = class_means
            self._site_table.renew(self.table.slot(worker))

    def _decoded(
        self, noise: Tensor, descriptions_BD: Tensor, labels_B: Tensor
    ) -> tuple[Tensor, Tensor]:
        weights = self._descent.named(self._tensors)
        with arithmetic(self.precision, noise.device):
            return self._generator.painted(weights, noise, descriptions_BD, labels_B)[:2]

    def _gradient(self, worker: str, answer: Answer) -> Tensor:
        """Returns the flat gradient of the generator that follows from one answer."""
        labels, points, times, velocities = answer.flow
        codes = self._generator.codes(labels, torch.full_like(labels, self.table.slot(worker)))
        loss = WEIGHTS["prior"] * self._prior_loss(Flow(points, times, codes, velocities))
        if worker in self._sent:
            # A late answer is backpropagated through the current weights.
            recorded = self._recorded.pop(worker, None)
            painted, mirrored_B = recorded or self._decoded(*self._sent[worker])
            loss = loss + WEIGHTS["mirroring"] * mirrored_B.mean()
            images, logits = painted.tensor_split([self._generator.channels], 1)
            loss = loss + (images * answer.gradient).sum()
            if answer.masks_BHW is not None:
                loss = loss + WEIGHTS["masks"] * masks.misfit(logits, answer.masks_BHW)
        return _flat(torch.autograd.grad(loss, self._tensors, materialize_grads=True))

    def _replayed(self) -> Tensor:
        """Returns the flat gradient that keeps what the silent workers have taught."""
        descent, sizes_KS = self._descent, self._site_table.sizes_KS1[..., 0]
        teacher = Teacher(descent.named(descent.views(self._kept_P)), self._attendance.silent, None)
        (replayed,) = replay.batches(self._generator, teacher, sizes_KS, 1, self.rng)
        losses = {}
        if len(replayed.images):
            made, _ = self._decoded(replayed.noise_BZ, replayed.descriptions_BD, replayed.labels_B)
            losses["replay"] = replayed.loss(self._generator, made)
        losses["prior"] = self._prior_loss(replayed.flow)  # without points, its gradient is 0
        return _flat(descended(losses, self._tensors)[1])

    def _prior_loss(self, flow: Flow) -> Tensor:
        return prior_loss(self._generator, self._descent.named(self._tensors), flow)


def _flat(tensors: Sequence[Tensor]) -> Tensor:
    return torch.cat([one.flatten() for one in tensors])
