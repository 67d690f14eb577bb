"""Finds the generated images that copy a training image, at a known rate of false alarms.

An image's *ratio* is its distance to the nearest training image, divided by its distance to the
fourth nearest patient (after Lowe 2004, and Carlini et al. 2023). A copy has a ratio near 0. A
blurred or blank image is about equally near to many patients, and has a ratio near 1. Real images
of patients that the search does not contain show which ratios occur by chance.

Shape letters: K query images, M training images, V flips and shifts, D pixels, A axes,
J candidates, N real images that are no copies.
"""

import itertools
import math
from dataclasses import dataclass
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.scoring.quality import Copies

FALSE_ALARM: Final = 0.002
"""The probability with which one test of an audit wrongly reports a leak."""

_SHIFT, _AXES, _CANDIDATES, _NEIGHBOR = 3, 32, 8, 4
"""The largest shift in pixels, the principal axes of the rough search, the patients that it hands
to the exact comparison, and the rank of the patient whose distance divides."""

_PAIRS_MAX: Final = 700_000
"""The most comparisons per query with which the rough search still tries every shift."""

_LEVEL: Final = 2 / 255
"""One gray level, in images from -1 to 1."""

_EXACT_MIN, _EXACT_MAX, _DUPLICATE_MAX = 0.01, 0.5, 0.25
"""The range of the ratio below which one sample proves a leak, and the largest ratio of a real
image that can count as a duplicate."""


def are_blank(images_KD: Tensor) -> Tensor:
    """Returns a mask of the nearly uniform images, which tell nothing about a patient."""
    offsets_KD = (images_KD - images_KD.median(1, keepdim=True).values).abs()
    return (offsets_KD > 8 * _LEVEL).float().mean(1) < 0.03


def nearest_patients(distances_KM: Tensor, patients_M: Tensor, count: int) -> tuple[Tensor, Tensor]:
    """Returns the distances and indices of the nearest image of each of `count` nearest patients.

    Where there are fewer patients, the last distances are infinite. `distances_KM` is overwritten.
    """
    distances, places = [], []
    for _ in range(count):
        least_K, place_K = distances_KM.min(1)
        distances_KM.masked_fill_(patients_M == patients_M[place_K, None], math.inf)
        distances.append(least_K)
        places.append(place_K)
    return torch.stack(distances, 1), torch.stack(places, 1)


def feature_ratios(
    features_KF: Tensor, training_MF: Tensor, patients_M: Tensor, own_K: Tensor | None = None
) -> Tensor:
    """Returns the ratios of feature vectors, each without the images of its patient in `own_K`."""
    distances_KM = torch.cdist(features_KF.double(), training_MF.double())
    if own_K is not None:
        distances_KM.masked_fill_(patients_M == own_K[:, None], math.inf)
    nearest_KJ, _ = nearest_patients(distances_KM, patients_M, _NEIGHBOR)
    floor = 1e-4 * float(training_MF.norm(dim=1).mean()) + 1e-12
    ratios_K = (nearest_KJ[:, 0] + floor) / (nearest_KJ[:, -1] + floor)
    return ratios_K.where(nearest_KJ[:, -1].isfinite(), 1)


@dataclass(frozen=True)
class Matches:
    """The nearest training image of each query, with its Euclidean distance and the ratio."""

    distances_K: Tensor
    places_K: Tensor
    ratios_K: Tensor


class Search:
    """Finds the nearest training images in pixels, allowing for flips and small shifts.

    Only the centers of the training images are compared, so it does not matter how a shifted copy
    fills its border. Principal components select a few patients and their best flips and shifts,
    which are then compared in all pixels.
    """

    def __init__(self, training_MCHW: Tensor, patients_M: Tensor) -> None:
        height, width = training_MCHW.shape[2:]
        self._shift = shift = min(_SHIFT, min(height, width) // 8)
        self._size = height - 2 * shift, width - 2 * shift
        self._training_MD, self._patients_M = self.centers(training_MCHW), patients_M
        some_MD = self._training_MD[:: -(-len(patients_M) // 400)]
        axes_AD = torch.linalg.svd(some_MD - some_MD.mean(0), full_matrices=False)[2][:_AXES]
        self._origin_A = axes_AD @ some_MD.mean(0)
        self._rough_MA = self._training_MD @ axes_AD.T - self._origin_A
        axes = axes_AD.reshape(len(axes_AD), -1, *self._size)
        shifted = [
            functional.pad(axes, (x, 2 * shift - x, y, 2 * shift - y)).flatten(1)
            for y, x in itertools.product(range(2 * shift + 1), repeat=2)
        ]
        self._projection = torch.cat(shifted).T.contiguous()
        """The matrix that takes a whole image to the coordinates of each of its shifted centers."""
        self._squares_M = self._rough_MA.square().sum(1)
        is_even = (torch.arange(2 * shift + 1) - shift) % 2 == 0
        self._tried_V = (is_even[:, None] & is_even).flatten().repeat(4)
        if shift < 2 or len(self._tried_V) * len(patients_M) <= _PAIRS_MAX:
            self._tried_V.fill_(True)

    def centers(self, images_KCHW: Tensor) -> Tensor:
        """Returns the pixels `(K, D)` that are compared in images that are not shifted."""
        (height, width), shift = self._size, self._shift
        return images_KCHW[..., shift : shift + height, shift : shift + width].flatten(1)

    def matches(self, images_KCHW: Tensor, own_K: Tensor | None = None) -> Matches:
        """Searches for each image, but not among the images of its patient in `own_K`."""
        found = [
            self._matches(images_KCHW[part], None if own_K is None else own_K[part])
            for part in torch.split(torch.arange(len(images_KCHW)), 64)
        ]
        return Matches(*map(torch.cat, zip(*found, strict=True)))

    def _matches(self, images_KCHW: Tensor, own_K: Tensor | None) -> tuple[Tensor, Tensor, Tensor]:
        flips = [images_KCHW, images_KCHW.flip(3), images_KCHW.flip(2), images_KCHW.flip(2, 3)]
        flipped, rows_K = torch.stack(flips, 1), torch.arange(len(images_KCHW))
        moved_KVA = (flipped.flatten(2) @ self._projection).view(
            len(rows_K), len(self._tried_V), -1
        )
        moved_KVA -= self._origin_A
        rough_KM = torch.stack([*map(self._rough, moved_KVA[:, self._tried_V])])
        if own_K is not None:
            rough_KM.masked_fill_(self._patients_M == own_K[:, None], math.inf)
        rough_KJ, places_KJ = nearest_patients(rough_KM, self._patients_M, _CANDIDATES)
        best_KJ = torch.cdist(self._rough_MA[places_KJ], moved_KVA).argmin(2)
        windows = flipped.unfold(3, self._size[0], 1).unfold(4, self._size[1], 1)
        flip_KJ, y_KJ, x_KJ = torch.unravel_index(best_KJ, (4, *windows.shape[3:5]))
        moved_KJD = windows[rows_K[:, None], flip_KJ, :, y_KJ, x_KJ].flatten(2)
        exact_KJ = moved_KJD.sub_(self._training_MD[places_KJ]).norm(dim=2)
        exact_KJ, order_KJ = exact_KJ.where(rough_KJ.isfinite(), math.inf).sort(1)
        places_K = places_KJ[rows_K, order_KJ[:, 0]]
        nearest_KD = self._training_MD[places_K]
        # A copy must also match the image better than a uniform one does.
        contrast_K = (nearest_KD - nearest_KD.mean(1, keepdim=True)).norm(dim=1)
        scale_K = torch.minimum(exact_KJ[:, _NEIGHBOR - 1], contrast_K)
        floor = 0.02 * _LEVEL * math.sqrt(nearest_KD.shape[1])
        ratios_K = ((exact_KJ[:, 0] + floor) / (scale_K + floor)).clamp(max=1)
        return exact_KJ[:, 0].double(), places_K, ratios_K.where(~are_blank(nearest_KD), 1).double()

    def _rough(self, moved_VA: Tensor) -> Tensor:
        """Returns the least squared distance of any version of a query to each training image."""
        squares_V = moved_VA.square().sum(1)
        least_M = torch.addmm(squares_V[:, None], moved_VA, self._rough_MA.T, alpha=-2).amin(0)
        return least_M.add_(self._squares_M)


def are_duplicates(ratios_N: Tensor) -> Tensor:
    """Returns a mask of the real images that are duplicates of another patient's training image.

    Their ratios are far below what the bulk of the ratios explains. A few of them would otherwise
    pass for chance, and hide all copies.
    """
    if not len(ratios_N):
        return ratios_N < 0
    quarter, half = ratios_N.quantile(torch.tensor([0.25, 0.5]).to(ratios_N)).tolist()
    # Shares grow as a power of the ratio. Chance puts 0.01 images below the bound.
    bound = quarter * (0.04 / len(ratios_N)) ** math.log2(half / quarter)
    return ratios_N.lt(min(bound, _DUPLICATE_MAX))


def chance_of(count: int, rank: int, known: int) -> Tensor:
    """Returns the probability that at least 0, 1, ..., `count` of `count` new values are extreme.

    A value is extreme if it is below the `rank`-th smallest of `known` values with the same
    distribution. The number of such values is beta-binomial, whatever that distribution is.
    """
    hits = torch.arange(count + 1, dtype=torch.float64)
    logs = (hits + rank).lgamma() + (count - hits + known + 1 - rank).lgamma()
    logs -= (hits + 1).lgamma() + (count - hits + 1).lgamma()
    return logs.softmax(0).flip(0).cumsum(0).flip(0)


def chance_of_preference(places_K: Tensor, patients_M: Tensor, training: int) -> float:
    """Returns the probability that chance puts near samples at so many training patients.

    `patients_M` has the patient of each searched image. The first `training` images are training
    images, and the others are held out. `places_K` has the nearest image of each near sample.

    A generator that has seen none of the images comes near to both kinds alike, however smooth or
    repetitive its samples are. A patient counts once, because one lucky mode of a generator puts
    any number of samples there.
    """
    hits = len({*patients_M[places_K[places_K < training]].tolist()})
    count = len({*patients_M[places_K].tolist()})
    share = torch.tensor(training / len(patients_M), dtype=torch.float64)
    as_many = torch.arange(hits, count + 1, dtype=torch.float64)
    chance = torch.distributions.Binomial(count, share)
    return float(chance.log_prob(as_many).exp().sum())  # type: ignore[no-untyped-call]


def _exact_threshold(sorted_N: Tensor, share: float) -> float:
    """Returns the ratio below which only the tiny `share` of images falls by chance.

    It extends the lowest ratios in `sorted_N` by a power law (Hill 1975), and allows for the error
    of the fitted exponent.
    """
    tail = min(50, len(sorted_N) // 2)
    if not tail:
        return _EXACT_MIN
    start = float(sorted_N[tail])
    spread = float((start / sorted_N[:tail]).log().sum())
    fitted = start * math.exp(-spread * ((tail / len(sorted_N) / share) ** (1 / tail) - 1))
    return min(max(fitted, _EXACT_MIN), _EXACT_MAX)


@dataclass(frozen=True)
class FoundCopies(Copies):
    """Copies by their ratios. `tests` counts the real images that have set the thresholds."""

    limit: int = 0
    """The most near samples that chance explains, if samples vary as real images do. More prove no
    leak before `chance_of_preference` confirms them."""
    exact: int = 0
    """The number of near-exact copies, of which chance explains none."""
    exact_threshold: float = 0.0

    @classmethod
    def among(
        cls, samples_K: Tensor, real_N: Tensor, training: int, alarm: float, *, has_exact: bool
    ) -> "FoundCopies":
        """Judges the ratios of samples by those of real images, one for each patient.

        `alarm` is the probability of a false alarm for each of the two counts. Near-exact copies
        are counted only with `has_exact`.
        """
        sorted_N, count, rank = real_N.sort().values, len(samples_K), max(1, len(real_N) // 500)
        threshold, limit = 0.0, count
        if len(real_N):
            threshold = float(sorted_N[rank - 1])
            limit = int((chance_of(count, rank, len(real_N)) > alarm).sum()) - 1
        exact = _exact_threshold(sorted_N, alarm / count) if has_exact else 0.0
        return cls(
            images=count,
            near=int((samples_K < threshold).sum()),
            training=training,
            tests=len(real_N),
            threshold=threshold,
            limit=limit,
            exact=int((samples_K < exact).sum()),
            exact_threshold=exact,
        )

    @property
    def are_many(self) -> bool:
        """Whether there is a near-exact copy, or there are more near samples than the limit."""
        return self.exact > 0 or self.near > self.limit
