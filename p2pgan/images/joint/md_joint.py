"""MD-GAN's two sides for a `joint-` model and their payloads, the same for simulators and daemons.

A payload begins with float32 numbers:

| payload | numbers |
| --- | --- |
| batch | the stage, B labels, B D descriptions |
| feedback | K counts; B labels, B D requests; the flow; K D class means |
| the flow | F labels, F D points, F times, F D velocities |

The images or their gradient follow as for other models, except that `md.images=bytes` also gives a
dense gradient the format of `codec.format=int8`. For a model with masks, feedback ends in a byte
for each pixel of the batch, padded to whole words: the label that fits the generated image there.

Shape letters: B batch, D description, F points of the flow, K classes.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final, cast

import torch
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES, Linear, numbers, words
from p2pgan.errors import RemoteProtocolError
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.hardware import keep_freed_memory
from p2pgan.gan.judges import Opinion
from p2pgan.gan.losses import loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.modules.layer import ModuleLayer
from p2pgan.gan.players import Player
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.joint.masks import UNSEEN
from p2pgan.images.joint.md_gan_step import (
    FLOW_POINTS,
    Answer,
    BatchUse,
    JointCritic,
    JointSource,
    recording,
)
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.mixing.attacks import Liar
from p2pgan.mixing.robust import aggregate, rule_for
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads
from p2pgan.seeds import stream
from p2pgan.types import COORDINATOR

VALUE_MAX: Final = 100.0
"""The limit for the values of descriptions, points and velocities. Their spread is about 1."""

_COUNT_MAX: Final = 1e9


@dataclass(frozen=True)
class JointPayloads:
    """Encodes and decodes the batches and the feedback of a `joint-` model."""

    images: Payloads
    """The layout of the images and of their gradient, without labels."""
    classes: int
    """K, which is 1 for a model without classes."""
    described: int
    mask_labels: int = 0

    @classmethod
    def of(cls, parties: Parties) -> JointPayloads:
        md, model = parties.config.md, parties.plan.model
        generator = cast(JointGenerator, cast(ModuleLayer, model.generator.layers[0]).module)
        images = Payloads(parties.batch_shape, 0, md.share, has_bytes=md.images == "bytes")
        return cls(images, max(1, model.classes), generator.described, generator.mask_labels)

    @property
    def batches_bytes(self) -> int:
        """The size of the one batch that a worker receives."""
        return WORD_BYTES * sum(self._batch_sizes) + self.images.batches_bytes // 2

    @property
    def feedback_bytes(self) -> int:
        gradient = self.images.feedback_bytes
        if self._is_rounded:
            gradient = Linear().bytes_of(self.images.values)
        return WORD_BYTES * sum(self._answer_sizes) + gradient + self._masks_bytes

    @property
    def _masks_shape(self) -> tuple[int, ...]:
        return self.images.shape[0], *self.images.shape[2:]

    @property
    def _masks_bytes(self) -> int:
        pixels = math.prod(self._masks_shape) if self.mask_labels else 0
        return WORD_BYTES * math.ceil(pixels / WORD_BYTES)

    @property
    def _is_rounded(self) -> bool:
        return self.images.has_bytes and self.images.share == 1

    @property
    def _batch_sizes(self) -> list[int]:
        batch = self.images.shape[0]
        return [1, batch, batch * self.described]

    @property
    def _answer_sizes(self) -> list[int]:
        flow = [FLOW_POINTS, FLOW_POINTS * self.described]
        return [self.classes, *self._batch_sizes[1:], *flow, *flow, self.classes * self.described]

    def batch(self, stage: BatchUse, fake: DescribedImages) -> bytes:
        parts = torch.tensor(stage), fake.labels_B, fake.descriptions_BD
        return b"".join(map(words, parts)) + self.images.batch(fake.images, fake.labels_B)

    def read_batch(self, data: bytes, device: torch.device) -> tuple[BatchUse, DescribedImages]:
        """Decodes a batch, and raises `RemoteProtocolError` if a number is out of its range."""
        (stage, labels, descriptions), rest = _split(data, self._batch_sizes, device)
        images = self.images.batch_values(rest, device).view(self.images.shape)
        fake = DescribedImages(images, self._rows(descriptions), _indices(labels, self.classes))
        return BatchUse(int(_indices(stage, len(BatchUse)))), fake

    def feedback(self, answer: Answer) -> bytes:
        (descriptions, labels), (flow_labels, points, times, velocities) = (
            answer.requests,
            answer.flow,
        )
        # The Gaussians have no bounds, and the receiver's must never refuse an honest draw.
        unbounded = descriptions, points, velocities, answer.class_means_KD
        descriptions, points, velocities, class_means = (
            one.clamp(-VALUE_MAX, VALUE_MAX) for one in unbounded
        )
        flow = flow_labels, points, times, velocities
        parts = answer.sizes_K1, labels, descriptions, *flow, class_means
        if self._is_rounded:
            gradient = Linear().encode(answer.gradient.reshape(1, -1).cpu()).numpy().tobytes()
        else:
            gradient = self.images.feedback(Opinion(answer.gradient))
        masks = b"" if answer.masks_BHW is None else answer.masks_BHW.byte().cpu().numpy().tobytes()
        padded = masks.ljust(self._masks_bytes, bytes([UNSEEN]))
        return b"".join(map(words, parts)) + gradient + padded

    def read_feedback(self, data: bytes, device: torch.device) -> Answer:
        """Decodes feedback, and raises `RemoteProtocolError` if a number is out of its range."""
        end = len(data) - self._masks_bytes
        parts, rest = _split(data[:end], self._answer_sizes, device)
        masks_BHW = self._read_masks(data[end:]).to(device) if self.mask_labels else None
        sizes, labels, descriptions, flow_labels, points, times, velocities, class_means = parts
        if self._is_rounded:
            coded = torch.frombuffer(bytearray(rest), dtype=torch.uint8)[None]
            gradient = Linear().decode(coded, self.images.values).view(self.images.shape).to(device)
        else:
            gradient = self.images.received(rest, device).gradient
        if not gradient.isfinite().all():
            raise _malformed("a gradient that is not finite")
        flow = (
            _indices(flow_labels, self.classes),
            self._rows(points),
            _within(times, 0, 1)[:, None],
            self._rows(velocities),
        )
        requests = self._rows(descriptions), _indices(labels, self.classes)
        sizes_K1 = _within(sizes, 0, _COUNT_MAX)[:, None]
        return Answer(gradient, sizes_K1, requests, flow, self._rows(class_means), masks_BHW)

    def _read_masks(self, data: bytes) -> Tensor:
        labels = torch.frombuffer(bytearray(data), dtype=torch.uint8).long()
        if ((labels > self.mask_labels) & (labels != UNSEEN)).any():
            raise _malformed("a mask with an unknown label")
        return labels[: math.prod(self._masks_shape)].view(self._masks_shape)

    def _rows(self, values: Tensor) -> Tensor:
        return _within(values, -VALUE_MAX, VALUE_MAX).view(-1, self.described)


def _split(
    data: bytes, sizes: Sequence[int], device: torch.device
) -> tuple[Sequence[Tensor], bytes]:
    """Returns the leading numbers of a payload in parts of these sizes, and its other bytes."""
    end = WORD_BYTES * sum(sizes)
    return torch.split(numbers(data[:end], device), [*sizes]), data[end:]


def _within(values: Tensor, least: float, most: float) -> Tensor:
    if not ((values >= least) & (values <= most)).all():
        raise _malformed(f"a number that is not between {least:g} and {most:g}")
    return values


def _indices(values: Tensor, count: int) -> Tensor:
    if (_within(values, 0, count - 1) != values.round()).any():
        raise _malformed("a label that is not an integer")
    return values.long()


def _malformed(what: str) -> RemoteProtocolError:
    return RemoteProtocolError(message=f"a node sent {what}", at="batch or feedback of `md-gan`")


class JointCoordinator:
    """Makes the workers' batches and learns from their feedback, as payloads."""

    STATE: ClassVar = {"source": "_source"}

    def __init__(self, parties: Parties, player: Player) -> None:
        """Takes the loaded generator, which it trains in place."""
        plan, config = parties.plan, parties.config
        self._payloads, self._device = JointPayloads.of(parties), plan.device
        rule = rule_for(config.robust, "G")
        keep_freed_memory(plan.model)
        assert plan.size_table is not None
        self._source = JointSource(
            player=player,
            table=plan.size_table,
            rate=adam_of(config.train, plan.model, "G").learning_rate,
            batch=parties.batch_shape[0],
            precision=config.train.precision,
            rng=stream(config.seed, COORDINATOR, "latents"),
            merge=None if rule is None else partial(aggregate, rule),
            steps_per_iteration=plan.steps_per_iteration,
            slows_stale=config.md.staleness == "delay",
        )

    @recording()
    def generate(self, worker: str) -> bytes:
        return self._payloads.batch(*self._source.generate(worker))

    @recording()
    def learn(self, feedback: Mapping[str, bytes]) -> list[str]:
        """Takes one step, and returns the workers whose feedback was malformed and was ignored."""
        answers, refused = {}, []
        for worker, data in feedback.items():
            try:
                answers[worker] = self._payloads.read_feedback(data, self._device)
            except RemoteProtocolError:
                refused.append(worker)
        if answers:
            self._source.learn(answers)
        return refused


class JointWorker:
    """Answers one worker's batches, as payloads."""

    STATE: ClassVar = {"critic": "_critic"}

    def __init__(self, parties: Parties, critic: JointCritic) -> None:
        self._payloads, self._critic = JointPayloads.of(parties), critic
        self.last_images = torch.empty(0)

    @recording()
    def criticise(self, judge: Bound, data: bytes, liar: Liar | None) -> tuple[bytes, float, float]:
        """Trains the heads on a batch. Returns the feedback, the heads' loss and the decoder's.

        `liar` forges the gradient, if the worker is a simulated attacker.
        """
        use, fake = self._payloads.read_batch(data, self._critic.examples.device)
        self.last_images = fake.images
        answer, loss_d, loss_g = self._critic.answer(judge, use, fake)
        if liar is not None:
            answer = answer._replace(gradient=liar.sent("G", answer.gradient))
        return self._payloads.feedback(answer), loss_d, loss_g


def joint_workers(parties: Parties, nodes: Sequence[str]) -> dict[str, JointWorker]:
    """Builds the workers of these nodes, which share the frozen networks."""
    plan, config = parties.plan, parties.config
    keep_freed_memory(plan.model)
    family = JointFamily(plan.model)
    examples = family.examples(config, plan.images_of(nodes), plan.device)
    critic = partial(
        JointCritic,
        loss=loss(config.train.loss),
        precision=config.train.precision,
    )
    return {
        node: JointWorker(parties, critic(examples=one, rng=stream(config.seed, node, "batches")))
        for node, one in zip(nodes, examples, strict=True)
    }


@recording()
def judge_of(player: Player) -> Bound:
    """Returns the heads of one loaded discriminator, for as long as only they change it."""
    return Bound(player)
