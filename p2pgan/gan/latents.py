"""Draws latents from each node's random streams, and generates images from them."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional
from torch.quasirandom import SobolEngine

from p2pgan.devices import to_device
from p2pgan.gan.model import Model

VALUES_AT_ONCE = 200_000
"""The number of Gaussian values drawn at a time: enough to amortize the calls, and few enough to
stay in the cache. It does not affect the values."""

GPU_AT_ONCE = 100
"""The factor on `VALUES_AT_ONCE` for a GPU, where memory is ample and each copy costs a call."""


@dataclass(frozen=True)
class Latents:
    """Latents `(N, B, Z)` and their requested classes `(N, B)`, which are 0 if unconditional."""

    z_NBZ: Tensor
    labels_NB: Tensor


@dataclass(frozen=True)
class LatentStreams:
    """One node's random generators: for latents, class labels, and other uniform numbers."""

    latents: np.random.Generator
    labels: np.random.Generator
    proportions: np.random.Generator


class LatentSource:
    """Draws standard normal latent vectors for several nodes, each from its own random generator.

    For a conditional model, the last `classes` dimensions of a latent hold the requested class as a
    one-hot code. So the generator's input has the same size with and without classes.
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
        """Takes each node's random generators, and the size of one latent vector (`latent`).

        `classes` is 0 for an unconditional model. Latents are drawn in float32 and cast to `dtype`.
        """
        self._streams = streams
        self._latent = latent
        self.classes = classes
        self._device = torch.device(device)
        self._dtype = dtype

    def draws(self, nodes: Sequence[int], count: int, batch: int) -> Iterator[Latents]:
        """Yields `count` batches of latents for the nodes with these indices."""
        values = VALUES_AT_ONCE * (1 if self._device.type == "cpu" else GPU_AT_ONCE)
        at_once = max(1, values // (len(nodes) * batch * self._latent))
        for start in range(0, count, at_once):
            yield from self._drawn(nodes, min(at_once, count - start), batch)

    def proportions(self, nodes: Sequence[int], batch: int) -> Tensor:
        """Draws a uniform number in [0, 1) for each node and image, `(nodes, batch)`.

        The gradient penalty uses them to interpolate between real and generated images.
        """
        return to_device(self.on_host(nodes, batch), self._device).to(self._dtype)

    def on_host(self, nodes: Sequence[int], batch: int) -> Tensor:
        """Draws the same numbers as `proportions`, but keeps them on the CPU."""
        rows = [self._streams[node].proportions.random(batch, "f") for node in nodes]
        return torch.from_numpy(np.stack(rows))

    def streams_of(self, node: int) -> list[np.random.Generator]:
        """Returns one node's random generators, so that their states can be saved or restored."""
        streams = self._streams[node]
        return [streams.latents, streams.labels, streams.proportions]

    @property
    def generators(self) -> list[np.random.Generator]:
        """The NumPy random generators of all nodes, in one flat list."""
        return [stream for node in range(len(self._streams)) for stream in self.streams_of(node)]

    def _drawn(self, nodes: Sequence[int], count: int, batch: int) -> Iterator[Latents]:
        """Draws `count` batches of latents at once, and yields them one by one."""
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
        yield from map(Latents, z.unbind(), labels.unbind(), strict=True)


def ask_for(labels: Tensor, z: Tensor, classes: int) -> None:
    """Overwrites the last `classes` values of each latent in `z` with its one-hot label.

    It does nothing if `classes` is 0.
    """
    if classes:
        z[..., -classes:] = functional.one_hot(labels, classes)


# --------------------------------------------------------------------------------------------------
# Sampling images from a trained generator.

IMAGES_AT_ONCE = 500
"""The number of images sampled at a time. With `PIXELS_AT_ONCE` it limits memory use."""

PIXELS_AT_ONCE = 2_500_000
"""Pixels generated at a time; activations take ten times as much memory."""

_CPU_PIXELS_AT_ONCE = 200_000
"""Larger activations are mapped afresh for every operation, which more than doubles the time."""


def images(
    model: Model,
    vector_P: Tensor,
    count: int,
    rng: np.random.Generator,
    *,
    conditional: bool = False,
    label: int | None = None,
) -> Tensor:
    """Returns `count` images from one generator: `(K, C, H, W)` float32 in [-1, 1], on the CPU.

    Batch norm uses its running statistics, and the network is not modified.

    Args:
        model: the architecture that the generator belongs to.
        vector_P: the generator's flat weights.
        count: K, the number of images.
        rng: draws the latents, and the classes if conditional.
        conditional: whether the generator was trained with classes.
        label: the class of all images, if conditional; `None` draws a class for each.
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
    """Yields the same images as `images`, at most `IMAGES_AT_ONCE` at a time."""
    classes = model.classes if conditional else 0
    for z_KZ in latent_parts(model.latent, count, rng, classes, label):
        yield from generated(model, vector_P, z_KZ if label is not None else unasked(model, z_KZ))


def unasked(model: Model, z_KZ: Tensor) -> Tensor:
    """Zeroes the latents' one-hot class in place, if the model can pick classes itself.

    A generator with a table of image counts then draws each class as often as it occurs in the
    training data. Latents of other models are returned unchanged.
    """
    if model.sites and model.classes:
        z_KZ[:, -model.classes :] = 0
    return z_KZ


def latent_parts(
    latent: int, count: int, rng: np.random.Generator, classes: int, label: int | None
) -> Iterator[Tensor]:
    """Yields `count` random latent vectors of size `latent`, in batches on the CPU.

    If `classes` is not 0, each ends in a one-hot class: `label`, or a random one if that is `None`.
    """
    streams = LatentStreams(latents=rng, labels=rng, proportions=rng)
    source = LatentSource([streams], latent, classes=classes)
    for part in _parts(count):
        for latents in source.draws(range(1), 1, part):
            if label is not None:
                ask_for(torch.full_like(latents.labels_NB, label), latents.z_NBZ, classes)
            yield latents.z_NBZ[0]


@torch.no_grad()
def generated(
    model: Model, vector_P: Tensor, z_KZ: Tensor, *, has_masks: bool = False
) -> Iterator[Tensor]:
    """Yields a generator's images for these latents in chunks, on the CPU."""
    pixels = _CPU_PIXELS_AT_ONCE if vector_P.is_cpu and model.sites else PIXELS_AT_ONCE
    at_once = max(1, pixels // math.prod(model.image_shape))
    made = model.family.with_masks if has_masks else model.family.images
    for images_BCHW in made(vector_P, z_KZ.to(vector_P.device), at_once):
        yield images_BCHW.cpu()


def _parts(count: int) -> list[int]:
    full, rest = divmod(count, IMAGES_AT_ONCE)
    return [IMAGES_AT_ONCE] * full + ([rest] if rest else [])


# --------------------------------------------------------------------------------------------------
# Latents that cover their distribution evenly, so that a score depends little on their draw.
#
# Shape letters: K latents, Z values of a latent.


def asked_classes(model: Model, *, conditional: bool) -> int:
    """Returns the number of classes that latents ask for in turn; 0 if the generator chooses."""
    return model.classes if conditional and not model.sites else 0


def even_latents(model: Model, count: int, rng: np.random.Generator, classes: int) -> Tensor:
    """Returns `count` standard normal latents `(K, Z)` from a scrambled Sobol sequence.

    They ask for the `classes` in turn, so every class gets its exact share. Each class takes
    consecutive points of the sequence, which makes any run of latents an even sample too.
    """
    period = max(1, classes)
    each = math.ceil(count / period)
    places_K = torch.arange(count)
    z_KZ = _normal_points(each * period, model.latent, rng)
    z_KZ = z_KZ[places_K % period * each + places_K // period]
    ask_for(torch.from_numpy(rng.permutation(period))[places_K % period], z_KZ, classes)
    return unasked(model, z_KZ)


def _normal_points(count: int, size: int, rng: np.random.Generator) -> Tensor:
    even = min(size, SobolEngine.MAXDIM)
    rest = torch.from_numpy(rng.standard_normal((count, size - even), np.float32))
    engine = SobolEngine(even, scramble=True, seed=int(rng.integers(2**62)))  # type: ignore[no-untyped-call]
    # The points lie on a grid that includes 0, whose quantile is infinite.
    uniform = engine.draw(count, dtype=torch.float64) + 0.5 ** (SobolEngine.MAXBIT + 1)
    return torch.cat([torch.special.ndtri(uniform).float(), rest], 1)


def owners(count: int, generators: int, classes: int) -> Tensor:
    """Deals `count` latents of `even_latents` to several generators; returns each one's owner.

    Every generator gets the same share of any first part of the latents, and all classes. Their
    order keeps changing, since every second point of the sequence lies in the same half-space.
    """
    places_K, period = np.arange(count), max(1, classes)
    turns_K = (places_K + places_K // math.lcm(generators, period)) % generators
    block = generators * period
    orders = np.random.default_rng(0).random((math.ceil(count / block), generators)).argsort(1)
    return torch.from_numpy(orders[places_K // block, turns_K])
