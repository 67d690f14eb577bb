"""Divides the descriptions of a class into clusters, each of which gets one Gaussian.

A smaller cluster needs more noise. So a class is divided only if it holds distinct kinds of image,
or has so many patients that the noise hardly matters.

An image without a mask label adds zeros to that label's values. If one patient of a cluster had the
label, the cluster's mean would thus give the size, place and outline of that patient's object. A
label is *rare* among some images if they show it in at least one patient, but in too few.

Shape letters: M images, D description, A principal axes.
"""

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.images.joint.prior.noise import deviation

_IMAGES_MIN: Final = 16

_AMPLE: Final = 150
"""A cluster is halved in any case if each half keeps about so many patients."""

_AXES, _RIDGE = 6, 0.03
"""The principal axes along which a class is divided, and what is added to each variance."""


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


def divided(
    values_MD: Tensor, places: np.ndarray, patients: np.ndarray, least: int, rare: RareLabels
) -> list[np.ndarray]:
    """Returns the clusters among the rows `places`, each with at least `least` patients."""
    offsets_MD = values_MD[places].double() - values_MD[places].mean(0)
    axes_DA = torch.linalg.eigh(offsets_MD.T @ offsets_MD)[1][:, -_AXES:]
    along_MA, parts_M = values_MD.double() @ axes_DA, torch.zeros(len(values_MD))
    parts_M[places] = image_shares(patients[places]) * len(np.unique(patients[places]))

    def cheapest(rows: np.ndarray) -> tuple[float, list[np.ndarray]]:
        """Halves as far as it can, since only the quarters may show that there are four kinds."""
        whole = _cost(along_MA[rows], float(parts_M[rows].sum()), values_MD.shape[1])
        halves = _halves(along_MA, rows, patients, least, rare)
        if halves:
            (first_cost, first), (second_cost, second) = map(cheapest, halves)
            if first_cost + second_cost < whole:
                return first_cost + second_cost, [*first, *second]
        return whole, [rows]

    return cheapest(places)[1]


def _cost(along_MA: Tensor, patients: float, described: int) -> float:
    """Returns the negative log likelihood of some images as one part of a mixture of Gaussians.

    The Gaussian is widened by the noise on its mean, and pays for its values (Akaike 1974).
    Cutting one Gaussian in two gains less than it costs to say which half an image is in.
    """
    images, axes = along_MA.shape
    covariance_AA = along_MA.T.cov(correction=0) + _RIDGE * torch.eye(axes)
    widening = axes * math.log1p(deviation("means", described, patients) ** 2)
    of_gaussian = (float(covariance_AA.logdet()) + widening + axes * (axes + 3) / patients) / 2
    return images * (of_gaussian - math.log(min(patients, _AMPLE)))


def _halves(
    along_MA: Tensor, places: np.ndarray, patients: np.ndarray, least: int, rare: RareLabels
) -> list[np.ndarray]:
    """Cuts rows across their principal axis into two that are large enough, if that can be."""
    offsets_MA = along_MA[places] - along_MA[places].mean(0)
    direction_A = torch.linalg.eigh(offsets_MA.T @ offsets_MA)[1][:, -1]
    sorted_M, order_M = (offsets_MA @ direction_A).sort(stable=True)
    places = places[order_M.numpy()]
    first, last = (_fewest_rows(patients[rows], least) for rows in (places, places[::-1]))
    if first + last > len(places):
        return []
    cuts = torch.arange(first, len(places) - last + 1)
    gains = sorted_M.cumsum(0)[cuts - 1] ** 2 / (cuts * (len(places) - cuts))
    halves = rare.gathered(np.split(places, [int(cuts[gains.argmax()])]))
    return halves if all(_fewest_rows(patients[one], least) <= len(one) for one in halves) else []


def _fewest_rows(patients: np.ndarray, least: int) -> int:
    """Returns how many of the first rows a cluster needs, which may be more than there are."""
    firsts = np.sort(np.unique(patients, return_index=True)[1])
    return (
        max(_IMAGES_MIN, int(firsts[least - 1]) + 1) if len(firsts) >= least else len(patients) + 1
    )
