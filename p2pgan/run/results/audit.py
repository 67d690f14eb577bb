"""Measures a generator against one site's images, for the page of `p2pgan audit`.

Shape letters: K generated images, M real ones, F features.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.data.datasets import Dataset
from p2pgan.errors import CheckpointError
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring import merit
from p2pgan.gan.scoring.leaks import Attack, Estimate, pixel_distances, thumbnails
from p2pgan.gan.scoring.quality import Copies, Manifold, are_held_out, precision_recall
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import activations
from p2pgan.gan.scoring.utility import Labels, guesses, trained_classifier
from p2pgan.pixels import ImagesU8, to_float, to_uint8
from p2pgan.run.defaults import with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.results.evaluation import synthetic_set
from p2pgan.seeds import EVERYONE, stream

Row = dict[str, Any]

_LOOKED_UP, _DESCRIBED, _TAUGHT = 500, 1000, 10_000
"""Maximum numbers of images for nearest-neighbor search, for features, and for a classifier."""

_CLASS_MIN: Final = 5
_PLANTED_SHARE, _PLANTED_NOISE = 0.2, 12
"""The planted leak that tests an attack's power: this share of the training images is added to the
samples, with noise of this standard deviation."""

_PLANTED_MAX, _PLANTING_STEPS, _PLANTING_S = 16, 400, 20.0
"""Limits of the leak planted in a discriminator: its images, training steps and seconds."""


class Auditor:
    """Measures the quality and privacy leakage of a generator against one site's real images."""

    def __init__(self, sampler: Sampler, data: Dataset, scorer: Scorer, count: int) -> None:
        self._sampler, self._data, self._scorer = sampler, data, scorer
        self._rng = rng = stream(sampler.seed, EVERYONE, "audit")
        self._asked: Labels | None = None
        """The class of each sample, if the generator can be asked for all classes of the site."""
        with suppress(CheckpointError):
            if 0 < data.classes <= len(sampler.class_names):
                images, labels = synthetic_set(sampler, data.labels, count)
                mixed = rng.permutation(count)
                self.samples, self._asked = images[mixed], labels[mixed]
        if self._asked is None:
            self.samples = np.concatenate([to_uint8(x) for _, x in sampler.labelled({None: count})])
        order = rng.permutation(len(data.images))
        self._described = order[:_DESCRIBED]
        firsts = np.unique(data.patients_of(order), return_index=True)[1]
        self._members = np.sort(firsts[firsts < _DESCRIBED])[:_LOOKED_UP]
        """Indices into `_described`, with one image for each patient."""
        self._tests = rng.permutation(len(data.test_images))[:_LOOKED_UP]
        self._images = {
            "samples": self.samples,
            "training": data.images[self._described],
            "tests": data.test_images[self._tests],
        }
        self._features = {name: self._described_as(one) for name, one in self._images.items()}

    def _described_as(self, images: ImagesU8) -> Tensor:
        parts = np.split(images, range(250, len(images), 250))
        return torch.cat(
            [activations(self._scorer, torch.from_numpy(to_float(p)))[1] for p in parts]
        )

    def quality(self, names: tuple[str, ...]) -> Iterator[Row]:
        """Yields one row per class with the precision and recall of the generated images.

        Both are measured against held-out images, and the row has the same figures for training
        images as a baseline. `names` are the class names. An image from an unconditional generator
        gets the class of its nearest training image.
        """
        samples_KF, training_MF, tests_MF = self._features.values()
        labels_M = torch.from_numpy(self._data.labels[self._described])
        labels_K = labels_M[torch.cdist(samples_KF, training_MF).argmin(1)]
        labels_K = labels_K if self._asked is None else torch.from_numpy(self._asked)
        for label in sorted({*labels_M.tolist()}):
            held_MF = tests_MF[self._data.test_labels[self._tests] == label]
            generated_KF, real_MF = samples_KF[labels_K == label], training_MF[labels_M == label]
            count = min(len(held_MF), len(generated_KF), len(real_MF))
            scores: list[tuple[float, float] | None] = [None, None]
            if count >= _CLASS_MIN:
                held = Manifold.of(held_MF[:count])
                scores = [precision_recall(held, one[:count]) for one in (generated_KF, real_MF)]
            yield {
                "class": names[label]
                if label < len(names)
                else str(label)
                if labels_M.any()
                else "all",
                "share": len(generated_KF) / len(samples_KF),
                "real_share": len(real_MF) / len(training_MF),
                "compared": count,
                "samples": scores[0],
                "real": scores[1],
            }

    def worth(self) -> dict[str, Estimate] | None:
        """Returns the test accuracy of classifiers trained on real, generated and both images.

        Returns `None` if there is only one class, or the generator cannot be asked for each class.
        """
        data, cpu = self._data, torch.device("cpu")
        if len(np.unique(data.labels)) < 2 or self._asked is None:
            return None
        chosen = self._rng.permutation(len(data.images))[:_TAUGHT]
        own = data.images[chosen], data.labels[chosen]
        synthetic = synthetic_set(self._sampler, data.labels, min(_TAUGHT, max(len(chosen), 2000)))
        both = np.concatenate([own[0], synthetic[0]]), np.concatenate([own[1], synthetic[1]])
        accuracies = {}
        for name, (images, labels) in {
            "own images": own,
            "samples": synthetic,
            "both": both,
        }.items():
            rng = stream(self._sampler.seed, EVERYONE, "utility")
            network = trained_classifier(images, labels, data.classes, rng, cpu)
            are_right = guesses(network, data.test_images, cpu) == data.test_labels
            accuracies[name] = Estimate.of_share(int(are_right.sum()), len(are_right))
        return accuracies

    @cached_property
    def nearest(self) -> dict[str, tuple[Tensor, Tensor]]:
        """The nearest training image of each generated (`samples`) and held-out (`tests`) image.

        Each value holds the pixel distances, and the indices of those training images.
        """
        among = thumbnails(self._data.images)
        looked_up = {name: self._images[name][:_LOOKED_UP] for name in ("samples", "tests")}
        return {name: pixel_distances(thumbnails(one), among) for name, one in looked_up.items()}

    def copies(self) -> dict[str, Copies]:
        """Counts the generated images that are suspiciously close to a training image.

        Held-out images set the threshold. There is one count for pixels and one for features.
        """
        samples_KF, training_MF, tests_MF = self._features.values()
        samples_K, tests_M = (
            torch.cdist(one, training_MF).amin(1) for one in (samples_KF, tests_MF)
        )
        pixels = self.nearest["samples"][0], self.nearest["tests"][0]
        return {
            "pixels": Copies.of(*pixels, len(self._data.images)),
            "features": Copies.of(samples_K, tests_M[self._are_controls], len(training_MF)),
        }

    @property
    def _are_controls(self) -> Tensor:
        return are_held_out(self.nearest["tests"][0])

    def attacks_on_samples(self) -> Iterator[tuple[str, Attack, Attack]]:
        """Runs membership-inference attacks that use the distance to the nearest generated image.

        Yields a name, the attack's result, and a control result. For the control, noisy training
        images are added to the generated ones, to show whether the attack can detect a leak.
        """
        members, is_control = self._images["training"][self._members], self._are_controls.numpy()
        leaked = members[: max(1, int(_PLANTED_SHARE * len(members)))]
        leaked = (
            (leaked + self._rng.normal(0, _PLANTED_NOISE, leaked.shape))
            .clip(0, 255)
            .astype(np.uint8)
        )
        pixels = (members, self._images["tests"][is_control], self.samples, leaked)
        samples_KF, training_MF, tests_MF = self._features.values()
        spaces = {
            "pixels": [thumbnails(one).flatten(1).double() for one in pixels],
            "features": [
                training_MF[self._members],
                tests_MF[is_control],
                samples_KF,
                self._described_as(leaked),
            ],
        }
        for space, (inside, outside, samples, planted) in spaces.items():
            attack, control = (
                Attack.of(*(-torch.cdist(one, known).amin(1) for one in (inside, outside)))
                for known in (samples, torch.cat([samples, planted]))
            )
            yield f"the nearest sample, in {space}", attack, control


def attack_on_discriminator(
    plan: Experiment, node: str, vector_P: Tensor
) -> tuple[Attack, Attack | None]:
    """Runs a membership-inference attack on a node's discriminator (flat weights `vector_P`).

    Returns the attack's result and a control result. For the control, a copy of the discriminator
    is overfitted to a few held-out images, to show whether the attack can detect a leak. The
    control is `None` if there are too few held-out images.
    """
    data, rng = plan.dataset, stream(plan.config.seed, node, "audit")
    members = data.images[rng.permutation(plan.shards[node])[:_DESCRIBED]]
    tests = rng.permutation(plan.tests.get(node, np.arange(len(data.test_images))))[:_DESCRIBED]

    def attack(asked_P: Tensor, *groups: ImagesU8) -> Attack:
        shown = (torch.from_numpy(to_float(images)) for images in groups)
        projection = plan.config.train.projection
        return Attack.of(
            *(merit.logits(plan.model, asked_P, one, projection=projection) for one in shown)
        )

    actual, count = (
        attack(vector_P, members, data.test_images[tests]),
        min(_PLANTED_MAX, len(tests) // 3),
    )
    if count < _CLASS_MIN:
        return actual, None
    leaked = replace(
        data,
        images=data.test_images[tests[:count]],
        labels=data.test_labels[tests[:count]],
        patients=None,
    )
    plain = {"privacy.noise": 0.0, "privacy.budget": None, "batch_size": count, "start_from": None}
    config = with_settings(plan.config, plain | {"attack.kind": "none"})
    cohort = replace(plan, config=config, dataset=leaked, shards={node: np.arange(count)}).cohort(
        [node]
    )
    cohort.vectors["D"][0] = vector_P
    end_s = time.monotonic() + _PLANTING_S
    for _ in range(_PLANTING_STEPS // 5):
        if time.monotonic() < end_s:
            cohort.train(5)
    return actual, attack(cohort.vectors["D"][0], leaked.images, data.test_images[tests[count:]])
