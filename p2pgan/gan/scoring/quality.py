"""The thorough measurement at the end of a run: many images, and more than MS and FID say of them.

FID says how far generated images are from real ones, but not in which way: images that do not look
real, real ones that are never generated, and training images learned by heart have figures of
their own here. All but the last rest on the scorer's view of the images.

Shape letters: K generated images, M real ones, C classes (or channels, before height and width),
F features.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields
from functools import cached_property
from typing import Final

import torch
from torch import Tensor

from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import Reference, activations, scores_of

# --------------------------------------------------------------------------------------------------
# Whether a generator makes training images again.
#
# Held-out images lie at some distance from their nearest training images. Generated
# ones that lie nearer than nearly all of those are copies, or next to it.
#
# Shape letters: K generated images, M test images.

NEAR: Final = 0.01
"""Share of test images that lie as near to a training image as what is counted here."""

TOO_MANY: Final = 0.05
"""Share of generated images above which it is no chance: three in ten of a generator that has
learned its images by heart, or more, and none of others (`docs/guides/generators.md`)."""


_DUPLICATE: Final = 0.15
"""Share of the usual distance below which a test image is a near-duplicate."""


def are_held_out(tests_M: Tensor) -> Tensor:
    """Tells test images from near-duplicates of training images, by their distances to those. A few
    duplicates would make the threshold so low that no copy is found."""
    return tests_M >= _DUPLICATE * tests_M.quantile(0.9)


@dataclass(frozen=True)
class Copies:
    """What a comparison with training images has found."""

    images: int
    """Number of generated images."""
    near: int
    """Those of them that lie nearer to a training image than 99 % of test images do."""
    training: int
    """Training images that they were compared with."""
    tests: int
    """Test images that say how near is near."""
    threshold: float = 0.0
    """The distance below which an image is near."""

    @classmethod
    def of(cls, generated_K: Tensor, tests_M: Tensor, training: int) -> "Copies":
        """By the distances of generated and of test images to the nearest of `training` images.

        Test images that are near-duplicates of training images are left out.
        """
        held_out = tests_M[are_held_out(tests_M)]
        threshold = float(held_out.quantile(NEAR))
        near = int((generated_K < threshold).sum())
        return cls(len(generated_K), near, training, len(held_out), threshold)

    @property
    def are_many(self) -> bool:
        """Whether the generator makes training images again. Of few test images even the nearest
        may be far off: of images like them, more than `5 / (tests + 1)` lie nearer in one case of
        `exp(5)`."""
        by_chance = min(5 / (self.tests + 1), 0.9)
        return self.near > max(TOO_MANY, by_chance) * self.images


# --------------------------------------------------------------------------------------------------
# Precision and recall of generated images: how many look real, how much of the real is covered.
#
# A set of feature vectors stands for all images of its kind by its manifold: the union of balls,
# one around each vector, that reach to its k-th nearest neighbor in the set.
#
# Shape letters: K and M vectors, F features.

NEIGHBORS = 3
"""k: the authors' choice, which they found to be a fair trade of recall against precision."""

ROWS_AT_ONCE = 1000
"""Rows of a distance matrix computed at a time: 40 MB with 5,000 columns."""

ROUNDING = 1e-10
"""Tolerance of squared distances, relative to the largest squared length. A ball of radius
0 (equal vectors: a generator that lost its modes) must hold its own center."""


@dataclass(frozen=True, eq=False)
class Manifold:
    """A set of vectors with their balls."""

    centers_MF: Tensor
    """float64."""
    squared_radii_M: Tensor
    """Squared distance of each to its k-th nearest neighbor, rounding allowed for."""

    @classmethod
    def of(cls, vectors_MF: Tensor) -> "Manifold":
        """The manifold of these vectors; up to `NEIGHBORS` of them reach to the furthest."""
        vectors_MF = vectors_MF.double()
        squares_M = vectors_MF.square().sum(1)
        radii = [
            # The nearest of all is the vector itself.
            _less_own_square(part, vectors_MF, squares_M)
            .topk(min(NEIGHBORS + 1, len(vectors_MF)), largest=False, sorted=False)
            .values.amax(1)
            for part in torch.split(vectors_MF, ROWS_AT_ONCE)
        ]
        squared_radii_M = (torch.cat(radii) + squares_M).clamp(min=0.0)
        return cls(vectors_MF, squared_radii_M + ROUNDING * squares_M.max())

    def share_within(self, vectors_KF: Tensor) -> float:
        """Share of these vectors that lie in at least one ball."""
        squares_M = self.centers_MF.square().sum(1)
        # Within the ball of `m`: |v - m|^2 - r_m^2 <= 0. The least of these over `m` decides.
        return sum(
            int((self._excess(part, squares_M) <= 0).sum())
            for part in torch.split(vectors_KF.double(), ROWS_AT_ONCE)
        ) / len(vectors_KF)

    def _excess(self, vectors_KF: Tensor, squares_M: Tensor) -> Tensor:
        least_K = _less_own_square(
            vectors_KF, self.centers_MF, squares_M - self.squared_radii_M
        ).amin(1)
        return least_K + vectors_KF.square().sum(1)


def precision_recall(real: Manifold, generated_KF: Tensor) -> tuple[float, float]:
    """Share of generated vectors in the real manifold, and of real ones in the generated manifold.

    Args:
        real: of features of real images.
        generated_KF: features of generated images; as many, since the more there are of a kind,
            the smaller its balls.
    Returns:
        Precision and recall in [0, 1].
    Source: Kynkaanniemi et al. 2019, section 3, equations 1 and 2; deviation: features of a small
    classifier of the data at hand, in VGG-16's place.
    """
    recall = Manifold.of(generated_KF).share_within(real.centers_MF)
    return real.share_within(generated_KF), recall


def _less_own_square(vectors_KF: Tensor, others_MF: Tensor, squares_M: Tensor) -> Tensor:
    """`squares_m - 2 v m`, shape `(K, M)`: squared distances, the square of `v` still to come."""
    return torch.addmm(squares_M, vectors_KF, others_MF.mT, alpha=-2.0)


# --------------------------------------------------------------------------------------------------
# How far images are from the nearest training image: a generator that copies shows itself here.
#
# Shape letters: K images, M training images, D pixels of an image.


def nearest_distances(
    images_KCHW: Tensor, training: Iterable[Tensor], device: torch.device
) -> Tensor:
    """The distances of `nearest_neighbors`."""
    return nearest_neighbors(images_KCHW, training, device)[0]


def nearest_neighbors(
    images_KCHW: Tensor, training: Iterable[Tensor], device: torch.device
) -> tuple[Tensor, Tensor]:
    """Euclidean distance of each image to the nearest training image, over all its pixels.

    It is not divided by the number of pixels, as is usual: it compares within one data set only.
    The nearest is found in float32, by products; its distance is then taken anew, in float64, so
    that a copy has distance 0.

    Args:
        images_KCHW: images in [-1, 1], float32.
        training: all training images, `(M, C, H, W)` each time; some thousands at a time bound the
            memory.
        device: where it is computed.
    Returns:
        Distances, float64, and places among the training images; shape `(K,)`, on the CPU.
    """
    images_KD = images_KCHW.flatten(1).to(device)
    least_K = torch.full((len(images_KD),), torch.inf, device=device)
    distance_K = least_K.double()
    place_K, start = torch.zeros_like(least_K, dtype=torch.int64), 0
    for part in training:
        part_MD = part.flatten(1).to(device)
        squares_M = part_MD.square().sum(1)
        # |x - t|^2 less |x|^2, which is the same for every t.
        found_K, index_K = torch.addmm(squares_M, images_KD, part_MD.mT, alpha=-2.0).min(1)
        exact_K = (images_KD.double() - part_MD[index_K].double()).square().sum(1).sqrt()
        distance_K = torch.where(found_K < least_K, exact_K, distance_K)
        place_K = torch.where(found_K < least_K, start + index_K, place_K)
        least_K = torch.minimum(found_K, least_K)
        start += len(part)
    return distance_K.cpu(), place_K.cpu()


# --------------------------------------------------------------------------------------------------
# All figures together.

COMPARED_MAX = 5_000
"""Images of each side that precision and recall take: their cost grows with the square. For
real MNIST images 10,000 give the same within 0.01; poor ones may differ by 0.1, as one
far-off real image has a large ball."""

NEAREST_MAX = 1_000
"""Images whose nearest training images are looked for, each among all of them: on MNIST 94 GFLOP.
The mean of so many is known to about 1 %."""

SEEN_SHARE = 1 / 1000
"""The share of images that a class must have to count as seen. MNIST's scorer misreads 0.4 % of
real images, so a class that is never generated gets about 0.04 % of them by mistake: less than
this, while a fair share is a hundred times as much."""

SURE = 0.9
"""Probability of one class from which the scorer counts as sure of an image."""


@dataclass(frozen=True, kw_only=True)
class Quality:
    """All measures of one set of images. Every figure is NaN if an image is not finite."""

    samples: int
    """Images that FID, MS and the classes rest on."""
    fid: float
    """Frechet distance to the test images' features; 0 at best, no upper bound."""
    ms: float
    """Mode score; from 1 to the number of classes."""
    compared: int
    """Images of each side in precision and recall."""
    precision: float
    """Share of the images that look like test images, in [0, 1]."""
    recall: float
    """Share of test images that look like some of the images, in [0, 1]."""
    classes: float
    """Classes that at least one image in 1,000 belongs to, by the scorer. NaN if the scorer knows
    other classes than the data's; so are `class_kl`, `sure` and `histogram`."""
    class_kl: float
    """`KL(histogram || data)` against the training labels, in nats; 0 at best."""
    sure: float = math.nan
    """Share of the images whose likeliest class has a probability of at least `SURE`."""
    nearest: float
    """Mean Euclidean distance to the nearest training image, over the pixels in [-1, 1]."""
    nearest_samples: int
    """Images that `nearest` rests on."""
    histogram: tuple[float, ...]
    """Share of the images in each class, by the scorer."""

    @classmethod
    def of_numbers(cls, numbers: Sequence[float]) -> "Quality":
        """The inverse of `numbers`."""
        figures = dict(zip(_FIGURES, numbers, strict=False))
        counts = {name: int(figures.pop(name)) for name in _COUNTS}
        return cls(**figures, **counts, histogram=tuple(numbers[len(_FIGURES) :]))  # type: ignore[arg-type]

    def numbers(self) -> list[float]:
        """All of it as `FIGURES + C` numbers in a row, which travel between processes."""
        return [*(getattr(self, name) for name in _FIGURES), *self.histogram]


_FIGURES = tuple(field.name for field in fields(Quality) if field.name != "histogram")
_COUNTS = ("samples", "compared", "nearest_samples")

FIGURES = len(_FIGURES)
"""Numbers of a `Quality`, its histogram left out."""


@dataclass(frozen=True, eq=False)
class Yardstick:
    """The real images that generated ones are held against."""

    scorer: Scorer
    test_MCHW: Tensor
    """Test images in [-1, 1], float32, at least 2, in random order; as many as are generated, where
    there are."""
    training: Callable[[], Iterable[Tensor]]
    """All training images, some at a time."""
    shares_C: Tensor
    """Share of each class among them, float64, by their labels."""

    def quality(self, images_KCHW: Tensor, *, probes_KCHW: Tensor | None = None) -> Quality:
        """Measures generated images.

        Args:
            images_KCHW: generated images in [-1, 1], float32; at least 2.
            probes_KCHW: those whose nearest training images are looked for; `None`: the same.
        Raises:
            ConfigError: for fewer than 2 images, or images of another shape than the scorer's.
        """
        probes_KCHW = (images_KCHW if probes_KCHW is None else probes_KCHW)[:NEAREST_MAX]
        compared = min(len(images_KCHW), self._compared)
        if not images_KCHW.isfinite().all():
            return self._diverged(len(images_KCHW), compared, len(probes_KCHW))
        probabilities_KC, features_KF = activations(self.scorer, images_KCHW)
        (scores,) = scores_of(self._reference, probabilities_KC[None], features_KF[None])
        precision, recall = precision_recall(self._manifold(compared), features_KF[:compared])
        histogram_C = self._histogram(probabilities_KC)
        nearest_K = nearest_distances(probes_KCHW, self.training(), self.scorer.device)
        return Quality(
            samples=len(images_KCHW),
            fid=scores.fid,
            ms=scores.ms,
            compared=compared,
            precision=precision,
            recall=recall,
            classes=classes_seen(histogram_C),
            class_kl=class_divergence(histogram_C, self.shares_C),
            sure=self._sure(probabilities_KC),
            nearest=float(nearest_K.mean()),
            nearest_samples=len(probes_KCHW),
            histogram=tuple(histogram_C.tolist()),
        )

    def real(self, images_MCHW: Tensor) -> Quality:
        """What training images get in place of generated ones; no generator should do better.

        `nearest` is that of the test images: training images have themselves.
        """
        return self.quality(images_MCHW, probes_KCHW=self.test_MCHW)

    @cached_property
    def _features_MF(self) -> Tensor:
        return activations(self.scorer, self.test_MCHW)[1]

    @cached_property
    def _reference(self) -> Reference:
        return Reference.of(self._features_MF)

    @property
    def _compared(self) -> int:
        return min(len(self.test_MCHW), COMPARED_MAX)

    @cached_property
    def _whole(self) -> Manifold:
        return Manifold.of(self._features_MF[: self._compared])

    def _manifold(self, count: int) -> Manifold:
        """The manifold of `count` test images: both sides must have equally many."""
        return self._whole if count == self._compared else Manifold.of(self._features_MF[:count])

    def _histogram(self, probabilities_KC: Tensor) -> Tensor:
        classes = len(self.shares_C)
        if probabilities_KC.shape[1] != classes:
            return torch.full((classes,), math.nan, dtype=torch.float64)
        return class_histogram(probabilities_KC)

    def _sure(self, probabilities_KC: Tensor) -> float:
        if not 1 < probabilities_KC.shape[1] == len(self.shares_C):
            return math.nan
        return float((probabilities_KC.amax(1) >= SURE).double().mean())

    def _diverged(self, samples: int, compared: int, nearest_samples: int) -> Quality:
        return Quality(
            samples=samples,
            fid=math.nan,
            ms=math.nan,
            compared=compared,
            precision=math.nan,
            recall=math.nan,
            classes=math.nan,
            class_kl=math.nan,
            nearest=math.nan,
            nearest_samples=nearest_samples,
            histogram=(math.nan,) * len(self.shares_C),
        )


def class_histogram(probabilities_KC: Tensor) -> Tensor:
    """Share of the images whose likeliest class is each, `(C,)` float64."""
    samples, classes = probabilities_KC.shape
    counts_C = torch.bincount(probabilities_KC.argmax(1), minlength=classes)
    return counts_C.double() / samples


def classes_seen(histogram_C: Tensor) -> float:
    """Classes with at least `SEEN_SHARE` of the images; NaN if the histogram is."""
    return math.nan if histogram_C.isnan().any() else float((histogram_C >= SEEN_SHARE).sum())


def class_divergence(histogram_C: Tensor, shares_C: Tensor) -> float:
    """`KL(histogram || shares)` in nats: finite for lost classes, which the reverse is not.

    Of `C` equally frequent classes of which `c` are left, equally frequent, it is `ln(C / c)`.
    Infinite if there are images of a class that the data does not have.
    """
    has_any = histogram_C != 0  # 0 log 0 is 0, also where the data has none; NaN is not 0
    return float((histogram_C * (histogram_C / shares_C).log())[has_any].sum().clamp(min=0.0))
