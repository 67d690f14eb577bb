"""Compares saved generators with the real images on this machine, for utility and copies."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from statistics import fmean
from typing import Any, Final

import numpy as np
import torch
from torch import nn

from p2pgan.config.training import SAMPLES_MAX
from p2pgan.data.datasets import Dataset, labels_shown
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.sampler import Sampler, masked_set, unknown_classes
from p2pgan.gan.scoring.leaks import Estimate
from p2pgan.gan.scoring.quality import NEAR, NEAREST_MAX, CopyCounts, nearest_neighbors
from p2pgan.gan.scoring.search import Matches, Search, are_duplicates, in_parts
from p2pgan.gan.scoring.segmenter import WithMasks, dice_by_label, segmented, trained_segmenter
from p2pgan.gan.scoring.utility import Accuracy, Labels, guesses, trained_classifier
from p2pgan.pixels import Floats, ImagesU8, to_float, to_uint8
from p2pgan.results.conclusion import independent_tests
from p2pgan.seeds import EVERYONE, stream

COMPARED_MIN: Final = 100
"""Minimum number of generated images in the check for copies, however large the data set."""

PRODUCTS_MAX: Final = 100_000_000_000
"""Maximum number of pixel products in a larger check: a few seconds on a CPU."""

VALUES_AT_ONCE: Final = 20_000_000
"""Floats of training images, and of their distances, held at a time: 80 MB each."""

SHOWN: Final = 12
"""Pairs of each kind in a picture."""


@dataclass(frozen=True, kw_only=True)
class Utility:
    """The test accuracies of a classifier trained on generated images and one trained on real."""

    generated: Accuracy
    """Accuracy after training on generated images alone."""
    real: Accuracy
    """Accuracy after training on the real images."""
    commonest: float
    """Share of the commonest class among the test images: the accuracy of always guessing it."""
    classes: tuple[str, ...]
    images: int
    """Number of generated images."""
    training: int
    tests: int


def utility(sampler: Sampler, data: Dataset, count: int | None, device: torch.device) -> Utility:
    """Trains one classifier on generated images and one on real images, and tests both.

    A generated image is labeled with the class that the generator was asked for.

    Args:
        sampler: a sampler of conditional generators.
        data: real images, with the generators' labels.
        count: the number of generated images, with the training images' class distribution. `None`:
            as many as there are training images, up to `SAMPLES_MAX`.
        device: where the classifiers learn.
    Raises:
        DataError: if the real images have one class only, or more than the generators.
        ConfigError: for fewer images than classes.
        CheckpointError: if a generator has diverged.
    """
    classes, present = data.classes, len(np.unique(data.labels))
    if present < 2 or classes > len(sampler.class_names):
        raise DataError(
            message="the data has only one class, but training a classifier needs at least two"
            if present < 2
            else f"the data has {classes} classes, the generator only {len(sampler.class_names)}",
            at="--data",
            hint="give `--data` a folder with one subfolder for each class of the run",
        )
    count = count or min(len(data.images), SAMPLES_MAX)
    if count < present:
        expected = f"at least {present} images, one per class"
        raise ConfigError(expected=expected, got=f"`{count}`", at="--samples")

    def tested(images: ImagesU8, labels: Labels) -> Accuracy:
        rng = stream(sampler.seed, EVERYONE, "utility")
        network = trained_classifier(images, labels, classes, rng, device)
        return Accuracy.of(guesses(network, data.test_images, device), data.test_labels, classes)

    return Utility(
        generated=tested(*synthetic_set(sampler, data.labels, count)),
        real=tested(data.images, data.labels),
        commonest=float(np.bincount(data.test_labels).max() / len(data.test_labels)),
        classes=data.class_names or sampler.class_names[:classes],
        images=count,
        training=len(data.images),
        tests=len(data.test_images),
    )


def synthetic_set(sampler: Sampler, like: Labels, count: int) -> tuple[ImagesU8, Labels]:
    """Generates `count` uint8 images and their labels, with the class proportions of `like`."""
    labels = np.sort(like)[(2 * np.arange(count) + 1) * len(like) // (2 * count)]
    images, filled = np.empty((count, *sampler.model.image_shape), np.uint8), 0
    for _, part in sampler.labelled(dict(enumerate(np.bincount(labels).tolist()))):
        images[filled : filled + len(part)] = to_uint8(part)
        filled += len(part)
    return images, labels


@dataclass(frozen=True, eq=False)
class NearestImages:
    """The nearest training image for each of a set of images."""

    images: Floats
    distances: torch.Tensor
    places: Labels
    """Indices into the training images."""
    aligned: Matches
    """What the search for copies has found."""

    def closest(self, training: ImagesU8) -> tuple[Floats, Floats]:
        """Returns the images that are nearest to a training image, and those training images.

        There are at most `SHOWN` pairs, closest first, and no training image appears twice.
        """
        values, places = self.aligned.ratios_K, self.aligned.places_K.numpy()
        order = values.argsort(stable=True).numpy()
        firsts = np.unique(places[order], return_index=True)[1]
        shown = order[np.sort(firsts)[:SHOWN]]
        return self.images[shown], to_float(training[places[shown]])


@dataclass(frozen=True, eq=False)
class Memorisation:
    """The nearest training images of generated images, and of held-out images for comparison."""

    generated: NearestImages
    tests: NearestImages
    training: ImagesU8

    @property
    def _judged(self) -> CopyCounts:
        generated, tests = self.generated.aligned, self.tests.aligned
        return CopyCounts.by_ratios(generated.ratios_K, tests.ratios_K, len(self.training))

    @property
    def copies(self) -> CopyCounts:
        """The counts. Their `threshold` is a plain distance, which compares with `distances`."""
        distances = self.tests.distances[~are_duplicates(self.tests.aligned.ratios_K)]
        threshold = float(distances.quantile(NEAR)) if len(distances) else 0.0
        return replace(self._judged, threshold=threshold)

    @property
    def copied(self) -> int:
        """The number of training images that have a near copy among the samples."""
        found = self.generated.aligned
        return len(torch.unique(found.places_K[found.ratios_K < self._judged.threshold]))


def memorisation(
    sampler: Sampler, data: Dataset, count: int | None, device: torch.device
) -> Memorisation:
    """Finds the nearest training image of generated and of held-out images, to detect copying.

    Args:
        sampler: the generators.
        data: the training images, and held-out images.
        count: the number of generated images; `None`: up to `NEAREST_MAX`, within a few seconds.
        device: where it is computed.
    Raises:
        CheckpointError: if a generator has diverged.
    """
    training, pixels = data.images, data.images[0].size
    usual = min(NEAREST_MAX, max(COMPARED_MIN, PRODUCTS_MAX // (2 * pixels * len(training))))

    patients_M = torch.from_numpy(data.patients_of(np.arange(len(training))))
    search = Search(in_parts(training), patients_M)

    def neighbors(images: Floats) -> NearestImages:
        at_once = max(1, VALUES_AT_ONCE // max(pixels, len(images)))
        parts = np.split(training, range(at_once, len(training), at_once))
        floats = (torch.from_numpy(to_float(part)) for part in parts)
        distances, places = nearest_neighbors(torch.from_numpy(images), floats, device)
        aligned = search.matches([torch.from_numpy(images)])
        return NearestImages(images, distances, places.numpy(), aligned)

    count = count or usual
    images = np.concatenate([part for _, part in sampler.labelled({None: count})])
    order = independent_tests(data, np.random.default_rng(abs(sampler.seed)))
    chosen = np.sort(order[: max(count, usual)])
    tests = to_float(data.test_images[chosen])
    return Memorisation(neighbors(images), neighbors(tests), training)


# --------------------------------------------------------------------------------------------------
# Measures whether a generator's images and masks can train a segmenter for real images.

_SAMPLES: Final = 1500
"""The usual number of samples. The training of a segmenter draws each about three times."""


def dice_document(
    sampler: Sampler, data: Dataset, labels: Sequence[str], count: int | None, device: torch.device
) -> dict[str, Any]:
    """Trains segmenters on samples, on the real training images and on both, and tests each.

    Raises:
        DataError: if no test image shows a label.
    """
    if data.masks is None or data.test_masks is None or not labels_shown(data.test_masks).any():
        raise DataError(
            message="a segmenter cannot be tested, because no test image has a label in its mask",
            at="--utility",
            hint="give more images with `--data`",
        )
    tests_MHW, real = data.test_masks, (data.images, data.masks)
    generated = masked_set(sampler, count or _SAMPLES)

    def tested(*sets: WithMasks) -> dict[str, Any]:
        rng = stream(sampler.seed, EVERYONE, "utility")
        network = trained_segmenter(sets, len(labels), rng, device)
        each = dice_by_label(segmented(network, data.test_images, device), tests_MHW, len(labels))
        return {"mean": fmean(one for one in each if one is not None), "by_label": each}

    return {
        "generated": tested(generated),
        "real": tested(real),
        "both": tested(real, generated),
        "labels": [*labels],
        "images": len(generated[0]),
        "training": len(data.images),
        "tests": len(data.test_images),
    }


# --------------------------------------------------------------------------------------------------
# Measures whether a generator's samples improve a classifier that a site trains on its images.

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
    def of(cls, sampler: Sampler, whole: Dataset) -> Worth | None:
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
