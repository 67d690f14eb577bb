"""Scores all generators of a run on the same latents, and equal generators only once.

A *draw* is one set of latents. A run's draws are numbered, and follow from its seed alone, so every
node and every checkpoint gets the same ones in every process.

Shape letters: P values of a network, K generated images, Z values of a latent, C H W image.
"""

import hashlib
import math
from collections.abc import Callable, Hashable, Mapping
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.scorers import TESTS_MIN
from p2pgan.gan.checkpoint import with_local
from p2pgan.gan.hardware import products_in
from p2pgan.gan.latents import IMAGES_AT_ONCE, asked_classes, even_latents, generated, owners
from p2pgan.gan.scoring.quality import MeasuredQuality, Yardstick
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import Reference, Scores, activations, mean_scores
from p2pgan.plan.plan import Plan
from p2pgan.seeds import stream

DRAWS_MAX: Final = 6
"""The most draws of a score. Six leave 3 % of chance on the digits, far below the test images'."""

_SCORES_KEPT: Final = 256

Generators = Mapping[str, Tensor]
"""Flat weights by node. Several generators pool their samples, in equal shares."""

_UNJUDGED_SAMPLES: Final = 32
"""The images of a score that has too few test images to judge, and only shows a divergence."""


class Draws:
    """Generates and scores the images of a run's draws, and remembers the latest results."""

    def __init__(self, plan: Plan, scorer: Scorer) -> None:
        self._plan, self._scorer = plan, scorer
        self._classes = asked_classes(plan.model, conditional=plan.config.train.conditional)
        self._latents: dict[Hashable, Tensor] = {}
        self._activations: dict[Hashable, tuple[Tensor, Tensor] | None] = {}
        """Nodes with one generator and their own test images share these, but not their scores."""
        self._scores: dict[Hashable, Scores] = {}
        self._qualities: dict[Hashable, MeasuredQuality] = {}

    def scores(
        self,
        generators: Generators,
        real: Reference,
        shared: Reference | None = None,
        *,
        draws: int = 1,
        count: int | None = None,
    ) -> Scores:
        """Returns the mean scores of the first `draws` draws; NaN if an image is not finite.

        Each has `count` images, by default `score.samples`. A generator that has been scored on
        more draws keeps that score.
        """
        key, samples = self._key(generators), count or self._plan.config.score.samples
        if shared is None and real.samples < min(TESTS_MIN, samples):
            samples = min(samples, _UNJUDGED_SAMPLES)

        def measure() -> Scores:
            each = [self._activated(generators, key, samples, draw) for draw in range(draws)]
            if len(finite := [one for one in each if one is not None]) < draws:
                return Scores(fid=math.nan, ms=math.nan, samples=samples)
            return mean_scores(real, finite, shared, self._classes)

        asked = (key, samples, *(_digest(one.mean_F) for one in (real, shared) if one is not None))
        known = self._scores.get(asked)
        if known and known.uncertainty and known.uncertainty.draws < draws:
            del self._scores[asked]
        return _kept(self._scores, asked, measure, _SCORES_KEPT)

    def quality(self, generators: Generators, yardstick: Yardstick) -> MeasuredQuality:
        """Returns all quality metrics, on `score.final_samples` images."""

        def measure() -> MeasuredQuality:
            count = self._plan.config.score.final_samples
            images_KCHW = self._images(generators, self._drawn(count, 0))
            return yardstick.quality(images_KCHW, _classes=self._classes)

        return _kept(self._qualities, self._key(generators), measure, _SCORES_KEPT)

    def _key(self, generators: Generators) -> tuple[bytes, ...]:
        """Identifies what makes the images. A pool of equal generators is that one generator."""
        each = [_digest(one_P, self._plan.local_state(node)) for node, one_P in generators.items()]
        return tuple(each if len({*each}) > 1 else each[:1])

    def _activated(
        self, generators: Generators, key: Hashable, count: int, draw: int
    ) -> tuple[Tensor, Tensor] | None:
        def measure() -> tuple[Tensor, Tensor] | None:
            images_KCHW = self._images(generators, self._drawn(count, draw))
            return activations(self._scorer, images_KCHW) if images_KCHW.sum().isfinite() else None

        return _kept(self._activations, (key, count, draw), measure, DRAWS_MAX)

    def _drawn(self, count: int, draw: int) -> Tensor:
        def make() -> Tensor:
            rng = stream(self._plan.config.seed, f"draw {draw}", "scores")
            return even_latents(self._plan.model, count, rng, self._classes)

        return _kept(self._latents, (count, draw), make, DRAWS_MAX + 2)

    def _images(self, generators: Generators, z_KZ: Tensor) -> Tensor:
        if len(generators) == 1 or len(self._key(generators)) == 1:
            node = next(iter(generators))
            return self._generated(generators[node], node, z_KZ)
        owners_K = owners(len(z_KZ), len(generators), self._classes)
        parts = [
            self._generated(vector_P, node, z_KZ[owners_K == place])
            for place, (node, vector_P) in enumerate(generators.items())
            if (owners_K == place).any()
        ]
        return torch.cat(parts)[owners_K.argsort(stable=True).argsort()]

    def _generated(self, vector_P: Tensor, node: str, z_KZ: Tensor) -> Tensor:
        model = with_local(self._plan.model, self._plan.local_state(node))
        parts = torch.split(z_KZ.clone(), IMAGES_AT_ONCE)  # a generator may change its input
        with products_in(self._plan.config.engine.precision):
            return torch.cat([one for part in parts for one in generated(model, vector_P, part)])


def in_even_order(labels: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Returns the indices of `labels` in a random order whose every start has their shares."""
    order = rng.permutation(len(labels))
    _, classes, counts = np.unique(labels[order], return_inverse=True, return_counts=True)
    ranks = classes.argsort(kind="stable").argsort() - (counts.cumsum() - counts)[classes]
    return order[((ranks + rng.random(len(counts))[classes]) / counts[classes]).argsort()]


def _digest(values: Tensor, more: bytes = b"") -> bytes:
    digest = hashlib.sha256(more)
    digest.update(values.detach().cpu().contiguous().numpy().data)
    return digest.digest()


def _kept[Kept](
    known: dict[Hashable, Kept], key: Hashable, make: Callable[[], Kept], most: int
) -> Kept:
    """Returns `known[key]`, which is made if it is missing. The `most` last used entries stay."""
    known[key] = value = known.pop(key) if key in known else make()
    if len(known) > most:
        del known[next(iter(known))]
    return value
