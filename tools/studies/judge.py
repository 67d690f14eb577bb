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

IMAGES = 600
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


def closeness(samples: np.ndarray, trained: np.ndarray, unseen: np.ndarray) -> float:
    """Returns the share of samples that are nearer to a training image than to any unseen one.

    It takes equally many of both. A generator that knows only their kind has 0.5, and one that
    copies has 1.
    """
    count = min(len(trained), len(unseen))
    made, *others = (
        torch.from_numpy(images[..., ::2, ::2]).flatten(1).double()
        for images in (samples, trained[:count], unseen[:count])
    )
    near, far = (torch.cdist(made, images).amin(1) for images in others)
    return float((near < far).double().mean())


class Verdict(NamedTuple):
    distance: float
    kinds: int
    """The number of classes that have at least a third of their due share of the samples."""
    labels: np.ndarray
    """The class that a linear classifier gives each sample."""


class Judge:
    """Compares samples with real images that no site holds."""

    def __init__(self, images: np.ndarray, labels: np.ndarray) -> None:
        self._network, self._labels = ClassTokens(), labels[:IMAGES]
        self._real = self._network.of(images[:IMAGES])
        self._classifier = LogisticRegression(max_iter=300).fit(self._real.numpy(), self._labels)

    def __call__(self, samples: np.ndarray) -> Verdict:
        tokens = self._network.of(samples[:IMAGES])
        labels, due = self._classifier.predict(tokens.numpy()), np.bincount(self._labels)
        shares = np.bincount(labels, minlength=len(due)) / len(labels)
        kinds = int((shares >= due / due.sum() / 3).sum())
        return Verdict(frechet_distance(self._real, tokens), kinds, labels)
