"""Measures whether a generator's samples improve a classifier that a site trains on its images."""

from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
import torch
from torch import nn

from p2pgan.data.datasets import Dataset
from p2pgan.gan.sampler import Sampler, unknown_classes
from p2pgan.gan.scoring.leaks import Estimate
from p2pgan.gan.scoring.utility import Labels, guesses, trained_classifier
from p2pgan.pixels import ImagesU8
from p2pgan.run.results.evaluation import synthetic_set
from p2pgan.seeds import EVERYONE, stream

_SAMPLES_MIN, _TAUGHT_MAX = 2000, 10_000
"""The fewest samples that a classifier learns from, and the most images of either kind."""

_CPU: Final = torch.device("cpu")

Accuracies = dict[str, Estimate]


def held_out_patients(data: Dataset) -> Labels:
    """Returns the patient of each held-out image. Without ids, each is a patient of its own."""
    return np.arange(len(data.test_images)) if data.test_patients is None else data.test_patients


def known_classes(sampler: Sampler) -> list[int]:
    """Returns the labels that all generators of `sampler` can be asked for."""
    if not sampler.class_names:
        return []
    vectors = sampler.generators.values()
    lacking = {label for one in vectors for label in unknown_classes(sampler.model, one)}
    return [label for label in range(len(sampler.class_names)) if label not in lacking]


@dataclass(frozen=True, eq=False)
class Worth:
    """Labeled samples, and all real images that are here, with which classifiers are compared."""

    seed: int
    whole: Dataset
    samples: tuple[ImagesU8, Labels]

    @classmethod
    def of(cls, sampler: Sampler, whole: Dataset) -> "Worth | None":
        """Draws the samples. Returns `None` unless two real classes are among the generator's."""
        like = whole.labels[np.isin(whole.labels, known_classes(sampler))]
        if len(np.unique(like)) < 2 or whole.classes > len(sampler.class_names):
            return None
        count = min(_TAUGHT_MAX, max(len(like), _SAMPLES_MIN))
        return cls(sampler.seed, whole, synthetic_set(sampler, like, count))

    def accuracies(self, site: Dataset) -> tuple[Accuracies, Accuracies]:
        """Trains classifiers on a site's images, on the samples, and on both.

        Returns their accuracies on the site's held-out images, and on those of `whole`.
        """
        chosen = stream(self.seed, EVERYONE, "audit").permutation(len(site.images))[:_TAUGHT_MAX]
        images, labels = site.images[chosen], site.labels[chosen]
        both = np.concatenate([images, self.samples[0]]), np.concatenate([labels, self.samples[1]])
        networks = {
            "own images": self._trained(images, labels),
            "samples": self._of_samples,
            "both": self._trained(*both),
        }
        own, everywhere = (
            {name: _accuracy(network, data) for name, network in networks.items()}
            for data in (site, self.whole)
        )
        return own, everywhere

    @cached_property
    def _of_samples(self) -> nn.Module:
        return self._trained(*self.samples)

    def _trained(self, images: ImagesU8, labels: Labels) -> nn.Module:
        rng = stream(self.seed, EVERYONE, "utility")
        return trained_classifier(images, labels, self.whole.classes, rng, _CPU)


def _accuracy(network: nn.Module, data: Dataset) -> Estimate:
    """Returns the accuracy on held-out images, with an interval for their number of patients."""
    accuracy = float((guesses(network, data.test_images, _CPU) == data.test_labels).mean())
    patients = len(np.unique(held_out_patients(data)))
    _, low, high = Estimate.of_share(round(accuracy * patients), patients)
    return Estimate(accuracy, min(low, accuracy), max(high, accuracy))
