"""Judges generated images by a network that no training step uses: EfficientNet-B0.

The *distance* is the Fréchet distance between all its 1,280 features of real and generated images.
Images are uint8 arrays `(N, C, H, W)`.
"""

from typing import NamedTuple

import numpy as np
import torch
from sklearn.linear_model import LogisticRegression
from torch import Tensor

from p2pgan.gan.scoring import efficientnet, hub

IMAGES = 800
"""The number of real and of generated images that are compared."""


class AllFeatures:
    """The default scorer's network, without its projection to a few features."""

    def __init__(self) -> None:
        weights = hub.fetched(efficientnet.WEIGHTS, "the judge")
        self._network = efficientnet.EfficientNetFeatures(weights, np.random.default_rng(0))
        self._network.mixing_MF = torch.eye(len(self._network.mixing_MF))

    @torch.no_grad()
    def of(self, images: np.ndarray) -> Tensor:
        batches = (torch.from_numpy(images) / 127.5 - 1).split(40)
        return torch.cat([self._network(batch)[1] for batch in batches]).double()


def frechet_distance(one: Tensor, other: Tensor) -> float:
    """Returns the Fréchet distance between Gaussians that are fitted to two sets of rows."""
    a, b = ((rows - rows.mean(0)) / (len(rows) - 1) ** 0.5 for rows in (one, other))
    spread = a.square().sum() + b.square().sum() - 2 * torch.linalg.matrix_norm(a @ b.T, "nuc")
    return float((one.mean(0) - other.mean(0)).square().sum() + spread)


class Verdict(NamedTuple):
    distance: float
    kinds: int
    """The number of classes that have at least a third of their due share of the samples."""
    labels: np.ndarray
    """The class that a linear classifier gives each sample."""
    recall: float
    """The share of real images that lie among the samples (Kynkäänniemi et al. 2019, k = 5)."""


class Judge:
    """Compares samples with real images that no site holds."""

    def __init__(self, images: np.ndarray, labels: np.ndarray) -> None:
        self._network, self._labels = AllFeatures(), labels[:IMAGES]
        self._latest: tuple[np.ndarray, np.ndarray] | None = None
        self._real = torch.from_numpy(self.features(images)[:IMAGES])
        self._classifier = LogisticRegression(max_iter=300).fit(self._real.numpy(), self._labels)

    def features(self, images: np.ndarray) -> np.ndarray:
        """Returns the images' class tokens. Those of the latest images are kept."""
        if self._latest is None or self._latest[0] is not images:
            self._latest = images, self._network.of(images).numpy()
        return self._latest[1]

    def __call__(self, samples: np.ndarray) -> Verdict:
        tokens = torch.from_numpy(self.features(samples))
        labels, due = self._classifier.predict(tokens.numpy()), np.bincount(self._labels)
        shares = np.bincount(labels, minlength=len(due)) / len(labels)
        kinds = int((shares >= due / due.sum() / 3).sum())
        radii = torch.cdist(tokens, tokens).sort().values[:, 5]
        recall = float((torch.cdist(self._real, tokens) <= radii).any(1).double().mean())
        return Verdict(frechet_distance(self._real, tokens), kinds, labels, recall)
