"""Keeps a cluster's Gaussian from describing the masks of only a few patients.

An image without a mask label adds zeros to that label's values. If one patient of a cluster had the
label, the cluster's mean would thus give the size, place and outline of that patient's object. A
label is *rare* among some images if they show it in at least one patient, but in too few.

Shape letters: M images, D description.
"""

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor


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
            rows = np.flatnonzero(shown_M[places])
            normals = torch.from_numpy(rng.standard_normal((len(rows), len(columns)), np.float32))
            values_MD[rows[:, None], columns] = means + spreads * normals
        return values_MD

    def _spreads_and_means(self, label: int) -> tuple[Tensor, Tensor]:
        """Returns those of a label's values at the site, where all patients count alike."""
        shown_M = self._shown[label]
        values = self._values_MD[shown_M][:, [*self._columns[label]]]
        shares = image_shares(self._patients[shown_M])
        means = shares @ values
        return (shares @ (values - means).square()).sqrt(), means

    def _patients_with(self, label: int, places: np.ndarray) -> int:
        return len(np.unique(self._patients[places[self._shown[label][places]]]))
