"""Teaches the prior of a `joint-` model a site's descriptions, without showing it any of them.

A site fits a Gaussian to each cluster of about 25 descriptions of one class, and the prior learns
the flow from noise to these Gaussians. Every cluster spans a least number of patients. A Gaussian
has fewer free axes than its cluster has patients and varies in all directions, so even a perfect
prior would allow no exact test of whether an image belongs to it.

Shape letters: M images, G clusters, B batch, D description.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple, Self

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import in_float64, to_device
from p2pgan.images.joint.conditioning import mask_columns
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.shampoo import Optimizer

# --------------------------------------------------------------------------------------------------
# Keeps a cluster's Gaussian from describing the masks of only a few patients.
#
# An image without a mask label adds zeros to that label's values. If one patient of a cluster had
# the label, the cluster's mean would thus give the size, place and outline of that patient's
# object. A label is *rare* among some images if they show it in at least one patient, but in too
# few.
#
# Shape letters: M images, D description.


def image_shares(patients: np.ndarray) -> Tensor:
    """Returns each image's share of a mean in which all patients count alike."""
    _, places, counts = np.unique(patients, return_inverse=True, return_counts=True)
    return torch.from_numpy(1 / (counts[places] * len(counts))).float()


class RareLabels:
    """Finds the rare labels among a site's descriptions. `places` are rows of `values_MD`.

    `columns` has the places of each label's values in a description, first that of its presence.
    """

    def __init__(
        self, values_MD: Tensor, columns: Sequence[Sequence[int]], patients: np.ndarray, least: int
    ) -> None:
        self._values_MD, self._columns = values_MD, columns
        self._patients, self._least = patients, least
        self._shown = [values_MD[:, of_label[0]].numpy() > 0 for of_label in columns]

    def among(self, places: np.ndarray) -> set[int]:
        """Returns the labels that are rare in these rows."""
        counts = [self._patients_with(label, places) for label in range(len(self._columns))]
        return {label for label, count in enumerate(counts) if 0 < count < self._least}

    def gathered(self, halves: Sequence[np.ndarray]) -> list[np.ndarray]:
        """Returns the halves of a cluster, changed so that halving makes no label rare.

        All images of such a label go to the half that has more of its patients. If that makes
        another label rare, the result is the whole cluster and an empty one.
        """
        places = np.concatenate(halves)
        is_second, before = np.isin(places, halves[1]), self.among(places)
        for label, shown_M in enumerate(self._shown):
            first, second = (self._patients_with(label, half) for half in halves)
            if label not in before and min(first, second) < self._least:
                is_second[shown_M[places]] = second > first
                halves = [places[~is_second], places[is_second]]
        if any(self.among(half) - before for half in halves):
            return [places, places[:0]]
        return [*halves]

    def hidden(self, places: np.ndarray) -> Tensor:
        """Returns these rows, with the values of rare labels drawn like those of the whole site."""
        values_MD, rng = self._values_MD[places], np.random.default_rng(0)
        for label in sorted(self.among(places)):
            columns, shown_M = [*self._columns[label]], self._shown[label]
            spreads, means = self._spreads_and_means(label)
            rows = torch.from_numpy(np.flatnonzero(shown_M[places]))
            normals = torch.from_numpy(rng.standard_normal((len(rows), len(columns)), np.float32))
            values_MD[rows[:, None], columns] = means + spreads * normals
        return values_MD

    def _spreads_and_means(self, label: int) -> tuple[Tensor, Tensor]:
        """Returns those of a label's values at the site, where all patients count alike."""
        shown_M = self._shown[label]
        values = self._values_MD[torch.from_numpy(shown_M)][:, [*self._columns[label]]]
        shares = image_shares(self._patients[shown_M])
        means = shares @ values
        return (shares @ (values - means).square()).sqrt(), means

    def _patients_with(self, label: int, places: np.ndarray) -> int:
        is_shown = self._shown[label][places]
        showing = places[is_shown]
        return len(np.unique(self._patients[showing]))


# --------------------------------------------------------------------------------------------------

_CLUSTER_MAX: Final = 35
"""A cluster with more descriptions is halved, if both halves have enough patients."""

_PATIENTS_PER_AXIS: Final = 2
_VARIANCE_FLOOR: Final = 0.003

_TONE_WEIGHT: Final = 30.0
"""The weight of the color and the contrast in the prior's loss. They are few values, but every
error in them shows, as a forest that is purple."""

_SOUND_MAX: Final = 16.0
"""No real description, and no velocity on the way to one, has so large a value."""


class Flow(NamedTuple):
    """Points on their way from noise to descriptions, and the prior's right velocity at each."""

    points_BD: Tensor
    times_B1: Tensor
    codes: Tensor
    """The class and the site of each point, from `JointGenerator.codes`."""
    velocities_BD: Tensor


def prior_loss(generator: JointGenerator, weights: Weights, flow: Flow) -> Tensor:
    """Returns the squared error of the prior's velocities, plus that of its centers."""
    *inputs, wanted_BD = flow
    ends_BD = flow.points_BD + (1 - flow.times_B1) * wanted_BD
    misses_B = (generator.centers(weights, flow.codes) - ends_BD).square().sum(1)
    errors_BD = (generator.velocity(weights, *inputs) - wanted_BD).square()
    of_tone_B = generator.part(errors_BD, "color", "contrast").sum(1) / generator.described
    error = errors_BD.mean() + (_TONE_WEIGHT - 1) * of_tone_B.mean()
    return error + misses_B.mean() / (2 * flow.codes.shape[1])


def are_sound(values_BD: Tensor) -> Tensor:
    """Returns which of the prior's own draws, or of its velocities, it may be trained on.

    Between a site's kinds of image, a few draws run away. Their errors would outweigh all others,
    so that more draws run away in the next round, until the generator diverges.
    """
    return values_BD.abs().amax(1) < _SOUND_MAX


class Regression(Optimizer):
    """Updates the prior's centers by plain gradient descent.

    Whitening would slow down just the direction in which a site's code differs from the others',
    because it is the same in all of that site's batches. A plain step changes the site's own
    centers and hardly any other, so a few exchanges tell all sites apart.
    """

    STATE: ClassVar[dict[str, str]] = {}
    _SHARE: Final = 0.1
    """The share of its error that a center loses in a step."""

    def __init__(self, weight: Tensor) -> None:
        self._weight = weight

    @classmethod
    def step_together(
        cls, group: list[Self], gradients: list[Tensor], rates: list[float], number: int
    ) -> None:
        """The length of a step depends on neither the learning rate nor its number."""
        torch._foreach_add_([one._weight for one in group], gradients, alpha=-cls._SHARE)


def normal(rng: np.random.Generator, *shape: int, like: Tensor) -> Tensor:
    """Returns standard normal numbers on the device of `like`."""
    return to_device(rng.standard_normal(shape, np.float32), like.device)


def times_of(rng: np.random.Generator, count: int, like: Tensor) -> Tensor:
    """Returns times `(B, 1)` of the flow, mostly near its middle, where it is hardest to learn."""
    return normal(rng, count, 1, like=like).sigmoid()


@dataclass(frozen=True)
class Clusters:
    """The Gaussians of a site's descriptions. Only MD-GAN sends draws from them."""

    labels_G: Tensor
    means_GD: Tensor
    variances_GD: Tensor
    axes_GDD: Tensor
    """The eigenvectors of each covariance, as columns."""
    chances_G: np.ndarray
    """How often training draws each cluster."""
    reach: float
    """The greatest distance of one of the site's descriptions from the nearest mean."""
    members: list[np.ndarray]
    """The rows of each cluster among the descriptions that were clustered."""

    @classmethod
    def of(
        cls,
        values_MD: Tensor,
        labels: np.ndarray,
        patients: np.ndarray,
        chances: np.ndarray,
        least: int,
        generator: JointGenerator | None = None,
    ) -> Clusters:
        """Clusters descriptions by class, with at least `least` patients in each cluster.

        `chances` says how often training draws each of the descriptions. The `generator` tells
        which values are the color and the contrast, and which belong to each mask label. The limit
        holds for those of a label too.
        """
        own_MD = values_MD.cpu()
        rare = RareLabels(own_MD, mask_columns(generator) if generator else (), patients, least)
        tones = generator.columns["contrast"].stop if generator else 0
        members = [
            cluster
            for label in np.unique(labels)
            for cluster in _divided(own_MD, np.flatnonzero(labels == label), patients, least, rare)
        ]
        gaussians = [_gaussian(rare.hidden(places), patients[places], tones) for places in members]
        means_GD, variances_GD, axes_GDD = (
            torch.stack(part).to(values_MD) for part in zip(*gaussians, strict=True)
        )
        labels_G = torch.tensor([labels[places[0]] for places in members], device=values_MD.device)
        chances_G = np.array([chances[places].sum() for places in members])
        reach = float(torch.cdist(values_MD, means_GD).amin(1).max())
        chances_G /= chances_G.sum()
        return cls(labels_G.long(), means_GD, variances_GD, axes_GDD, chances_G, reach, members)

    def flow(self, rng: np.random.Generator, count: int) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        """Returns points of the flow to the Gaussians: their labels, places, times and velocities.

        A velocity is the exact mean over all paths through its point to its Gaussian, which is far
        less noisy than that of a single path.
        """
        numbers = rng.choice(len(self.chances_G), count, p=self.chances_G)
        chosen = to_device(numbers, self.means_GD.device)
        means_BD, variances_BD = self.means_GD[chosen], self.variances_GD[chosen]
        times_B1 = times_of(rng, count, means_BD)
        spread_BD = times_B1**2 * variances_BD + (1 - times_B1) ** 2
        offsets_BD = normal(rng, *means_BD.shape, like=means_BD) * spread_BD.sqrt()
        rates_BD = (times_B1 * variances_BD - (1 - times_B1)) / spread_BD
        both_B2D = (
            torch.stack([offsets_BD, rates_BD * offsets_BD], 1)
            @ self.axes_GDD.index_select(0, chosen).mT
        )
        points_BD, velocities_BD = both_B2D.unbind(1)
        return (
            self.labels_G[chosen],
            points_BD + times_B1 * means_BD,
            times_B1,
            velocities_BD + means_BD,
        )

    def nearby(
        self, rng: np.random.Generator, descriptions_BD: Tensor, labels_B: Tensor
    ) -> tuple[Tensor, Tensor]:
        """Returns the mean of each description's nearest cluster of its class, and a draw."""
        distances_BG = torch.cdist(descriptions_BD, self.means_GD)
        chosen = distances_BG.masked_fill(labels_B[:, None] != self.labels_G, torch.inf).argmin(1)
        means_BD, spreads_BD = self.means_GD[chosen], self.variances_GD[chosen].sqrt()
        offsets_BD = spreads_BD * normal(rng, *means_BD.shape, like=means_BD)
        return means_BD, means_BD + (self.axes_GDD[chosen] @ offsets_BD[..., None])[..., 0]

    def are_foreign(self, descriptions_BD: Tensor, labels_B: Tensor) -> Tensor:
        """Returns which descriptions are of another class or kind than all of the site's images."""
        is_far_B = torch.cdist(descriptions_BD, self.means_GD).amin(1) > self.reach
        return is_far_B | ~torch.isin(labels_B, self.labels_G)


def _divided(
    values_MD: Tensor, places: np.ndarray, patients: np.ndarray, least: int, rare: RareLabels
) -> list[np.ndarray]:
    """Halves the rows `places` again and again, and returns the rows of each cluster."""
    if len(places) <= _CLUSTER_MAX:
        return [places]
    offsets_MD = values_MD[places] - values_MD[places].mean(0)
    direction_D = _principal_axes(offsets_MD.T @ offsets_MD)[1][:, -1]
    smallest = max(least, _CLUSTER_MAX // 2 - 1)
    cuts = torch.arange(smallest, max(smallest, len(places) - smallest + 1))
    if not len(cuts):
        return [places]
    along_M, order_M = (offsets_MD @ direction_D).sort(stable=True)
    gains = along_M.cumsum(0)[cuts - 1] ** 2 / (cuts * (len(places) - cuts))
    halves = rare.gathered(np.split(places[order_M.numpy()], [int(cuts[gains.argmax()])]))
    if any(len(half) < smallest or len(np.unique(patients[half])) < least for half in halves):
        return [places]
    return [
        cluster for half in halves for cluster in _divided(values_MD, half, patients, least, rare)
    ]


def _gaussian(values_MD: Tensor, patients: np.ndarray, tones: int) -> tuple[Tensor, Tensor, Tensor]:
    """Returns the mean, the variances and the axes of a Gaussian in which all patients count alike.

    It keeps the largest principal axes, and of the remaining covariance only the diagonal and the
    part among the first `tones` values. Without that part, colors would occur that no image has.
    """
    shares_M = image_shares(patients)
    mean_D = shares_M @ values_MD
    offsets_MD = values_MD - mean_D
    covariance_DD = offsets_MD.T * shares_M @ offsets_MD
    variances_D, axes_DD = _principal_axes(covariance_DD)
    variances_D[: max(0, len(mean_D) - len(np.unique(patients)) // _PATIENTS_PER_AXIS)] = 0
    kept_DD = axes_DD * variances_D @ axes_DD.T
    kept_DD[:tones, :tones] = covariance_DD[:tones, :tones]
    rest_D = (covariance_DD - kept_DD).diagonal().clamp(min=0) + _VARIANCE_FLOOR
    variances_D, axes_DD = _principal_axes(kept_DD + rest_D.diag())
    return mean_D, variances_D, axes_DD


def _principal_axes(covariance_DD: Tensor) -> tuple[Tensor, Tensor]:
    """Returns the eigenvalues in rising order, and the eigenvectors as columns.

    Values that never vary, as those of empty masks, can keep float32 from converging.
    """
    try:
        variances_D, axes_DD = torch.linalg.eigh(covariance_DD)
    except torch.linalg.LinAlgError:  # type: ignore[attr-defined]
        variances_D, axes_DD = torch.linalg.eigh(in_float64(covariance_DD))
    return variances_D.to(covariance_DD), axes_DD.to(covariance_DD)
