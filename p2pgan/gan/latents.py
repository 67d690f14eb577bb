"""Latents, drawn from each node's own streams, and the images that a generator makes of them."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.models import Model

VALUES_AT_ONCE = 200_000
"""Normal numbers that are drawn in one go: enough to amortise the calls, few enough to stay in the
cache. What is drawn does not depend on it."""

GPU_AT_ONCE = 100
"""A GPU takes so many times more in one go: its memory is large, and each copy costs a call."""


@dataclass(frozen=True)
class Latents:
    """Latents `(N, B, Z)` and the classes `(N, B)` that they ask for (all 0 if unconditional)."""

    z_NBZ: Tensor
    labels_NB: Tensor


@dataclass(frozen=True)
class LatentStreams:
    """The streams of one node; their state advances with each draw."""

    latents: np.random.Generator
    labels: np.random.Generator
    proportions: np.random.Generator


class LatentSource:
    """Draws latents for N nodes, `z ~ N(0, I)`.

    With classes, the last `classes` of the Z dimensions hold the wanted class as a one-hot code.
    That keeps the thesis's input of 100 for conditional and unconditional models alike (it does
    not say how its ACGAN feeds the class).
    """

    def __init__(
        self,
        streams: Sequence[LatentStreams],
        latent: int,
        *,
        classes: int = 0,
        device: torch.device | str = "cpu",
        dtype: torch.dtype = torch.float32,
    ) -> None:
        """`classes` is 0 for unconditional latents. They are drawn in float32 for any `dtype`."""
        self._streams = streams
        self._latent = latent
        self.classes = classes
        self._device = torch.device(device)
        self._dtype = dtype

    def draws(self, nodes: Sequence[int], count: int, batch: int) -> Iterator[Latents]:
        """`count` times `batch` latents of each of these nodes (by index)."""
        values = VALUES_AT_ONCE * (GPU_AT_ONCE if self._device.type == "cuda" else 1)
        at_once = max(1, values // (len(nodes) * batch * self._latent))
        for start in range(0, count, at_once):
            yield from self._drawn(nodes, min(at_once, count - start), batch)

    def proportions(self, nodes: Sequence[int], batch: int) -> Tensor:
        """Uniform numbers in [0, 1), `(N, B)`: where the gradient penalty looks."""
        return to_device(self.on_host(nodes, batch), self._device).to(self._dtype)

    def on_host(self, nodes: Sequence[int], batch: int) -> Tensor:
        """The same on the CPU."""
        rows = [self._streams[node].proportions.random(batch, "f") for node in nodes]
        return torch.from_numpy(np.stack(rows))

    def streams_of(self, node: int) -> list[np.random.Generator]:
        """The streams of one node, to save their positions."""
        streams = self._streams[node]
        return [streams.latents, streams.labels, streams.proportions]

    @property
    def generators(self) -> list[np.random.Generator]:
        """The streams of all nodes."""
        return [stream for node in range(len(self._streams)) for stream in self.streams_of(node)]

    def _drawn(self, nodes: Sequence[int], count: int, batch: int) -> Iterator[Latents]:
        """As `draws`, all in memory at a time."""
        z_KNBZ = np.empty((count, len(nodes), batch, self._latent), np.float32)
        labels_KNB = np.zeros((count, len(nodes), batch), np.int64)
        for place, node in enumerate(nodes):
            streams = self._streams[node]
            z_KNBZ[:, place] = streams.latents.standard_normal(
                (count, batch, self._latent), np.float32
            )
            if self.classes:
                labels_KNB[:, place] = streams.labels.integers(self.classes, size=(count, batch))
        z = to_device(z_KNBZ, self._device).to(self._dtype)
        labels = to_device(labels_KNB, self._device)
        ask_for(labels, z, self.classes)
        yield from map(Latents, z.unbind(), labels.unbind())


def ask_for(labels: Tensor, z: Tensor, classes: int) -> None:
    """Writes the wanted classes `(...)` into latents `(..., Z)`; there may be none to ask for."""
    if classes:
        z[..., -classes:] = functional.one_hot(labels, classes)


def to_device(values: np.ndarray | Tensor, device: torch.device) -> Tensor:
    """The values on a device; the copy to a GPU does not block."""
    tensor = values if isinstance(values, Tensor) else torch.from_numpy(values)
    if device.type == "cuda" and tensor.is_cpu:
        return tensor.pin_memory().to(device, non_blocking=True)
    return tensor.to(device)


# --------------------------------------------------------------------------------------------------
# Images out of a finished generator.

IMAGES_AT_ONCE = 500
"""Bounds the memory of a large sample, together with the next."""

PIXELS_AT_ONCE = 2_500_000
"""Pixels generated at a time; activations take ten times as much memory."""


def images(
    model: Model,
    vector_P: Tensor,
    count: int,
    rng: np.random.Generator,
    *,
    conditional: bool = False,
    label: int | None = None,
) -> Tensor:
    """`count` images of one generator, `(K, C, H, W)` float32 in [-1, 1], on the CPU.

    Batch norm uses its running statistics, and nothing of the network changes.

    Args:
        model: the pair that the generator belongs to.
        vector_P: the generator's vector.
        count: K.
        rng: draws the latents, and the classes if conditional.
        conditional: whether the generator was trained with classes.
        label: the class of all of them, if conditional; `None`: each has one that is drawn.
    """
    return torch.cat(
        list(image_parts(model, vector_P, count, rng, conditional=conditional, label=label))
    )


def image_parts(
    model: Model,
    vector_P: Tensor,
    count: int,
    rng: np.random.Generator,
    *,
    conditional: bool = False,
    label: int | None = None,
) -> Iterator[Tensor]:
    """The same images, at most `IMAGES_AT_ONCE` at a time."""
    classes = model.classes if conditional else 0
    for z_KZ in latent_parts(model.latent, count, rng, classes, label):
        yield from generated(model, vector_P, z_KZ if label is not None else unasked(model, z_KZ))


def unasked(model: Model, z_KZ: Tensor) -> Tensor:
    """Latents for images of any class. A site model draws classes as often as they occur."""
    if model.sites and model.classes:
        z_KZ[:, -model.classes :] = 0
    return z_KZ


def latent_parts(
    latent: int, count: int, rng: np.random.Generator, classes: int, label: int | None
) -> Iterator[Tensor]:
    """The latents of those images, `(K, Z)` on the CPU."""
    streams = LatentStreams(latents=rng, labels=rng, proportions=rng)
    source = LatentSource([streams], latent, classes=classes)
    for part in _parts(count):
        for latents in source.draws(range(1), 1, part):
            if label is not None:
                ask_for(torch.full_like(latents.labels_NB, label), latents.z_NBZ, classes)
            yield latents.z_NBZ[0]


@torch.no_grad()
def generated(model: Model, vector_P: Tensor, z_KZ: Tensor) -> Iterator[Tensor]:
    """A generator's images of these latents, on the CPU, some at a time."""
    views = model.generator.views(vector_P.unsqueeze(0))
    at_once = max(1, PIXELS_AT_ONCE // math.prod(model.image_shape))
    for z_BZ in torch.split(z_KZ.to(vector_P.device), at_once):
        yield model.generator.apply(views, z_BZ[None], training=False)[0].cpu()


def _parts(count: int) -> list[int]:
    full, rest = divmod(count, IMAGES_AT_ONCE)
    return [IMAGES_AT_ONCE] * full + ([rest] if rest else [])
