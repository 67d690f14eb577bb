"""Measures image quality thoroughly at the end of a run, with more metrics than MS and FID.

FID says how far generated images are from real ones, but not why. Separate metrics here cover
unrealistic images (precision), real images that are never generated (recall), and memorized
training images. All but the last use the scorer's features.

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

from p2pgan.devices import beside_float64, in_float64
from p2pgan.gan.scoring.manifold import Manifold, precision_recall
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import (
    KnownReference,
    Origins,
    Reference,
    activations,
    joined,
    margins,
    scores_of,
)
from p2pgan.gan.scoring.search import DUPLICATE_MAX, Search, are_duplicates

# --------------------------------------------------------------------------------------------------
# Detection of copied training images.
#
# Held-out images come more or less near to a training image. A generated image that comes nearer
# than nearly all of them counts as a copy. Nearness is the ratio of `search.py`.
#
# Shape letters: K generated images, M test images.

NEAR: Final = 0.01
"""The quantile of the test images' ratios below which a generated image counts as a copy."""

_RATIO_MAX: Final = 0.8
"""No image with a higher ratio is a copy (Lowe 2004), whatever a few test images suggest."""

TOO_MANY: Final = 0.05
"""The fraction of copies above which a generator counts as memorizing. See
`docs/results.md` for the fractions of small and large training sets."""


@dataclass(frozen=True)
class CopyCounts:
    """The result of searching generated images for copies of training images."""

    images: int
    """Number of generated images."""
    near: int
    """The number of generated images closer to a training image than 99 % of test images are."""
    training: int
    """The number of training images that were searched."""
    tests: int
    """The number of test images that set the threshold."""
    threshold: float = 0.0
    """The ratio below which 1 % of those test images lie."""

    @staticmethod
    def by_ratios(generated_K: Tensor, tests_M: Tensor, training: int) -> CopyCounts:
        """Counts the near ones by the ratios of a `Search`. Duplicate test images do not count."""
        held_out = tests_M[~are_duplicates(tests_M)]
        threshold = DUPLICATE_MAX
        if len(held_out):
            threshold = min(float(held_out.quantile(NEAR, interpolation="lower")), _RATIO_MAX)
        near = int((generated_K < threshold).sum())
        return CopyCounts(len(generated_K), near, training, len(held_out), threshold)

    @property
    def are_many(self) -> bool:
        """Whether more generated images look like copies of training images than chance explains.

        The limit is the fraction `TOO_MANY`, or `5 / (tests + 1)` if that is higher, because few
        test images give an unreliable distance threshold. A generator that copies nothing exceeds
        the latter with a probability of about `exp(-5)`.
        """
        return self.near > self._limit * self.images

    @property
    def _limit(self) -> float:
        return max(TOO_MANY, min(5 / (self.tests + 1), 0.9))


# --------------------------------------------------------------------------------------------------
# Distances to the nearest training image, which expose a generator that copies.
#
# Shape letters: K images, M training images, D pixels of an image.


def nearest_neighbors(
    images_KCHW: Tensor, training: Iterable[Tensor], device: torch.device
) -> tuple[Tensor, Tensor]:
    """Finds each image's nearest training image by Euclidean distance over all pixels.

    Distances are not divided by the number of pixels, so they are comparable only within a data
    set. The search uses float32 products. The distance is then recomputed in float64, so that a
    copy has distance 0.

    Args:
        images_KCHW: images in [-1, 1], float32.
        training: all training images, in chunks `(M, C, H, W)` of a few thousand to limit memory.
        device: where it is computed.
    Returns:
        The float64 distances and the indices of the training images, `(K,)` each, on the CPU.
    """
    images_KD = images_KCHW.flatten(1).to(device)
    least_K = torch.full((len(images_KD),), torch.inf, device=device)
    distance_K = in_float64(least_K)
    place_K, start = torch.zeros_like(least_K, dtype=torch.int64), 0
    for part in training:
        part_MD = part.flatten(1).to(device)
        squares_M = part_MD.square().sum(1)
        # |x - t|^2 less |x|^2, which is the same for every t.
        rough_K, index_K = torch.addmm(squares_M, images_KD, part_MD.mT, alpha=-2.0).min(1)
        exact_K = (in_float64(images_KD) - in_float64(part_MD[index_K])).square().sum(1).sqrt()
        distance_K = torch.where(beside_float64(rough_K < least_K), exact_K, distance_K)
        place_K = torch.where(rough_K < least_K, start + index_K, place_K)
        least_K = torch.minimum(rough_K, least_K)
        start += len(part)
    return distance_K.cpu(), place_K.cpu()


# --------------------------------------------------------------------------------------------------
# All metrics together.

COMPARED_MAX = 5_000
"""The most real or generated images used for precision and recall, whose cost is quadratic. For
real MNIST images, 10,000 give the same result within 0.01. For poor images it may differ by 0.1,
because one outlying real image has a large ball."""

NEAREST_MAX = 1_000
"""The most images whose nearest training image is searched for, which costs 94 GFLOP on MNIST.
Their mean distance is accurate to about 1 %."""

SEEN_SHARE = 1 / 1000
"""The share of images that a class must have to count as seen. MNIST's scorer misreads 0.4 % of
real images, so a class that is never generated gets about 0.04 % of them by mistake: less than
this, while a fair share is a hundred times as much."""

SURE = 0.9
"""The class probability from which the scorer counts as confident about an image."""


@dataclass(frozen=True, kw_only=True)
class MeasuredQuality:
    """All quality metrics of one set of images. They are NaN if any image is not finite."""

    samples: int
    """The number of images used for FID, MS and the class metrics."""
    fid: float
    """Frechet distance to the test images' features; 0 at best, no upper bound."""
    ms: float
    """Mode score; from 1 to the number of classes."""
    compared: int
    """The number of real and of generated images used for precision and recall."""
    precision: float
    """Share of the images that look like test images, in [0, 1]."""
    recall: float
    """Share of test images that look like some of the images, in [0, 1]."""
    classes: float
    """The number of classes to which the scorer assigns at least one image in 1,000. If the
    scorer's classes differ from the data's, this, `class_kl`, `sure` and `histogram` are NaN."""
    class_kl: float
    """`KL(histogram || data)` against the training labels, in nats; 0 at best."""
    sure: float = math.nan
    """Share of the images whose likeliest class has a probability of at least `SURE`."""
    nearest: float
    """Mean Euclidean distance to the nearest training image, over the pixels in [-1, 1]."""
    nearest_samples: int
    """The number of images used for `nearest` and `copies`."""
    copies: float = math.nan
    """Share of the images that are nearer to a training image than 99 % of the test images are."""
    copies_limit: float = math.nan
    """The share of copies above which a generator counts as copying; see `CopyCounts.are_many`."""
    margin: float = math.nan
    """Half the width of the FID's 95 % interval; NaN with too few test images."""
    histogram: tuple[float, ...]
    """Share of the images in each class, by the scorer."""

    @classmethod
    def of_numbers(cls, numbers: Sequence[float]) -> MeasuredQuality:
        """Rebuilds a `MeasuredQuality` from the result of `numbers`."""
        figures = dict(zip(_FIGURES, numbers, strict=False))
        counts = {name: int(figures.pop(name)) for name in _COUNTS}
        return cls(**figures, **counts, histogram=tuple(numbers[len(_FIGURES) :]))  # type: ignore[arg-type]

    def numbers(self) -> list[float]:
        """Flattens all fields into a list of numbers, histogram last, to send between processes."""
        return [*(getattr(self, name) for name in _FIGURES), *self.histogram]


_FIGURES = tuple(field.name for field in fields(MeasuredQuality) if field.name != "histogram")
_COUNTS = ("samples", "compared", "nearest_samples")

FIGURES = len(_FIGURES)
"""The number of fields of a `MeasuredQuality`, without its histogram."""


@dataclass(frozen=True, eq=False)
class Yardstick:
    """Holds the real images that generated ones are compared with, and computes the metrics."""

    scorer: Scorer
    test_MCHW: Tensor
    """At least 2 shuffled test images, float32 in [-1, 1]; if possible as many as are generated."""
    training: Callable[[], Iterable[Tensor]]
    """A function that yields all training images in chunks."""
    shares_C: Tensor
    """The fraction of training images in each class, float64."""
    _origins: Origins | None = None
    """The labels and patients of the test images, without which an FID gets no margin."""
    _patients_M: Tensor | None = None
    """The patient of each training image, if they are known."""

    def quality(
        self, images_KCHW: Tensor, *, probes_KCHW: Tensor | None = None, _classes: int = 0
    ) -> MeasuredQuality:
        """Computes FID, precision, recall and the other quality metrics of generated images.

        Args:
            images_KCHW: generated images in [-1, 1], float32; at least 2.
            probes_KCHW: the images for the nearest-neighbor search; `None` uses `images_KCHW`.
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
        nearest_K, _ = nearest_neighbors(probes_KCHW, self.training(), self.scorer.device)
        copies = self._copies(probes_KCHW)
        margin = self._origins and joined(*margins(self._reference, [features_KF], _classes))
        return MeasuredQuality(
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
            copies=copies.near / copies.images,
            copies_limit=copies._limit,
            margin=math.nan if margin is None else margin,
            histogram=tuple(histogram_C.tolist()),
        )

    def real(self, images_MCHW: Tensor) -> MeasuredQuality:
        """Computes the quality metrics of real training images, as a baseline for generators.

        The distance to the nearest training image is measured from test images instead, because a
        training image would find itself.
        """
        return self.quality(images_MCHW, probes_KCHW=self.test_MCHW)

    @cached_property
    def _features_MF(self) -> Tensor:
        return activations(self.scorer, self.test_MCHW)[1]

    @cached_property
    def _reference(self) -> Reference:
        if self._origins is None:
            return Reference.of(self._features_MF)
        return KnownReference.with_origins(self._features_MF, self._origins)

    def _copies(self, images_KCHW: Tensor) -> CopyCounts:
        return CopyCounts.by_ratios(self._search.matches([images_KCHW]).ratios_K, self._ratios_M, 0)

    @cached_property
    def _search(self) -> Search:
        return Search(self.training(), self._patients_M)

    @cached_property
    def _ratios_M(self) -> Tensor:
        return self._search.matches([self.test_MCHW[:NEAREST_MAX]]).ratios_K

    @property
    def _compared(self) -> int:
        return min(len(self.test_MCHW), COMPARED_MAX)

    @cached_property
    def _whole(self) -> Manifold:
        return Manifold.of(self._features_MF[: self._compared])

    def _manifold(self, count: int) -> Manifold:
        """Returns the k-nearest-neighbor balls of the first `count` test images' features.

        Precision and recall need equally many real and generated images.
        """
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

    def _diverged(self, samples: int, compared: int, nearest_samples: int) -> MeasuredQuality:
        return MeasuredQuality(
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
    """Returns the fraction of images assigned to each class, `(C,)` float64."""
    samples, classes = probabilities_KC.shape
    counts_C = torch.bincount(probabilities_KC.argmax(1), minlength=classes)
    return counts_C.double() / samples


def classes_seen(histogram_C: Tensor) -> float:
    """Counts the classes with at least `SEEN_SHARE` of the images; NaN for a NaN histogram."""
    return math.nan if histogram_C.isnan().any() else float((histogram_C >= SEEN_SHARE).sum())


def class_divergence(histogram_C: Tensor, shares_C: Tensor) -> float:
    """Returns the KL divergence, in nats, of the generated class frequencies from the real ones.

    It is `KL(histogram_C || shares_C)`, which stays finite if a class is never generated.
    Generating `c` of `C` equally frequent classes equally often gives `ln(C / c)`. It is infinite
    if a generated class is absent from the real data.
    """
    has_any = histogram_C != 0  # 0 log 0 is 0, also where the data has none; NaN is not 0
    return float((histogram_C * (histogram_C / shares_C).log())[has_any].sum().clamp(min=0.0))
