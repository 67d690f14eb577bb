"""Fits a site's released statistics into a generator for another number of sites.

The more sites a generator has, the fewer rows each of them gets. Nothing here reads an image, so
it spends no privacy budget.

Shape letters: N components, K classes, R noise values, D low frequencies, C F F frequencies.
"""

import math

import torch
from torch import Tensor

from p2pgan.gan.mixture.generator import MixtureGenerator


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
