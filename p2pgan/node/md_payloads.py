"""The payloads of MD-GAN: float32 numbers, one part after another.

A discriminator receives two batches, one to learn from and one to judge. Each has `B C H W`
values and, in a conditional run, `B` labels. Feedback has `B C H W` values. With `md.share`, it
has the kept values and then their positions, which float32 holds exactly below 2^24.
Discriminators that judge together put `B` logits before it.

With `md.images=bytes`, a batch's images are a scale followed by one byte per value, padded with
zeros to whole words. Labels stay float32, so that there may be any number of classes.

Shape letters: B batch, C H W image.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import torch
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES, numbers, words
from p2pgan.errors import RemoteProtocolError
from p2pgan.gan.judges import Opinion
from p2pgan.gan.md_gan import Fakes, dense, kept_values, sparse
from p2pgan.node.md_gan import Parties
from p2pgan.pixels import scaled


@dataclass(frozen=True)
class Payloads:
    """Encodes and decodes MD-GAN's messages: generated batches, and feedback on them."""

    shape: tuple[int, int, int, int]
    """The shape of a batch, `(B, C, H, W)`."""
    classes: int
    """The number of classes; 0 if no labels are sent."""
    share: float
    """The fraction of a feedback's values that is sent."""
    logits: bool = False
    """Whether logits are sent."""
    has_bytes: bool = False
    """Whether generated images travel as a byte per value."""

    @classmethod
    def of(cls, parties: Parties) -> Payloads:
        classes = parties.plan.model.classes if parties.config.train.conditional else 0
        md, logits = parties.config.md, parties.judge_together
        return cls(parties.batch_shape, classes, md.share, logits, md.images == "bytes")

    @property
    def values(self) -> int:
        """The number of pixel values in one batch of images, `B * C * H * W`."""
        return math.prod(self.shape)

    @property
    def batches_bytes(self) -> int:
        """Size of the two batches that a discriminator receives."""
        return 2 * WORD_BYTES * (self._image_words + self.labels)

    @property
    def labels(self) -> int:
        """The number of labels in a batch."""
        return self.shape[0] if self.classes else 0

    @property
    def _image_words(self) -> int:
        return 1 + math.ceil(self.values / WORD_BYTES) if self.has_bytes else self.values

    @property
    def feedback_bytes(self) -> int:
        """The size in bytes of a discriminator's feedback on one batch."""
        values = self.values if self.share == 1 else 2 * kept_values(self.values, self.share)
        return WORD_BYTES * (self.logit_values + values)

    @property
    def logit_values(self) -> int:
        """The number of logits at the start of a feedback message."""
        return self.shape[0] if self.logits else 0

    def batch(self, images: Tensor, labels_B: Tensor) -> bytes:
        """Encodes one batch `(B, C, H, W)` and its labels."""
        labels = words(labels_B) if self.classes else b""
        if not self.has_bytes:
            return words(images) + labels
        scale, pixels = _rounded(images)
        padding = bytes(-self.values % WORD_BYTES)
        return words(scale) + pixels.cpu().numpy().tobytes() + padding + labels

    def as_received(self, images: Tensor) -> Tensor:
        """Returns batches `(..., B, C, H, W)` as workers decode them, after any rounding."""
        return _restored(*_rounded(images)) if self.has_bytes else images

    def batch_values(self, data: bytes, device: torch.device | str = "cpu") -> Tensor:
        """Decodes a message of generated batches into one flat tensor.

        The tensor holds the first batch's pixels and labels, followed by those of any second.
        """
        values = numbers(data, device)
        if not self.has_bytes:
            return values
        batches = values.view(-1, self._image_words + self.labels)
        scales, pixels, labels = batches.tensor_split([1, self._image_words], 1)
        images = _restored(scales, pixels.view(torch.uint8)[:, : self.values])
        return torch.cat([images, labels], 1).flatten()

    def batches(self, messages: Sequence[bytes], device: torch.device) -> tuple[Fakes, Fakes]:
        """Decodes the message of each of N discriminators into the two batches that it receives.

        It trains on the first and gives feedback on the second. Each is `(N, B, C, H, W)`.
        """
        values_N2V = self.batch_values(b"".join(messages), device).view(len(messages), 2, -1)
        return self._fakes(values_N2V[:, 0]), self._fakes(values_N2V[:, 1])

    def feedback(self, opinion: Opinion) -> bytes:
        """Encodes a discriminator's gradient with respect to the images, after any logits.

        If `md.share` is below 1, only the largest values and their indices are included.
        """
        logits = b"" if opinion.logits_B is None else words(opinion.logits_B)
        if self.share == 1:
            return logits + words(opinion.gradient)
        values, positions = sparse(opinion.gradient, self.share)
        return logits + words(values) + words(positions)

    def received(self, data: bytes, device: torch.device) -> Opinion:
        """Decodes a discriminator's feedback message. Gradient values that were not sent are 0.

        Raises:
            RemoteProtocolError: if the indices of a sparse gradient are unsorted or out of range.
        """
        logits_B, values = numbers(data, device).tensor_split([self.logit_values])
        return Opinion(self._gradient(values), logits_B if self.logits else None)

    def _gradient(self, values: Tensor) -> Tensor:
        if self.share == 1:
            return values.view(self.shape)
        kept, raw_positions = values.chunk(2)
        positions = raw_positions.long()
        is_whole = bool((positions == raw_positions).all()) and bool((positions.diff() > 0).all())
        if not (is_whole and int(positions[0]) >= 0 and int(positions[-1]) < self.values):
            raise RemoteProtocolError(
                message="a worker sent a malformed sparse gradient: its indices must be increasing "
                f"integers below {self.values}",
                at="feedback",
            )
        return dense(kept, positions, self.shape)

    def _fakes(self, values_NV: Tensor) -> Fakes:
        images = values_NV[:, : self.values].contiguous().view(-1, *self.shape)
        if not self.classes:
            return Fakes(images, torch.zeros(images.shape[:2], dtype=torch.int64).to(images.device))
        # Clamp the labels: an unknown class would crash the worker with an index error.
        return Fakes(images, values_NV[:, self.values :].long().clamp_(0, self.classes - 1))


def _rounded(images: Tensor) -> tuple[Tensor, Tensor]:
    """Quantizes batches `(..., B, C, H, W)` to bytes; returns each batch's scale, and the bytes.

    The scale is 1 for images in [-1, 1], so that they are quantized like real images. Otherwise it
    is the largest magnitude, so nothing is clipped and a diverged batch stays non-finite.
    """
    scales = images.abs().amax((-4, -3, -2, -1), keepdim=True).clamp_(min=1.0)
    levels = (images / scales).add_(1.0).mul_(127.5).round_().nan_to_num_(0.0)
    return scales, levels.to(torch.uint8)


def _restored(scales: Tensor, pixels: Tensor) -> Tensor:
    images: Tensor = scaled(pixels.float())
    return images.mul_(scales)


def discriminator_bytes(parties: Parties, slot: int) -> int:
    """Returns the bytes sent when discriminator number `slot` moves to another worker.

    They include Adam's moments if `md.moments` is `travel`.
    """
    travels = parties.config.md.moments == "travel"
    return WORD_BYTES * parties.network(slot).size * (3 if travels else 1)
