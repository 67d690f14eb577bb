"""Represents feature statistics as sums that nodes can add up: count, features and outer products.

FID needs a mean and a covariance, and both follow from sums. Sums of all nodes give what all their
images in one place would give, up to rounding.

Shape letters: K images, F features, P values: 3 + F + F (F + 1) / 2.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.gan.privacy import noise_for
from p2pgan.gan.scoring.noisy_fid import NoiseScales, symmetric
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import Reference, activations
from p2pgan.seeds import NoiseSource

WORD: Final = np.dtype("<u8")
"""The wire type of a sum: fixed point modulo 2⁶⁴, in which masks cancel exactly."""

STEP: Final = 2.0**-24
"""The value of one fixed-point unit. Features around a thousandth still have four digits."""

NODES_MAX: Final = 1024
"""Most nodes whose sums can be added without overflow."""

LARGEST: Final = 2**63 // NODES_MAX
"""The largest magnitude of one node's values in fixed-point units, so that no total overflows."""

IMAGES_PER_FEATURE: Final = 2
"""The fewest images per feature that a node needs to share its sums. With no more images than
features, the products are rank-deficient and reveal whether a given image is among them."""


HEAD: Final = 3
"""The number of values before the features: the count and two noise variances."""

NOISE_UNIT: Final = 2.0**24
"""The unit of the products' noise variance, which would otherwise overflow the fixed-point
range."""

COUNT_WEIGHT: Final = 0.25
"""Weight of an image's count beside its features: the count needs little precision."""

SENSITIVITY: Final = (COUNT_WEIGHT**2 + 1 + 1) ** 0.5
"""The largest norm of one image's contribution: its count, features and products (each at most
1)."""


@dataclass(frozen=True, eq=False)
class Sums:
    """Additive statistics of image features, from which their mean and covariance follow.

    They are the number of images, the sum of the features, and the sum of their outer products.
    """

    count: float
    """K, the number of images. With noise it is not a whole number."""
    sum_F: Tensor
    """The sum of the features, float64."""
    products_FF: Tensor
    """Sum of every image's features times their transpose, float64."""
    noise_sum: float = 0.0
    """Variance of the noise in each value of `sum_F`."""
    noise_products: float = 0.0
    """The variance of the noise on the diagonal of `products_FF`, in units of `NOISE_UNIT`."""

    @classmethod
    def of(cls, features_KF: Tensor) -> Sums:
        features = features_KF.double()
        return cls(len(features), features.sum(0), features.mT @ features)

    def __add__(self, other: Sums) -> Sums:
        products_FF = self.products_FF + other.products_FF
        return Sums(
            self.count + other.count,
            self.sum_F + other.sum_F,
            products_FF,
            self.noise_sum + other.noise_sum,
            self.noise_products + other.noise_products,
        )

    @property
    def reference(self) -> Reference:
        """The mean and covariance that FID compares generated images with.

        Raises:
            ConfigError: for fewer than 2 images.
        """
        if self.count < 2:
            raise ConfigError(
                message="cannot compute an FID over all nodes: it needs at least 2 test images, "
                f"but the statistics that the nodes shared count {self.count:g}",
                at="score.shared",
            )
        mean_F = self.sum_F / self.count
        scatter_FF = self.products_FF - self.count * torch.outer(mean_F, mean_F)
        noise = None
        if self.noise_products:
            deviations = self.noise_sum, self.noise_products * NOISE_UNIT
            noise = NoiseScales(*(variance**0.5 / self.count for variance in deviations))
        covariance_FF = scatter_FF / (self.count - 1)
        return Reference(mean_F, covariance_FF, samples=round(self.count), noise=noise)

    def encode(self) -> bytes:
        """Encodes the statistics as 64-bit fixed-point integers, which secure aggregation can add.

        Raises:
            ConfigError: if the features are too large for the fixed-point range, or not finite.
        """
        upper = torch.triu_indices(len(self.sum_F), len(self.sum_F))
        head = torch.tensor([self.count, self.noise_sum, self.noise_products]).double()
        values_P = torch.cat([head, self.sum_F, self.products_FF[*upper]]).numpy()
        steps_P = np.rint(values_P / STEP)
        if not np.all(np.abs(steps_P) < LARGEST):  # NaN fails this test too
            raise ConfigError(
                message="cannot share the test images' FID statistics with other nodes: they reach "
                f"{np.abs(values_P).max():.3g}, but the encoding's limit is {LARGEST * STEP:.0e}",
                at="sums of test images",
                hint="choose another `score.scorer`, or set `score.shared=false`",
            )
        return np.asarray(steps_P.astype(np.int64), WORD).tobytes()

    @classmethod
    def decode(cls, data: bytes) -> Sums:
        """Decodes the output of `encode`, or the elementwise sum (mod 2⁶⁴) of several outputs."""
        values_P = torch.from_numpy(np.frombuffer(data, "<i8").astype(np.float64) * STEP)
        features = features_of(len(data))
        rows, columns = torch.triu_indices(features, features)
        products_FF = torch.zeros(features, features, dtype=torch.float64)
        products_FF[rows, columns] = products_FF[columns, rows] = values_P[HEAD + features :]
        count, *noise = values_P[:HEAD].tolist()
        return cls(count, values_P[HEAD : HEAD + features], products_FF, *noise)


def noisy(features_KF: Tensor, reach: float, sigma: float, rng: NoiseSource) -> Sums:
    """Returns differentially private sums of the features, using the Gaussian mechanism.

    Each image contributes a vector of its count, features and products, in units of `reach`. Its
    norm is at most `SENSITIVITY`, and every value of the sum gets noise of `sigma` times that. Each
    product appears once in the vector, so off-diagonal ones are scaled by `√2`.

    Args:
        features_KF: the features of K images.
        reach: the norm to which each image's features are clipped.
        sigma: noise multiplier, for one release of all images.
        rng: the source of the noise.
    """
    lengths_K1 = features_KF.double().norm(dim=1, keepdim=True)
    sums = Sums.of(features_KF.double() * (reach / lengths_K1.clamp(min=reach)))
    size, scale = features_KF.shape[1], sigma * SENSITIVITY
    return Sums(
        sums.count + scale / COUNT_WEIGHT * float(rng.standard_normal(1)[0]),
        sums.sum_F + scale * reach * torch.from_numpy(rng.standard_normal(size)),
        sums.products_FF + scale * reach**2 * symmetric(size, rng),
        noise_sum=(scale * reach) ** 2,
        noise_products=(scale * reach**2) ** 2 / NOISE_UNIT,
    )


def bytes_of(features: int) -> int:
    """Returns the size in bytes of the result of `Sums.encode`, for this many features."""
    return WORD.itemsize * (HEAD + features + features * (features + 1) // 2)


def features_of(size: int) -> int:
    """Returns the number of features, given the size in bytes of a result of `Sums.encode`."""
    features = (math.isqrt(8 * (size // WORD.itemsize - HEAD) + 9) - 3) // 2
    assert bytes_of(features) == size, f"no sums have {size} bytes"
    return features


def images_min(features: int) -> int:
    """Returns the fewest images that a node must have to share their feature statistics.

    With fewer, the statistics could reveal whether a given image is among them.
    """
    return IMAGES_PER_FEATURE * features


SUMS_BYTES_MAX: Final = 67_108_864
"""Most bytes of masked statistics that a node holds."""

SUMMANDS_MAX: Final = 200
"""Most nodes in a sum, since one message lists them all."""

MOST_IMAGES: Final = 10_000
"""Most test images of one node, chosen at random: a slow scorer takes minutes for them."""

NOISE_IMAGES: Final = 64
"""Images of random pixels from which the clipping norm is estimated, at no privacy cost."""

LONGER: Final = 1.5
"""The ratio of the clipping norm to the feature norm of random pixels. At most one real image in
twenty exceeds it (digits, MNIST, CIFAR-10)."""


class SharedReference(NamedTuple):
    """The feature statistics of test images pooled over several nodes, and the number of nodes."""

    nodes: int
    real: Reference


class PrivacyBudget(NamedTuple):
    """The privacy budget of a node's test images."""

    epsilon: float
    delta: float


def most_nodes(sums_bytes: int) -> int:
    """Returns how many nodes can pool feature statistics, if each sends `sums_bytes` bytes."""
    return min(SUMMANDS_MAX, SUMS_BYTES_MAX // sums_bytes)


def everybody(totals: Iterable[tuple[int, bytes]]) -> SharedReference | None:
    """Pools the feature statistics of disjoint groups of nodes into one reference for FID.

    Each item of `totals` is a group's number of nodes and its encoded `Sums`. Returns `None` if
    there are no groups.
    """
    known = [(nodes, Sums.decode(data)) for nodes, data in totals]
    if not known:
        return None
    whole = known[0][1]
    for _, sums in known[1:]:
        whole += sums
    return SharedReference(sum(nodes for nodes, _ in known), whole.reference)


def sums_of(
    scorer: Scorer,
    parts: Iterator[Tensor],
    guard: PrivacyBudget | None = None,
    rng: NoiseSource | None = None,
) -> bytes:
    """Computes and encodes the feature statistics (`Sums`) of image batches `parts` in [-1, 1].

    If `guard` gives an (ε, δ) budget, differential-privacy noise is added. It is drawn from `rng`,
    which must be secret.
    """
    features_KF = torch.cat([activations(scorer, part)[1] for part in parts])
    if guard is None:
        return Sums.of(features_KF).encode()
    assert rng is not None, "noise without a source"
    sigma = noise_for(guard.epsilon, guard.delta, rate=1.0, steps=1)
    return noisy(features_KF, reach(scorer), sigma, rng).encode()


def reach(scorer: Scorer) -> float:
    """Returns the norm to which features are clipped for differential privacy.

    It is estimated from random-pixel images, so it costs no privacy. Few real images exceed it.
    """
    shape = scorer.image_shape or (3, 32, 32)
    rng = np.random.default_rng(0)
    pixels = rng.uniform(-1, 1, (NOISE_IMAGES, *shape)).astype(np.float32)
    lengths = [
        activations(scorer, torch.from_numpy(images))[1].norm(dim=1).median()
        for images in (pixels, np.sign(pixels))
    ]
    return LONGER * float(max(lengths))
