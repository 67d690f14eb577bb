"""Tells an MD-GAN worker how the image of a description should look, without using a single image.

A worker returns the gradient of its losses, and that of a distance from a real image would hold the
image. So a reconstruction is compared with a *blend*: a weighted mean of the patients in the
nearest cluster. The weights follow the description along some principal axes of the cluster. These
are chosen so that no patient has more than half of the squared weights in any blend, nor in any
linear combination of blends that a coordinator might form.

Shape letters: B batch, D description, M images of a cluster, P its patients, A blends.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.joint.examples import Described, Examples
from p2pgan.gan.joint.losses import Look
from p2pgan.gan.joint.prior import normal

LEVERAGE_MAX: Final = 0.5
"""The greatest share of one patient in the squared weights of a blend."""

_SCORE_MAX: Final = 3.0
"""The most standard deviations that a blend follows a description along an axis."""

_VIEWS: Final = torch.tensor(
    [
        [0.0, 0.25, 0.25, 0.0, 0.25, 0.75],
        [0.0, 0.75, 0.75, 0.0, 0.75, 0.25],
        [0.0, 0.5, 0.5, 0.0, 0.5, 0.5],
        [0.2, 0.25, 0.75, 0.0, 0.25, 0.25],
        [0.5, 0.75, 0.25, 0.0, 0.75, 0.75],
        [0.8, 0.5, 0.5, 0.0, 0.5, 0.5],
    ]
)[..., None, None]
"""The zooms and shifts, as `augmented` takes them, at which the real images' statistics are taken.
A batch is seen near one of them."""

_JITTER: Final = torch.tensor([0.0, 0.5, 0.5, 0.0, 0.5, 0.5])[:, None, None]
_AT_ONCE: Final = 32


class Blender(NamedTuple):
    """Predicts an image of one cluster from its description, as a sum of a few fixed blends."""

    mean_D: Tensor
    axes_DA: Tensor
    """Takes a description's offset from the mean to its standard scores."""
    weights_AM: Tensor
    """The images' weights in the cluster's mean, and then in one standard score of each axis."""

    @classmethod
    def of(cls, descriptions_MD: Tensor, patients: np.ndarray) -> "Blender":
        """Fits the images of a cluster, in which all patients count alike."""
        owners_M = torch.from_numpy(np.unique(patients, return_inverse=True)[1])
        means_PM = functional.normalize(functional.one_hot(owners_M).T.float(), p=1)
        own_PD, count = means_PM @ descriptions_MD.cpu(), len(means_PM)
        mean_D = own_PD.mean(0)
        scores_PA, lengths_A, axes_AD = torch.linalg.svd(own_PD - mean_D, full_matrices=False)
        leverages_P, kept = torch.full((count,), 1 / count), []
        for axis, scores_P in enumerate(scores_PA.T[lengths_A > 1e-3]):
            if (leverages_P + scores_P**2).max() <= LEVERAGE_MAX:
                leverages_P += scores_P**2
                kept.append(axis)
        weights_AP = torch.cat([torch.ones(1, count) / count, scores_PA.T[kept] / count**0.5])
        axes_DA = axes_AD[kept].T * (count**0.5 / lengths_A[kept])
        return cls(*(one.to(descriptions_MD) for one in (mean_D, axes_DA, weights_AP @ means_PM)))

    def shares(self, description_D: Tensor) -> Tensor:
        """Returns how much of each row of `weights_AM` the blend of a description has."""
        scores = ((description_D - self.mean_D) @ self.axes_DA).clamp(-_SCORE_MAX, _SCORE_MAX)
        return functional.pad(scores, (1, 0), value=1.0)


@dataclass
class _Cluster:
    blender: Blender
    images: Tensor
    """The fixed blends, `(A, C, H, W)`."""
    looks: dict[int, Look]
    """The blended statistics at each view so far. They are those of sharp images."""


class Blends:
    """The targets of one worker's losses. Those of a cluster are computed at their first use."""

    def __init__(self, examples: Examples) -> None:
        self._examples = examples
        self._clusters: dict[int, _Cluster] = {}

    def requests(self, rng: np.random.Generator, count: int) -> tuple[Tensor, Tensor]:
        """Draws descriptions from the Gaussians of the clusters, and returns them with labels."""
        clusters = self._examples.clusters
        chosen = torch.from_numpy(rng.choice(len(clusters.chances_G), count, p=clusters.chances_G))
        means_BD = clusters.means_GD[chosen]
        along_BD = (
            normal(rng, *means_BD.shape, like=means_BD) * clusters.variances_GD[chosen] ** 0.5
        )
        offsets_BD = (clusters.axes_GDD[chosen] @ along_BD[..., None])[..., 0]
        return means_BD + offsets_BD, clusters.labels_G[chosen]

    def view(self, rng: np.random.Generator) -> tuple[int, Tensor]:
        """Draws the number of a view, and a zoom and shifts that are near its own."""
        view = int(rng.integers(len(_VIEWS)))
        uniforms = torch.from_numpy(rng.random(_JITTER.shape, np.float32))
        return view, (_VIEWS[view] + _JITTER * (uniforms - 0.5)).clamp(0, 0.999)

    @torch.no_grad()
    def images(self, batch: Described) -> Tensor:
        """Returns the pixels that the reconstructions in `batch` should roughly have."""
        blends = [blend(self._cluster(number).images) for number, blend in self._nearest(batch)]
        return torch.stack(blends).clamp(-1, 1)

    @torch.no_grad()
    def look(self, batch: Described, view: int) -> Look:
        """Returns the statistics that the reconstructions in `batch` should have at a view."""
        looks = [_each(blend, self._look(number, view)) for number, blend in self._nearest(batch)]
        return _each(lambda *parts: torch.stack(parts), *looks)

    def _nearest(self, batch: Described) -> list[tuple[int, Callable[[Tensor], Tensor]]]:
        """Returns each reconstruction's cluster, and the function that sums its blends.

        It is the nearest cluster of the reconstruction's class, or of any class if the site lacks
        that one.
        """
        clusters = self._examples.clusters
        is_other_BG = batch.labels_B[:, None] != clusters.labels_G
        is_other_BG &= ~is_other_BG.all(1, keepdim=True)
        distances_BG = torch.cdist(batch.descriptions_BD, clusters.means_GD)
        numbers = distances_BG.masked_fill(is_other_BG, torch.inf).argmin(1).tolist()
        return [
            (number, partial(_summed, self._cluster(number).blender.shares(description_D)))
            for number, description_D in zip(numbers, batch.descriptions_BD, strict=True)
        ]

    def _cluster(self, number: int) -> _Cluster:
        if number not in self._clusters:
            members, patients = self._examples.members(number)
            blender = Blender.of(members.descriptions_BD, patients)
            images = _summed(blender.weights_AM, members.images)
            self._clusters[number] = _Cluster(blender, images, {})
        return self._clusters[number]

    def _look(self, number: int, view: int) -> Look:
        cluster, examples = self._cluster(number), self._examples
        if view not in cluster.looks:
            pieces = (torch.split(part, _AT_ONCE) for part in examples.members(number)[0])
            batches = map(Described._make, zip(*pieces, strict=True))
            looks = [examples.look(one, examples.seen(one, iter(_VIEWS[view]))) for one in batches]
            weights_AM = cluster.blender.weights_AM
            cluster.looks[view] = _each(
                lambda *parts: _summed(weights_AM, torch.cat(parts)), *looks
            )
        return cluster.looks[view]


def _summed(weights: Tensor, rows: Tensor) -> Tensor:
    summed: Tensor = torch.tensordot(weights, rows, 1)
    return summed


def _each(function: Callable[..., Tensor], *looks: Look) -> Look:
    """Applies a function to the corresponding tensors of some looks."""
    return Look._make(
        [*map(function, *fields)] if isinstance(fields[0], list) else function(*fields)
        for fields in zip(*looks, strict=True)
    )
