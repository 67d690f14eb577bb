"""Fits a site's mixture to noisy sums over its images. Nothing else reads the images.

Every sum is a Gaussian mechanism, and they compose into one whose noise is σ times its sensitivity
(Dong et al. 2022): a sum with the share `s` of the budget gets `σ / √s`. An image is in one class
and one cluster, so classes and clusters cost nothing extra. The images of a patient have weights
that add up to 1, and so count as one image. Each radius, basis and cluster comes from earlier sums.

Shape letters: M images, D values, R axes, J clusters.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
import torch
from torch import Tensor

from p2pgan.images.mixture.generator import MixtureGenerator
from p2pgan.pixels import ImagesU8, to_float
from p2pgan.seeds import NoiseSource

Floats = npt.NDArray[np.float64]

SIZE_UNIT: Final = 10_000
"""The number of images that counts as 1 in the table, to keep its values as small as weights."""

_COUNT, _RADIUS, _GREYS = 0.02, 0.006, 0.08
"""Shares of the privacy budget. Those of means and covariances depend on the number of clusters."""

_RADII: Final = 2 * 2.0 ** (np.arange(-27, 1) / 4)
_CLUSTER_NEEDS: Final = 450
"""The number of images that a cluster needs, in units of σ."""

_AXES, _CLUSTER_AXES, _LLOYD_STEPS = 40, 12, 3
_WIDER: Final = 2.0
"""The factor that widens the variances again after clipping at the median has shrunk them."""


@dataclass
class _Sums:
    """Computes differentially private sums over one class's images, and tracks the budget left."""

    weights_M: Floats
    sigma: float
    noise: NoiseSource
    left: float = 1.0

    def noisy(self, exact: Floats, reach: float, share: float) -> tuple[Floats, float]:
        """Adds Gaussian noise to the sums `exact`, and returns them with the noise's deviation.

        `reach` is their L2 sensitivity, and `share` is the fraction of the privacy budget to spend.
        """
        self.left -= share
        assert self.left >= 0, "the shares of the budget add up to more than 1"
        deviation = self.sigma * reach / math.sqrt(share)
        return exact + deviation * self.noise.standard_normal(exact.shape), deviation

    def radius(self, x_MD: Floats, quantile: float) -> float:
        """Returns a differentially private estimate of a quantile of the norms of `x_MD`'s rows."""
        bins_M = np.searchsorted(_RADII[:-1], np.linalg.norm(x_MD, axis=1))
        counts, deviation = self.noisy(
            np.bincount(bins_M, self.weights_M, len(_RADII)).astype(float), 1, _RADIUS
        )
        below = (counts * (counts > 2 * deviation)).cumsum()
        return float(_RADII[np.searchsorted(below, quantile * below[-1])]) if below[-1] else 0.6

    def total(self, x_MD: Floats, radius: float, share: float) -> tuple[Floats, float]:
        """Returns the private sum of the rows, each clipped to norm `radius`, and the noise's std.

        It spends the fraction `share` of the privacy budget.
        """
        return self.noisy(self.weights_M @ _clipped(x_MD, radius), radius, share)

    def means(
        self, x_MD: Floats, in_MJ: Floats, radius: float, share: float
    ) -> tuple[Floats, Floats]:
        """Returns a differentially private mean and size for each cluster of the rows `x_MD`.

        `in_MJ` is each row's one-hot cluster, `radius` the clipping norm, and `share` the fraction
        of the privacy budget to spend. A size too small to tell from noise is returned as 0.
        """
        unit = 0.35 * radius
        rows_MD = np.c_[_clipped(x_MD, radius), np.full(len(x_MD), unit)]
        sums, deviation = self.noisy(
            (in_MJ.T * self.weights_M) @ rows_MD, math.hypot(radius, unit), share
        )
        counts_J, least = sums[:, -1] / unit, 3 * deviation / unit
        return sums[:, :-1] / counts_J.clip(least)[:, None], counts_J * (counts_J > least)

    def covariances(
        self, x_MD: Floats, in_MJ: Floats, counts_J: Floats, radius: float, share: float
    ) -> Iterator[tuple[Floats, Floats, float]]:
        """Yields a differentially private covariance for each cluster of the centered rows `x_MD`.

        Each is given as its eigenvalues in descending order, its eigenvectors, and the eigenvalue
        that noise alone could reach. The arguments are as for `means`; `counts_J` holds the cluster
        sizes.
        """
        x_MD = _clipped(x_MD, radius)
        exact = np.stack([(x_MD.T * (own_M * self.weights_M)) @ x_MD for own_M in in_MJ.T])
        sums, deviation = self.noisy(exact, radius**2, share)
        for sum_DD, count in zip(sums, counts_J.clip(1), strict=True):
            variances, axes = np.linalg.eigh((sum_DD + sum_DD.T) / (2 * count))
            yield variances[::-1], axes[:, ::-1], deviation / count * math.sqrt(2 * len(axes))


def _clipped(x_MD: Floats, radius: float) -> Floats:
    clipped: Floats = x_MD * (radius / np.linalg.norm(x_MD, axis=1, keepdims=True).clip(radius))
    return clipped


def _denoised(variances: Floats, floor: float) -> Floats:
    """Shrinks a noisy matrix's eigenvalues to correct for noise (Gavish and Donoho 2017).

    Eigenvalues near the noise floor become 0.
    """
    return np.where(variances > 1.05 * floor, np.sqrt(abs(variances**2 - floor**2)), 0)


def _filtered(values_D: Floats, bands_D: npt.NDArray[np.int64], noise: float) -> Floats:
    """Applies a Wiener filter, which damps each frequency band by its share of noise power."""
    power_D = np.bincount(bands_D, values_D**2)[bands_D] / np.bincount(bands_D)[bands_D]
    return np.asarray(values_D * (1 - noise / power_D.clip(1e-30)).clip(0))


def released(
    shape: MixtureGenerator,
    images: ImagesU8,
    labels_M: npt.NDArray[np.int64],
    weights_M: Floats,
    sigma: float,
    noise: NoiseSource,
) -> torch.Tensor:
    """Fits a differentially private Gaussian mixture to one site's images, class by class.

    Returns the components as the flat rows that this site adds to the generator `shape`. Classes
    whose noisy count is too small to tell from 0 are left out, except the largest. `weights_M` says
    how much each image counts, and `sigma` is the noise multiplier.
    """
    classes = shape.parts[0]
    sums = [_Sums(weights_M[labels_M == label], sigma, noise) for label in range(classes)]
    counts = np.array([one.noisy(one.weights_M.sum()[None], 1, _COUNT)[0][0] for one in sums])
    is_held = (counts > 3.5 * sigma / math.sqrt(_COUNT)) | (counts == counts.max())
    counts = counts.clip(1) * is_held
    spare, table = shape.rows - np.count_nonzero(counts), []
    for label in np.flatnonzero(counts):
        own, count = images[labels_M == label], counts[label]
        clusters = int(min(count / sigma / _CLUSTER_NEEDS, 1 + spare * count / counts.sum()))
        rows = [*_components(shape, own, sums[label], count, clusters if clusters > 2 else 1)]
        knots = _knots(shape, own, sums[label], rows) if rows else np.zeros(0)
        for size, mean, factors in rows:
            sizes_K = np.eye(classes)[label] * count * size / sum(row[0] for row in rows)
            table.append(np.r_[1, sizes_K / SIZE_UNIT, mean, factors, knots])
    table += [np.zeros(1 + sum(shape.parts))] * (shape.rows - len(table))
    return torch.from_numpy(np.concatenate(table)).float()


def _components(
    shape: MixtureGenerator, images: ImagesU8, sums: _Sums, count: float, clusters: int
) -> Iterator[tuple[float, Floats, Floats]]:
    """Privately fits up to `clusters` Gaussians to the DCT coefficients of one class's images.

    Yields each Gaussian's number of images, mean, and low-rank covariance factors. `count` is the
    class's noisy number of images.
    """
    waves, channels = shape.waves(shape.fine, torch.device("cpu")).numpy(), shape.channels
    parts = (
        waves @ to_float(part) @ waves.T for part in np.split(images, range(256, len(images), 256))
    )
    x_MD = np.concatenate([*parts], dtype=float).reshape(len(images), shape.parts[1])
    x_MD /= shape.side * math.sqrt(channels)  # a row's length is at most 1
    down, across = np.indices((channels, shape.fine, shape.fine))[1:].reshape(2, -1)
    bands_D = np.hypot(down, across).round().astype(int)
    is_low_D = bands_D < min(shape.coarse, 2.4 * (count / sums.sigma) ** 0.25)
    of_mean, of_spread = (0.3, 0.58) if clusters == 1 else (0.08, 0.25)
    mean_D = sums.total(x_MD, 1, of_mean / 5)[0] / count * is_low_D
    shift_D, deviation = sums.total(x_MD - mean_D, sums.radius(x_MD - mean_D, 0.9), of_mean * 0.8)
    mean_D += shift_D / count
    mean_D = _filtered(mean_D, bands_D, (deviation / count) ** 2)
    x_MD = (x_MD - mean_D)[:, is_low_D]
    radius, everyone = sums.radius(x_MD, 0.5), np.ones((len(x_MD), 1))
    ((variances, axes, floor),) = sums.covariances(
        x_MD, everyone, np.array([count]), radius, of_spread
    )
    kept = _denoised(variances, floor)
    turned = (1 - 2 * kept / (variances + kept).clip(1e-30)) / len(axes)  # an axis's noise
    smooth = [
        _filtered(axis, bands_D[is_low_D], one) for axis, one in zip(axes.T, turned, strict=True)
    ]
    components = [
        (
            count,
            np.zeros(len(axes)),
            np.transpose(smooth) * np.sqrt((variances + kept).clip(0) / 2) * (kept > 0),
        )
    ]
    if clusters > 1:
        axes = axes[:, : min(_AXES, np.count_nonzero(variances > 0.8 * floor) + 4)]
        inner = _clusters(x_MD @ axes, variances[: axes.shape[1]].clip(0), radius, sums, clusters)
        components = [
            (size, axes @ centre, axes @ factors) for size, centre, factors in inner
        ] or components
    for size, centre, factors in components:
        moved_D, wide_RD = mean_D.copy(), np.zeros((shape.NOISE, len(mean_D)))
        moved_D[is_low_D] += centre
        wide_RD[: factors.shape[1], is_low_D] = factors.T[: shape.NOISE] * math.sqrt(_WIDER)
        yield size, moved_D, wide_RD[:, np.maximum(down, across) < shape.coarse].ravel()


def _clusters(
    x_MR: Floats, variances_R: Floats, radius: float, sums: _Sums, count: int
) -> Iterator[tuple[float, Floats, Floats]]:
    """Runs differentially private k-means with `count` clusters on PCA coordinates `x_MR`.

    Yields each cluster's size, center, and a square root of its covariance.
    """
    is_used_R = np.arange(len(variances_R)) < _CLUSTER_AXES
    centres_JR = sums.noise.standard_normal((count, len(is_used_R))) * np.sqrt(variances_R) * 0.6
    centres_JR *= is_used_R

    def members() -> Floats:
        nearest_M = ((centres_JR**2).sum(1) - 2 * x_MR @ centres_JR.T).argmin(1)
        return np.asarray(np.eye(count)[nearest_M])

    for _ in range(_LLOYD_STEPS):
        in_MJ = members()
        offsets_MR = (x_MR - in_MJ @ centres_JR) * is_used_R
        centres_JR += sums.means(offsets_MR, in_MJ, 0.7 * radius, 0.2 / _LLOYD_STEPS)[0] * is_used_R
    in_MJ = members()
    radius = sums.radius(x_MR - in_MJ @ centres_JR, 0.5)
    shifts_JR, counts_J = sums.means(x_MR - in_MJ @ centres_JR, in_MJ, 1.2 * radius, 0.1)
    centres_JR += shifts_JR
    spreads = sums.covariances(x_MR - in_MJ @ centres_JR, in_MJ, counts_J, radius, 0.25)
    for size, centre_R, (variances, axes, floor) in zip(counts_J, centres_JR, spreads, strict=True):
        # Along the axes that noise hides, the variances of the whole class stand in.
        hidden_RR = (axes * (variances <= floor)) @ axes.T
        guessed_RR = (hidden_RR * np.minimum(0.6 * variances_R, floor / 2)) @ hidden_RR
        values, vectors = np.linalg.eigh((axes * _denoised(variances, floor)) @ axes.T + guessed_RR)
        if size:
            yield size, centre_R, (vectors * np.sqrt(values.clip(0)))[:, ::-1]


def _knots(
    shape: MixtureGenerator, images: ImagesU8, sums: _Sums, rows: list[tuple[float, Floats, Floats]]
) -> Floats:
    """Fits the curve that maps sampled pixel values to one class's real intensities.

    It matches the samples of the Gaussians in `rows` to a private histogram of `images`. The result
    holds the sampled value that maps to each of `KNOTS` evenly spaced gray levels.
    """
    bins = (np.arange(256) * (shape.KNOTS - 1) / 255).round().astype(np.uint8)
    shares = [np.bincount(bins[one].ravel(), minlength=shape.KNOTS) / one.size for one in images]
    counts, deviation = sums.total(np.reshape(shares, (-1, shape.KNOTS)), 1, _GREYS)
    is_rare, around = counts < 3 * deviation, np.ones(9)  # smooth rare levels over their neighbors
    rare = np.convolve(counts * is_rare, around, "same") / np.convolve(
        is_rare, around, "same"
    ).clip(1)
    counts = np.where(is_rare, (rare - 0.1 * deviation).clip(1e-3 * deviation), counts)
    below = (counts.cumsum() - counts * np.r_[0, np.full(shape.KNOTS - 2, 0.5), 1]) / counts.sum()
    rng, (sizes, means, factors) = np.random.default_rng(0), map(np.array, zip(*rows, strict=True))
    chosen = rng.choice(len(rows), 256, p=sizes / sizes.sum())
    drawn = means[chosen], factors[chosen], rng.standard_normal((256, shape.NOISE))
    values = shape.drawn(*map(torch.from_numpy, drawn)).numpy()
    return np.asarray(np.quantile(values, below.clip(0, 1)))


# --------------------------------------------------------------------------------------------------
# Fits a site's released statistics into a generator for another number of sites.
#
# The more sites a generator has, the fewer rows each of them gets. Nothing here reads an image, so
# it spends no privacy budget.
#
# Shape letters: N components, K classes, R noise values, D low frequencies, C F F frequencies.


def resized(release: Tensor, shape: MixtureGenerator) -> Tensor:
    """Returns a site's flat rows with the length that `shape` has for them.

    If they do not fit, the two components of a class that are most alike are merged until they do.
    """
    rows = release.view(-1, 1 + sum(shape.parts))
    used = rows[rows[:, 0] > 0]
    while len(used) > shape.rows:
        pair = _most_alike(used, shape)
        others = [number for number in range(len(used)) if number not in pair]
        used = torch.cat([used[others], _merged(used[list(pair)], shape)[None]])
    return torch.cat([used, used.new_zeros(shape.rows - len(used), used.shape[1])]).flatten()


def _most_alike(rows: Tensor, shape: MixtureGenerator) -> tuple[int, int]:
    """Returns the two rows of one class whose merge adds the least variance (Ward 1963)."""
    sizes_NK, means, _, _ = torch.split(rows[:, 1:], shape.parts, 1)
    sizes_N, labels_N = sizes_NK.max(1)
    costs_NN = torch.cdist(means, means).square() / (1 / sizes_N + 1 / sizes_N[:, None])
    costs_NN[labels_N != labels_N[:, None]] = math.inf
    return divmod(int(costs_NN.fill_diagonal_(math.inf).argmin()), len(rows))


def _merged(rows: Tensor, shape: MixtureGenerator) -> Tensor:
    """Returns one Gaussian with the size, the mean and the main axes of several together."""
    sizes_NK, means, factors, knots = torch.split(rows[:, 1:], shape.parts, 1)
    shares_N = sizes_NK.sum(1) / sizes_NK.sum()
    mean = shares_N @ means
    offsets_NCFF = torch.unflatten(means - mean, 1, (-1, shape.fine, shape.fine))
    offsets_ND = offsets_NCFF[..., : shape.coarse, : shape.coarse].flatten(1)
    spreads_NRD = torch.cat(
        [torch.unflatten(factors, 1, (shape.NOISE, -1)), offsets_ND[:, None]], 1
    )
    weighted = (shares_N.sqrt()[:, None, None] * spreads_NRD).flatten(0, 1)
    _, lengths, axes = torch.linalg.svd(weighted, full_matrices=False)
    factors_RD = torch.zeros_like(spreads_NRD[0, : shape.NOISE])
    factors_RD[: len(axes)] = (lengths[:, None] * axes)[: shape.NOISE]
    return torch.cat([rows[0, :1], sizes_NK.sum(0), mean, factors_RD.flatten(), knots[0]])
