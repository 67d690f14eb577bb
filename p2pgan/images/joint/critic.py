"""The second critic, which moves the samples' statistics in DINOv2 toward those of real images.

Every other loss sees a sample through one small ResNet, which the decoder soon learns to please.
This critic describes a site's real images by Gaussians of DINOv2's tokens (`transport.py`), and
pulls the generated images toward them. It has no weights to learn or to send.

Shape letters: B batch, C H W image.
"""

from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import ClassVar, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.gan.graphs import Graphs
from p2pgan.gan.hardware import has_bfloat16
from p2pgan.gan.scoring.dino import Dino
from p2pgan.images.joint.examples import SiteExamples
from p2pgan.images.joint.transport import LONG_MEMORY, GaussianTransport, TokenMoments, refresh
from p2pgan.pixels import to_float

SIDE: Final = 70
"""The side in pixels at which DINOv2 sees an image of any size."""

TAPS: Final = (2, 5, 8, 11)
"""The blocks whose patch tokens are compared. Of the last two, the class tokens are as well."""

START: Final = 27_648
"""The critic begins when the generator's iterations times the batch reach this number. A decoder
that has not yet learned varied images would satisfy it with a few templates for each class."""

SLOWDOWN: Final = 1.7
"""About how many times as long an iteration takes with the critic, on a CPU."""

_PART: Final = 0.5
"""The share of each batch that the critic sees."""

_STRENGTH: Final = 2.5
"""The size of the critic's gradient on an image, in units of the other losses' gradient. With
more, scans become less useful, and with less, photographs gain less."""

_RAMP: Final = 480
"""The images within which the strength rises from 0, while the running Gaussians settle."""

_REFRESH: Final = 144
"""The images after which the transport is computed again, which takes an eigendecomposition."""

_VIEWS, _AT_ONCE = 1024, 16
"""About how many views of real images are described, and how many of them in one call."""

_PATIENTS_MIN: Final = 16
"""A class with fewer patients gets no mean, whatever the site's limit. The mean of each place would
be a template of those few images."""

_ZOOM, _OVERHANG = 0.15, 0.04
"""The most of a side that a view leaves out, and how much further than that it is shifted."""

Network = Callable[[Tensor], list[Tensor]]
"""Returns the tokens after each of the `TAPS`, for images of `SIDE` pixels."""


@cache
def frozen_dino(weights: Path, device: torch.device, precision: str) -> Network:
    """Loads DINOv2 once for all sites of a process, in bfloat16 if that is their `precision`."""
    with torch.inference_mode(False):
        network = Dino(weights, SIDE, TAPS).to(device)
        return network.bfloat16() if precision == "bfloat16" and has_bfloat16(device) else network


def is_ripe(iterations: int, batch: int) -> bool:
    """Returns whether a generator has made enough iterations for the critic to begin."""
    return iterations * batch >= START


def studied_images(examples: SiteExamples, views: int) -> np.ndarray:
    """Returns the index of each view's real image. A site without any trains without the critic."""
    least = max(examples.least, _PATIENTS_MIN)
    return examples.evenly_by_patient(np.random.default_rng(0), views, least)


class CriticImages(NamedTuple):
    """The images of a batch that the critic looks at."""

    places_B: Tensor
    classes_B: Tensor
    """Their classes, numbered among those that have a mean."""
    uniforms_B3: Tensor
    """The zoom and the shifts of each one's view."""
    strength: Tensor


class Sighting(NamedTuple):
    """The whitened tokens of each kind that the critic has found in some generated images."""

    tokens: Sequence[Tensor]
    classes_B: Tensor


class Critic:
    """One site's critic. Its real Gaussians follow from the images, so a checkpoint lacks them.

    Iterations may run side by side, so `attached` changes nothing, and `note` comes after them.
    """

    STATE: ClassVar = {
        "labels": "_labels",
        "studied": "_studied",
        "seen": "_seen",
        "transports": "_transports",
    }

    def __init__(self, *, is_trial: bool = False) -> None:
        self._is_trial = is_trial
        """Whether it studies as few images as it may, and pulls from the first iteration."""
        self._labels: list[int] = []
        """The classes that have a mean."""
        self._studied = self._seen = 0
        """How many views of real images there has been time for, and of generated ones."""
        self._transports = [GaussianTransport() for _ in (*TAPS, *TAPS[-2:])]
        self._graphs = Graphs()
        self._examples: SiteExamples | None = None
        self._pieces: list[tuple[int, np.ndarray]] = []
        """The real images that are not yet described, each piece with its first view's number."""

    @property
    def has_begun(self) -> bool:
        return self._is_trial or self._studied > 0

    def study(self, examples: SiteExamples, network: Network, trained: int) -> None:
        """Describes further real images, for as long as the critic would take on `trained` ones.

        All at once they would hold up a round. Only a resumed run catches up at once, and so does a
        site whose images change within the same classes, because a checkpoint may fall between.
        """
        if examples is not self._examples:
            self._begin(examples, network)
        # A view without a gradient takes half the time.
        self._studied += round(2 * _PART * trained)
        while self._pieces and (self._is_trial or self._pieces[0][0] < self._studied):
            first, indices = self._pieces.pop(0)
            images = to_device(to_float(examples.images[indices]), examples.device)
            classes_B = self._classes(examples.labels[indices])
            with torch.no_grad():
                found = self._tokens(images, self._uniforms(np.random.default_rng(first), indices))
            for moments, transport, tokens in zip(self._real, self._transports, found, strict=True):
                moments.add(tokens, classes_B)
                if not self._pieces:
                    transport.aim(moments, is_new=not self._seen)

    def _begin(self, examples: SiteExamples, network: Network) -> None:
        indices = studied_images(examples, 0 if self._is_trial else _VIEWS)
        labels = np.unique(examples.labels[indices]).tolist()
        if labels != self._labels:
            self._studied = self._seen = 0
        self._examples, self._network, self._labels = examples, network, labels
        self._real = [TokenMoments(len(labels)) for _ in self._transports]
        firsts = range(0, len(indices), _AT_ONCE)
        self._pieces = [(first, indices[first : first + _AT_ONCE]) for first in firsts]

    def glance(self, rng: np.random.Generator, labels: np.ndarray) -> CriticImages | None:
        """Chooses the last images of a batch whose classes have a mean, once the study is done.

        The last are the first to become unpaired, and so most like the generator's samples.
        """
        count = max(1, round(_PART * len(labels)))
        places = np.flatnonzero(np.isin(labels, self._labels))[-count:]
        if self._examples is None or self._pieces or not len(places):
            return None
        classes_B = self._classes(labels[places])
        device, strength = classes_B.device, _STRENGTH * min(1, self._seen / _RAMP)
        uniforms_B3 = self._uniforms(rng, places)
        return CriticImages(
            to_device(places, device), classes_B, uniforms_B3, uniforms_B3.new_full((), strength)
        )

    def attached(self, images_BCHW: Tensor, glance: CriticImages) -> tuple[Tensor, Sighting]:
        """Returns the images, whose gradient from the other losses gets the critic's added."""
        chosen = images_BCHW.detach()[glance.places_B].float().requires_grad_()
        found = self._tokens(chosen, glance.uniforms_B3)
        tokens = [*map(GaussianTransport.whitened, self._transports, found, strict=True)]
        sighting = Sighting([one.detach() for one in tokens], glance.classes_B)
        pairs = zip(self._transports, sighting.tokens, strict=True)
        misses = [transport.gradient(one, glance.classes_B) for transport, one in pairs]
        (own,) = torch.autograd.grad(tokens, chosen, misses)
        strength = glance.strength
        # The sum is about as long as before, so that the losses which bypass the images keep up.
        shrinkage = (1 + strength**2 * len(chosen) / len(images_BCHW)) ** -0.5

        def mixed(others: Tensor) -> Tensor:
            gain = strength * (others.square().mean() / (own.square().mean() + 1e-30)).sqrt()
            return others.index_add(0, glance.places_B, (gain * own).to(others)).mul(shrinkage)

        images_BCHW = images_BCHW.clone()
        images_BCHW.register_hook(mixed)  # type: ignore[no-untyped-call]
        return images_BCHW, sighting

    @torch.inference_mode()
    def note(self, sighting: Sighting) -> None:
        """Updates the running Gaussians of the generated images."""
        before, self._seen = self._seen, self._seen + len(sighting.classes_B)
        seen = min(before, LONG_MEMORY)

        def follow(sighting: Sighting) -> None:
            for transport, tokens in zip(self._transports, sighting.tokens, strict=True):
                transport.follow(tokens, sighting.classes_B, seen)

        self._graphs.run(follow, sighting, self.tensors(), seen)
        if before // _REFRESH < self._seen // _REFRESH:
            refresh(self._transports)

    def tensors(self) -> list[Tensor]:
        """Returns all Gaussians, real and generated."""
        return [tensor for transport in self._transports for tensor in transport.tensors()]

    def _classes(self, labels: np.ndarray) -> Tensor:
        assert self._examples is not None
        return to_device(np.searchsorted(self._labels, labels), self._examples.device)

    def _uniforms(self, rng: np.random.Generator, images: np.ndarray) -> Tensor:
        assert self._examples is not None
        return to_device(rng.random((len(images), 3), np.float32), self._examples.device)

    def _tokens(self, images_BCHW: Tensor, uniforms_B3: Tensor) -> list[Tensor]:
        """Returns each kind of token in zoomed and shifted views. A mirror would hide a lean."""
        down, across = (
            _resampling(images_BCHW.shape[-1], uniforms_B3[:, 0], shifts_B)[:, None]
            for shifts_B in uniforms_B3[:, 1:].T
        )
        taps = self._network(down @ images_BCHW @ across.mT)
        return [one[:, 1:] for one in taps] + [one[:, :1] for one in taps[-2:]]


def _resampling(side: int, zooms_B: Tensor, shifts_B: Tensor) -> Tensor:
    """Returns matrices `(B, SIDE, side)` that resize a random part of a line, by Lanczos's filter.

    Unlike `grid_sample`, they let every pixel of a large image count, and work on every device.
    """
    lengths_B1 = 1 - _ZOOM * zooms_B[:, None]
    starts_B1 = shifts_B[:, None] * (1 + _OVERHANG - lengths_B1) - _OVERHANG / 2
    steps, pixels = (torch.arange(count, device=zooms_B.device) + 0.5 for count in (SIDE, side))
    centers = (side * (starts_B1 + lengths_B1 * steps / SIDE)).clamp(0.5, side - 0.5)
    distances = (centers[..., None] - pixels) / max(1, side / SIDE)
    weights = distances.sinc() * (distances / 2).sinc() * (distances.abs() < 2)
    matrices: Tensor = weights / weights.sum(2, keepdim=True)
    return matrices
