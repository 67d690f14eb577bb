"""Judges generated images by a network that no training step uses: the whole DINOv2-small.

The *distance* is the Fréchet distance between the class tokens of real and generated images, seen
at 112 pixels. Images are uint8 arrays `(N, C, H, W)`.
"""

from typing import NamedTuple

import numpy as np
import torch
from safetensors.torch import load_file
from sklearn.linear_model import LogisticRegression
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.scoring import dino, resnet

IMAGES = 800
"""The number of real and of generated images that are compared."""

SIDE, PATCH, BLOCKS = 112, 14, 12


class ClassTokens(dino.DinoFeatures):
    """The scorer's network with all its blocks, which returns each image's class token."""

    def __init__(self) -> None:
        nn.Module.__init__(self)
        for name, tensor in load_file(resnet.fetched(dino.WEIGHTS, "the judge")).items():
            self.register_buffer(name.replace(".", "/"), tensor)
        positions = self.get_buffer("embeddings/position_embeddings")
        trained = round((positions.shape[1] - 1) ** 0.5)
        grid = positions[:, 1:].mT.unflatten(2, (trained, trained))
        self.places = functional.interpolate(grid, SIDE // PATCH, mode="bicubic")
        self.token = self.get_buffer("embeddings/cls_token") + positions[:, :1]

    @torch.no_grad()
    def of(self, images: np.ndarray) -> Tensor:
        batches = (torch.from_numpy(images) / 127.5 - 1).split(40)
        return torch.cat([*map(self._of_batch, batches)]).double()

    def _of_batch(self, images: Tensor) -> Tensor:
        seen = resnet.normalised(functional.interpolate(images, SIDE, mode="bicubic"))
        projection = self._of("embeddings/patch_embeddings/projection")
        patches = functional.conv2d(seen, *projection, stride=PATCH) + self.places
        tokens = torch.cat([self.token.expand(len(seen), -1, -1), patches.flatten(2).mT], 1)
        for block in range(BLOCKS):
            tokens = self._block(tokens, f"encoder/layer/{block}")
        return functional.layer_norm(tokens[:, 0], tokens.shape[2:], *self._of("layernorm"), 1e-6)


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
        self._network, self._labels = ClassTokens(), labels[:IMAGES]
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
