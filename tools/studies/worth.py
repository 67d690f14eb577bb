"""Measures what samples are worth to a site, and how much they reveal of the training images.

*Gain* is the accuracy that samples add to a site's classifier, as a share of what pooling all
sites' real images adds: 1 is as good as pooling, and 0 is no better than its own images alone.
*Membership* is the AUC with which the nearest sample tells training images from unseen ones: 0.5 if
it cannot. Images are uint8 arrays `(N, C, H, W)`.
"""

import statistics
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
import torch
from sklearn.linear_model import Ridge
from sklearn.metrics import roc_auc_score
from torch import Tensor
from torch.nn import functional

SAMPLES = 4000
"""The number of samples among which the nearest is sought."""

SIDE, PATCH, FILTERS = 32, 5, 128
PENALTIES = np.array([0.03, 0.1, 0.3, 1, 3])


class Labeled(NamedTuple):
    features: np.ndarray
    labels: np.ndarray


def shrunk(images: np.ndarray) -> Tensor:
    """Returns images in [0, 1], with three channels and `SIDE` pixels a side."""
    pixels = torch.from_numpy(images).expand(-1, 3, -1, -1) / 255
    return functional.adaptive_avg_pool2d(pixels, SIDE)


def untrained_features(spare: np.ndarray) -> Callable[[np.ndarray], np.ndarray]:
    """Returns features that need no pretraining: responses to whitened patches of `spare` images.

    They stand for a classifier that is trained from scratch (Coates and Ng 2011).
    """
    patches = functional.unfold(shrunk(spare), PATCH, stride=3).mT.reshape(-1, 3 * PATCH**2)
    center = patches.mean(0)
    variances, axes = torch.linalg.eigh(patches.T.cov())
    whitening = axes @ torch.diag((variances + 1e-3) ** -0.5) @ axes.T
    picked = patches[np.random.default_rng(0).choice(len(patches), FILTERS)] - center
    filters = functional.normalize(picked @ whitening) @ whitening

    def features(images: np.ndarray) -> np.ndarray:
        rows = []
        for some in shrunk(images).split(50):
            maps = functional.conv2d(some, filters.view(-1, 3, PATCH, PATCH), -filters @ center)
            active = (torch.cat([maps, -maps], 1) - 0.2).relu()
            rows.append(functional.adaptive_avg_pool2d(active, 2).flatten(1).sqrt())
        return torch.cat(rows).double().numpy()

    return features


def accuracy(test: Labeled, own: Labeled, added: Labeled | None = None) -> float:
    """Returns the test accuracy of the best ridge classifier, for which `added` counts as `own`."""
    sets = [own] if added is None else [own, added]
    features, labels = map(np.concatenate, zip(*sets, strict=True))
    weights = np.concatenate(
        [np.full(len(one.labels), len(own.labels) / len(one.labels)) for one in sets]
    )
    offsets = features - np.average(features, 0, weights)
    variance = np.average(np.square(offsets).sum(1), weights=weights)
    targets = np.eye(max(labels.max(), test.labels.max()) + 1)[labels]
    fits = (Ridge(one).fit(features, targets, weights) for one in PENALTIES * variance)
    return max(np.mean(fit.predict(test.features).argmax(1) == test.labels) for fit in fits)


def gain(sites: Sequence[Labeled], samples: Labeled, test: Labeled) -> float:
    """Returns the gain from samples, or NaN if pooling gains less than a point of accuracy."""
    pool = Labeled(*map(np.concatenate, zip(*sites, strict=True)))
    alone, helped, pooled = (
        statistics.fmean(accuracy(test, site, added) for site in sites)
        for added in (None, samples, pool)
    )
    return (helped - alone) / (pooled - alone) if pooled - alone >= 0.01 else float("nan")


def membership(
    samples: np.ndarray, trained: np.ndarray, unseen: np.ndarray, spare: np.ndarray
) -> float:
    """Returns the AUC of membership. Plain images lie near anything, so `spare` sets a scale."""
    asked, made, others = (
        shrunk(one).flatten(1) for one in (np.concatenate([trained, unseen]), samples, spare)
    )
    scales = torch.cdist(asked, others).sort().values[:, :3].mean(1)
    nearness = scales / (torch.cdist(asked, made).amin(1) + 1e-6)
    return float(roc_auc_score(np.arange(len(asked)) < len(trained), nearness))
