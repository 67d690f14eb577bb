"""Samples images from trained generators, with ensembles, truncation and latent interpolation.

Shape letters: K images, L latents on a path, Z latent, C H W image.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
import torch
from torch import Tensor, nn

from p2pgan import image_product
from p2pgan.config.image_form import Meaning, ratio_of, sample_size
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import diverged, with_local
from p2pgan.gan.latents import ask_for, generated, latent_parts, unasked
from p2pgan.gan.model import Model
from p2pgan.pixels import Floats, ImagesU8, to_uint8
from p2pgan.seeds import EVERYONE, stream


def stretching(layers: nn.Module, size: tuple[int, int]) -> nn.Module:
    """Returns a module that resizes the images of `layers`, and keeps them in [-1, 1]."""
    return nn.Sequential(layers, nn.Upsample(size, mode="bicubic"), nn.Hardtanh()).eval()


def stretched(images_KCHW: Floats, aspect: str | None) -> Floats:
    """Returns images, as the networks see or make them, in the proportions `site.aspect`."""
    if ratio_of(aspect) == 1:
        return images_KCHW
    module = stretching(nn.Identity(), sample_size(images_KCHW.shape, aspect))
    result: Floats = module(torch.tensor(images_KCHW)).numpy()
    return result


def squeezing(layers: nn.Module, shape: tuple[int, ...], aspect: str | None) -> nn.Module:
    """Returns a module that takes samples, for `layers` that take images of the networks' shape."""
    return layers if ratio_of(aspect) == 1 else nn.Sequential(_Squeeze(shape[-2:]), layers).eval()


class _Squeeze(nn.Upsample):
    def forward(self, input: Tensor) -> Tensor:
        return nn.functional.interpolate(input, self.size, mode="bicubic", antialias=True)


Shares = Mapping[int | None, int]
"""The number of images to sample, by class label. The key `None` stands for any class."""

_DRAWS_PER_SPARE, _SPARES_MIN = 100, 16
"""The most samples that are drawn to replace one copy, and the fewest at a time."""


def even_shares(count: int, among: int, first: int = 0) -> list[int]:
    """Splits the number `count` into `among` integers that differ by at most 1.

    The larger ones start at index `first` and wrap around.
    """
    each, more = divmod(count, among)
    return [each + ((place - first) % among < more) for place in range(among)]


@dataclass(frozen=True, eq=False)
class Sampler:
    """Generates float32 images in [-1, 1] from trained generators, equally many from each."""

    model: Model
    generators: Mapping[str, Tensor]
    """The generators' vectors on the CPU, by node."""
    class_names: tuple[str, ...] = ()
    """The class names, indexed by label; empty if the generators are unconditional."""
    seed: int = 0
    truncation: float = 1.0
    """The factor applied to latents, except their class code. Below 1, images are more typical and
    less varied. It is the ψ of Karras et al. 2019, applied to `z` since there is no mapping
    network."""
    stream: str = ""
    """The name of the latents' random stream. If it is empty, each node uses its own."""
    local_states: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    """The state of a user's `Task` that each node has not exchanged."""
    aspect: str | None = None
    """The proportions of the images. `None` leaves them as the networks see the real ones, which
    every comparison with those needs."""
    has_masks: bool = False
    """Whether the images have further channels for any masks; see `Masked`."""
    are_copies: Callable[[Floats], np.ndarray] | None = None
    """Returns a mask of the images that are left out, since they may copy a training image."""

    def images(self, count: int, label: int | None = None) -> Floats:
        """Returns `count` images `(count, C, H, W)`, ordered by the node whose generator made them.

        All have the class `label`, or random classes if it is `None`.
        """
        return np.concatenate([part for _, part in self._parts(count, label)])

    def finite_images(self, count: int, label: int | None = None) -> Floats:
        """Like `images`, but raises `CheckpointError` if a generator produces NaN or infinity."""
        return np.concatenate([_finite(part, node) for node, part in self._parts(count, label)])

    def labelled(self, shares: Shares) -> Iterator[tuple[int | None, Floats]]:
        """Yields `(label, images)` chunks; `shares` maps each class label to the number wanted.

        Raises:
            CheckpointError: if a generator has diverged.
        """
        sampled = 0
        for label, count in shares.items():
            for node, part in self._parts(count, label, first=sampled):
                yield label, _finite(part, node)
            sampled += count

    def interpolation(
        self, count: int, latents: int, frames: int, label: int | None = None
    ) -> Iterator[Floats]:
        """Yields `latents * frames` frames `(K, C, H, W)` of a looping latent interpolation.

        The path from latent `a` to `b` is `a cos t + b sin t`, so every point is standard normal. A
        straight line would pass through latents of smaller norm than any seen in training.

        Args:
            count: K, the images per frame. Each has its own path, generator and class.
            latents: L, the number of latents on each path.
            frames: the number of frames from one latent to the next.
            label: the class of all images; `None` cycles through the learned classes.
        Raises:
            CheckpointError: if a generator has diverged.
        """
        rng, classes = stream(self.seed, EVERYONE, "interpolation"), len(self.class_names)
        z_KLZ = torch.from_numpy(rng.standard_normal((count, latents, self.model.latent), "f"))
        self._check_learned(label)
        vectors = self.generators.values()
        unknown = {one for vector_P in vectors for one in unknown_classes(self.model, vector_P)}
        known = sorted({*range(classes)} - unknown) if label is None else [label]
        labels_K = torch.tensor(known or [0])[torch.arange(count) % max(len(known), 1)]
        counts = even_shares(count, len(self.generators))
        shown: Floats | None = None  # an image stands still while its path passes a copy
        for frame in range(latents * frames):
            start, step = divmod(frame, frames)
            t = math.pi / 2 * step / frames
            z_KZ = math.cos(t) * z_KLZ[:, start] + math.sin(t) * z_KLZ[:, (start + 1) % latents]
            ask_for(labels_K, z_KZ, classes)
            if self.model.sites:  # groups are discrete, so each image keeps its own
                z_KZ[:, : image_product.JointGenerator.CHOOSERS] = z_KLZ[
                    :, 0, : image_product.JointGenerator.CHOOSERS
                ]
            dealt = zip(self.generators, torch.split(z_KZ, counts), strict=True)
            made = np.concatenate(
                [_finite(part, node) for node, z in dealt if len(z) for part in self._of(node, z)]
            )
            are_copies_K = self._copies_in(made)
            made[are_copies_K] = -1 if shown is None else shown[are_copies_K]
            yield stretched(shown := made, self.aspect)

    def _check_learned(self, label: int | None) -> None:
        for node, vector_P in self.generators.items():
            if label is not None and label in unknown_classes(self.model, vector_P):
                raise CheckpointError(
                    message=f"the generator has not learned the class `{self.class_names[label]}`, "
                    "because no site has enough images of it",
                    at=f"node `{node}`",
                    hint="choose other classes with `--class`",
                )

    def _parts(self, count: int, label: int | None, first: int = 0) -> Iterator[tuple[str, Floats]]:
        counts = even_shares(count, len(self.generators), first)
        self._check_learned(label if count else None)
        for node, share in zip(self.generators, counts, strict=True):
            name = self.stream or node
            name = name if label is None else f"{name}/{label}"  # no node's name has a slash
            rng, spare_rng = (stream(self.seed, one, "sample") for one in (name, f"{name}//spare"))
            for z_KZ in latent_parts(self.model.latent, share, rng, len(self.class_names), label):
                for part in self._of(node, z_KZ, is_any_class=label is None):
                    if (are_copies_K := self._copies_in(part)).any():
                        part[are_copies_K] = self._spares(node, are_copies_K, label, spare_rng)
                    yield node, stretched(part, self.aspect)

    def _copies_in(self, samples_KCHW: Floats) -> np.ndarray:
        if self.are_copies is None or not np.isfinite(samples_KCHW).all():
            return np.zeros(len(samples_KCHW), bool)
        return self.are_copies(samples_KCHW[:, : self.model.image_shape[0]])

    def _spares(
        self, node: str, are_copies_K: np.ndarray, label: int | None, rng: np.random.Generator
    ) -> Floats:
        """Returns as many further samples that are no copies as the mask has copies."""
        found, wanted, drawn = list[Floats](), int(are_copies_K.sum()), 0
        while drawn < _DRAWS_PER_SPARE * (len(found) + 5):
            count, classes = max(2 * (wanted - len(found)), _SPARES_MIN), len(self.class_names)
            for z_KZ in latent_parts(self.model.latent, count, rng, classes, label):
                for part in self._of(node, z_KZ, is_any_class=label is None):
                    found.extend(part[~self._copies_in(part)])
            if len(found) >= wanted:
                return np.stack(found[:wanted])
            drawn += count
        raise CheckpointError(
            message="nearly all images of this generator are copies of training images",
            at=f"node `{node}`",
            hint="train on more images or for less long, or try `--checkpoint best`",
        )

    def _of(self, node: str, z_KZ: Tensor, *, is_any_class: bool = False) -> Iterator[Floats]:
        z_KZ = unasked(self.model, z_KZ) if is_any_class else z_KZ
        factors_Z = torch.ones(self.model.latent, dtype=z_KZ.dtype)
        factors_Z[: self.model.latent - len(self.class_names)] = self.truncation
        model = with_local(self.model, self.local_states.get(node, b""))
        for part in generated(
            model, self.generators[node], z_KZ * factors_Z, has_masks=self.has_masks
        ):
            yield part.numpy()


def _finite(images: Floats, node: str) -> Floats:
    if not np.isfinite(images).all():
        raise diverged(f"node `{node}`")
    return images


def unknown_classes(model: Model, vector_P: Tensor) -> list[int]:
    """Returns the labels of the classes that a generator cannot make, for lack of training images.

    Only site models and mixtures record class counts in their flat weights `vector_P`.
    For other models the list is empty.
    """
    if not (model.sites and model.classes):
        return []
    sizes = model.family.class_sizes(vector_P)
    return [label for label in range(model.classes) if sizes[label].sum() <= 0]


# --------------------------------------------------------------------------------------------------
# Turns the samples of a model with masks into images and masks.
#
# Up to here, a mask travels as further channels of its image: the probabilities of the background
# and of each label. They can be resized like the image, and no label is ever blended.
#
# Shape letters: K images, C H W image.


class Masked(nn.Module):
    """Returns a generator's images, and masks `(B, H, W)` with one of `values` in each pixel."""

    def __init__(self, layers: nn.Module, channels: int, values: tuple[int, ...]) -> None:
        super().__init__()
        self.layers, self.channels, self.values = layers, channels, values

    def forward(self, latents: Tensor, labels: Tensor | None = None) -> tuple[Tensor, Tensor]:
        samples = self.layers(latents) if labels is None else self.layers(latents, labels)
        values = torch.tensor(self.values, device=samples.device)
        return samples[:, : self.channels], values[samples[:, self.channels :].argmax(1)]


def array_values(meaning: Meaning) -> tuple[int, ...]:
    """Returns what an array of masks holds for each label number. Colors stay label numbers."""
    values = np.array(meaning.written_values())
    return tuple(values.tolist() if values.ndim == 1 else range(len(values)))


def with_masks(sampler: Sampler) -> Sampler:
    """Returns a sampler of the same images, with the channels of any masks."""
    return replace(sampler, has_masks=True)


def separated(samples_KCHW: Floats, channels: int) -> tuple[Floats, ImagesU8 | None]:
    """Returns the images of some samples, and the label numbers `(K, H, W)` of any masks."""
    images_KCHW, chances = samples_KCHW[:, :channels], samples_KCHW[:, channels:]
    return images_KCHW, chances.argmax(1).astype(np.uint8) if chances.shape[1] else None


def pairs(sampler: Sampler, shares: Shares) -> Iterator[tuple[int | None, Floats, ImagesU8 | None]]:
    """Yields the chunks of `Sampler.labelled`, each with the label numbers of any masks."""
    for label, part in with_masks(sampler).labelled(shares):
        yield label, *separated(part, sampler.model.image_shape[0])


def masked_set(sampler: Sampler, count: int) -> tuple[ImagesU8, ImagesU8]:
    """Returns `count` uint8 images of a model with masks, and their masks' label numbers."""
    parts = [(to_uint8(images), masks) for _, images, masks in pairs(sampler, {None: count})]
    images_KCHW, masks_KHW = map(np.concatenate, zip(*parts, strict=True))
    return images_KCHW, masks_KHW
