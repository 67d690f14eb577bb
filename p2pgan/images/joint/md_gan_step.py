"""The step of a `joint-` model in MD-GAN, split between the coordinator and its workers.

A worker *requests* descriptions, which it draws from its clusters. The coordinator decodes them,
so every worker gets a batch of its own. The worker trains its heads on that batch, and answers with
the gradient of the decoder's losses, points of the prior's flow, its image counts, the mean
descriptions of its classes and its next requests. Its losses compare with blends, and never with a
single image. For a model with masks, it also answers with the masks that its segmenters find
in the generated images.

A worker returns the gradient of its losses, and that of a distance from a real image would hold the
image. So a reconstruction is compared with a *blend*: a weighted mean of the patients in the
nearest cluster. The weights follow the description along some principal axes of the cluster. These
are chosen so that no patient has more than half of the squared weights in any blend, nor in any
linear combination of blends that a coordinator might form. For the same reason, the second critic
has only the means of its Gaussians: a covariance of few patients lets one recognize each of them.

Shape letters: B batch, D description, H W image, K classes, P trained values; for blends,
M images of a cluster, P its patients, A blends.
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
from torch.nn import functional

from p2pgan.devices import to_device
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.modules.layer import ModuleLayer, recordable
from p2pgan.gan.players import Player
from p2pgan.gan.size_table import AGE_UNIT, WARM_UP, SizeTable
from p2pgan.images.joint import critic, masks, rates, replay
from p2pgan.images.joint.descent import Descent
from p2pgan.images.joint.examples import Described, Examples
from p2pgan.images.joint.lanes import Lanes
from p2pgan.images.joint.losses import WEIGHTS, Look, distances, pixel_distance, relative_errors
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior import Flow, normal, prior_loss
from p2pgan.images.joint.replay import Attendance, Teacher
from p2pgan.images.joint.site_table import ClassMeans, SiteTable, are_alike
from p2pgan.images.joint.step import descended, judged
from p2pgan.images.joint.tuned import TunedGenerator

LEVERAGE_MAX: Final = 0.5
"""The greatest share of one patient in the squared weights of a blend."""

_SCORE_MAX: Final = 3.0
"""The most standard deviations that a blend follows a description along an axis."""

_VIEWS: Final = torch.tensor(
    [
        [0.0, 0.25, 0.25, 0.0, 0.25, 0.75],
        [0.0, 0.75, 0.75, 0.0, 0.75, 0.25],
        [0.0, 0.5, 0.5, 0.0, 0.5, 0.5],
        [0.2, 0.25, 0.75, 0.0, 0.25, 0.25],
        [0.5, 0.75, 0.25, 0.0, 0.75, 0.75],
        [0.8, 0.5, 0.5, 0.0, 0.5, 0.5],
    ]
)[..., None, None]
"""The zooms and shifts, as `augmented` takes them, at which the real images' statistics are taken.
A batch is seen near one of them."""

_JITTER: Final = torch.tensor([0.0, 0.5, 0.5, 0.0, 0.5, 0.5])[:, None, None]
_AT_ONCE: Final = 32


class Blender(NamedTuple):
    """Predicts an image of one cluster from its description, as a sum of a few fixed blends."""

    mean_D: Tensor
    axes_DA: Tensor
    """Takes a description's offset from the mean to its standard scores."""
    weights_AM: Tensor
    """The images' weights in the cluster's mean, and then in one standard score of each axis."""

    @classmethod
    def of(cls, descriptions_MD: Tensor, patients: np.ndarray) -> Blender:
        """Fits the images of a cluster, in which all patients count alike."""
        owners_M = torch.from_numpy(np.unique(patients, return_inverse=True)[1])
        means_PM = functional.normalize(functional.one_hot(owners_M).T.float(), p=1)
        own_PD, count = means_PM @ descriptions_MD.cpu(), len(means_PM)
        mean_D = own_PD.mean(0)
        scores_PA, lengths_A, axes_AD = torch.linalg.svd(own_PD - mean_D, full_matrices=False)
        leverages_P, kept = torch.full((count,), 1 / count), []
        for axis, scores_P in enumerate(scores_PA.T[lengths_A > 1e-3]):
            if (leverages_P + scores_P**2).max() <= LEVERAGE_MAX:
                leverages_P += scores_P**2
                kept.append(axis)
        weights_AP = torch.cat([torch.ones(1, count) / count, scores_PA.T[kept] / count**0.5])
        axes_DA = axes_AD[kept].T * (count**0.5 / lengths_A[kept])
        return cls(*(one.to(descriptions_MD) for one in (mean_D, axes_DA, weights_AP @ means_PM)))

    def shares(self, description_D: Tensor) -> Tensor:
        """Returns how much of each row of `weights_AM` the blend of a description has."""
        scores = ((description_D - self.mean_D) @ self.axes_DA).clamp(-_SCORE_MAX, _SCORE_MAX)
        return functional.pad(scores, (1, 0), value=1.0)


@dataclass
class _Cluster:
    blender: Blender
    images: Tensor
    """The fixed blends, `(A, C, H, W)`."""
    looks: dict[int, Look]
    """The blended statistics at each view so far. They are those of sharp images."""


class Blends:
    """The targets of one worker's losses. Those of a cluster are computed at their first use."""

    def __init__(self, examples: Examples) -> None:
        self._examples = examples
        self._clusters: dict[int, _Cluster] = {}

    def requests(self, rng: np.random.Generator, count: int) -> tuple[Tensor, Tensor]:
        """Draws descriptions from the Gaussians of the clusters, and returns them with labels."""
        clusters = self._examples.clusters
        chosen = torch.from_numpy(rng.choice(len(clusters.chances_G), count, p=clusters.chances_G))
        means_BD = clusters.means_GD[chosen]
        along_BD = (
            normal(rng, *means_BD.shape, like=means_BD) * clusters.variances_GD[chosen] ** 0.5
        )
        offsets_BD = (clusters.axes_GDD[chosen] @ along_BD[..., None])[..., 0]
        return means_BD + offsets_BD, clusters.labels_G[chosen]

    def view(self, rng: np.random.Generator) -> tuple[int, Tensor]:
        """Draws the number of a view, and a zoom and shifts that are near its own."""
        view = int(rng.integers(len(_VIEWS)))
        uniforms = torch.from_numpy(rng.random(_JITTER.shape, np.float32))
        return view, (_VIEWS[view] + _JITTER * (uniforms - 0.5)).clamp(0, 0.999)

    @torch.no_grad()
    def images(self, batch: Described) -> Tensor:
        """Returns the pixels that the reconstructions in `batch` should roughly have."""
        blends = [blend(self._cluster(number).images) for number, blend in self._nearest(batch)]
        return torch.stack(blends).clamp(-1, 1)

    @torch.no_grad()
    def look(self, batch: Described, view: int) -> Look:
        """Returns the statistics that the reconstructions in `batch` should have at a view."""
        looks = [_each(blend, self._look(number, view)) for number, blend in self._nearest(batch)]
        return _each(lambda *parts: torch.stack(parts), *looks)

    def _nearest(self, batch: Described) -> list[tuple[int, Callable[[Tensor], Tensor]]]:
        """Returns each reconstruction's cluster, and the function that sums its blends.

        It is the nearest cluster of the reconstruction's class, or of any class if the site lacks
        that one.
        """
        clusters = self._examples.clusters
        is_other_BG = batch.labels_B[:, None] != clusters.labels_G
        is_other_BG &= ~is_other_BG.all(1, keepdim=True)
        distances_BG = torch.cdist(batch.descriptions_BD, clusters.means_GD)
        numbers = distances_BG.masked_fill(is_other_BG, torch.inf).argmin(1).tolist()
        return [
            (number, partial(_summed, self._cluster(number).blender.shares(description_D)))
            for number, description_D in zip(numbers, batch.descriptions_BD, strict=True)
        ]

    def _cluster(self, number: int) -> _Cluster:
        if number not in self._clusters:
            members, patients = self._examples.members(number)
            blender = Blender.of(members.descriptions_BD, patients)
            images = _summed(blender.weights_AM, members.images)
            self._clusters[number] = _Cluster(blender, images, {})
        return self._clusters[number]

    def _look(self, number: int, view: int) -> Look:
        cluster, examples = self._cluster(number), self._examples
        if view not in cluster.looks:
            pieces = (torch.split(part, _AT_ONCE) for part in examples.members(number)[0])
            batches = map(Described._make, zip(*pieces, strict=True))
            looks = [examples.look(one, examples.seen(one, iter(_VIEWS[view]))) for one in batches]
            weights_AM = cluster.blender.weights_AM
            cluster.looks[view] = _each(
                lambda *parts: _summed(weights_AM, torch.cat(parts)), *looks
            )
        return cluster.looks[view]


def _summed(weights: Tensor, rows: Tensor) -> Tensor:
    summed: Tensor = torch.tensordot(weights, rows, 1)
    return summed


def _each(function: Callable[..., Tensor], *looks: Look) -> Look:
    """Applies a function to the corresponding tensors of some looks."""
    return Look._make(
        [*map(function, *fields, strict=True)] if isinstance(fields[0], list) else function(*fields)
        for fields in zip(*looks, strict=True)
    )


FLOW_POINTS: Final = 32
"""The points of the prior's flow in one answer."""

_PATIENCE: Final = 16
"""The iterations without an answer after which a worker's images are replayed."""


class Stage(IntEnum):
    """What a worker is to do with a batch."""

    BLANK = 0
    """Nothing, because the coordinator did not know the worker's requests yet."""
    WARM_UP = 1
    """Compare its pixels."""
    FULL = 2
    """Train the heads on it, and apply all losses."""
    RIPE = 3
    """The same, and add the second critic if the model has it."""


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
    """The worker's `ClassMeans`, with zeros for the classes that it lacks."""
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

    STATE: ClassVar = {"rng": "rng", "second": "_second"}

    examples: Examples
    loss: Loss
    precision: str
    rng: np.random.Generator
    dino: Callable[[], critic.Network] | None
    """Loads the second critic's network, unless the model trains without it."""

    def __post_init__(self) -> None:
        self._blends = Blends(self.examples)
        self._second = critic.Critic(has_covariance=False)

    def answer(self, judge: Bound, stage: Stage, fake: Described) -> tuple[Answer, float, float]:
        """Trains the heads on a batch. Returns the answer, the heads' loss and the decoder's."""
        images = fake.images.requires_grad_()
        loss_d = loss_g = images.new_zeros(())
        gradient, fitting_BHW = torch.zeros_like(images), None
        if stage is Stage.WARM_UP:
            errors = relative_errors(self._blends.images(fake), images)
            loss_g, (gradient,) = descended({"pixels": errors.abs().mean()}, [images])
        elif stage is not Stage.BLANK:
            if stage is Stage.RIPE:
                fake = self._with_second_critic(fake)
            (loss_d, *of_segmenters), losses, fitting_BHW = self._losses(judge, fake)
            of_heads = [loss_d, *of_segmenters]
            of_judge = torch.autograd.grad(of_heads, judge.trained, retain_graph=True)
            loss_g, (gradient,) = descended(losses, [images])
            judge.step(of_judge)
        requests = self._blends.requests(self.rng, len(images))
        flow = self.examples.clusters.flow(self.rng, FLOW_POINTS)
        sizes_K1 = to_device(self.examples.sizes_K1, gradient.device)
        answer = Answer(gradient, sizes_K1, requests, flow, self._class_means_KD, fitting_BHW)
        return answer, loss_d.item(), loss_g.item()

    def _with_second_critic(self, fake: Described) -> Described:
        """Returns the batch, whose gradient from the other losses gets that critic's added."""
        if self.dino is None:
            return fake
        self._second.study(self.examples, self.dino(), len(fake.images))
        if (glance := self._second.glance(self.rng, fake.labels_B.cpu().numpy())) is None:
            return fake
        images, sighting = self._second.attached(fake.images, glance)
        self._second.note(sighting)
        return fake._replace(images=images)

    @cached_property
    def _class_means_KD(self) -> Tensor:
        examples = self.examples
        class_means_KD = torch.zeros(len(examples.sizes_K1), examples.generator.described)
        for label, mean in examples.class_means.items():
            class_means_KD[label] = torch.tensor(mean)
        return class_means_KD

    def _losses(
        self, judge: Bound, fake: Described
    ) -> tuple[list[Tensor], dict[str, Tensor], Tensor | None]:
        """Returns the discriminator's losses, the decoder's, and any masks that fit the batch."""
        examples, (view, uniforms) = self.examples, self._blends.view(self.rng)
        real, masks_BHW = examples.batch(examples.drawn(self.rng, len(fake.images)))
        sights = [examples.sight(one, iter(uniforms)) for one in (real, fake)]
        of_real, of_fake = map(examples.whitened, sights)
        looks = self._blends.look(fake, view), examples.look(fake, of_fake)
        losses = distances(*looks, examples.scales)
        losses["pixels"] = pixel_distance(self._blends.images(fake), fake.images)
        seen = (real, of_real), (fake, of_fake)
        with arithmetic(self.precision, examples.device):
            loss_d, losses["fooling"] = judged(examples.generator, judge, self.loss, *seen)
            if masks_BHW is None:
                return [loss_d], losses, None
            of_segmenters = masks.segmenting_loss(judge.module, sights[0], masks_BHW)
            fitting_BHW = masks.fitting_masks(judge.module, sights[1], examples.generator.side)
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
        self._attendance = Attendance(_PATIENCE * self.steps_per_iteration)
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

    def generate(self, worker: str) -> tuple[Stage, Described]:
        """Makes the batch that a worker has last requested."""
        generator, like = self._generator, self._site_table.age
        self._sent_at[worker] = self._descent.steps
        if worker not in self._requests:
            images = like.new_zeros(self.batch, generator.channels, generator.side, generator.side)
            descriptions_BD = like.new_zeros(self.batch, generator.described)
            return Stage.BLANK, Described(images, descriptions_BD, like.new_zeros(self.batch))
        noise = normal(self.rng, self.batch, generator.NOISE, like=like)
        self._sent[worker] = noise, *self._requests[worker]
        self._recorded[worker] = self._decoded(*self._sent[worker])
        images = self._recorded[worker][0][:, : generator.channels]
        return self._stage(), Described(images.detach(), *self._requests[worker])

    def _stage(self) -> Stage:
        if (iterations := self._site_table.iterations()) < WARM_UP:
            return Stage.WARM_UP
        return Stage.RIPE if critic.is_ripe(iterations, self.batch) else Stage.FULL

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
        if not are_alike(class_means, self._images.setdefault(worker, class_means)):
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
