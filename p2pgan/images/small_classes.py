"""Counts the patients of each class at a site, and words the classes that have too few."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal

import numpy as np

from p2pgan.data.datasets import Dataset
from p2pgan.files import natural
from p2pgan.pixels import Indices
from p2pgan.text.wording import count_text, names_text

_LISTED_MAX: Final = 6
_ROWS_MAX, _COLUMNS_MAX = 20, 8

Fate = Literal["trained", "pooled", "left out"]

ALL_IMAGES: Final = "all images"
"""The name of the only class in a run without classes."""


@dataclass(frozen=True)
class Census:
    """The training patients of each class at each site, and what the limit makes of them."""

    patients: Mapping[str, Mapping[str, int]]
    """The numbers by site and class. The only site's name is empty."""
    least: int
    pools: bool
    is_complete: bool
    """Whether these are all sites of the run. Otherwise others may complete a pool."""
    noun: str
    """What is counted: `patient`, or `training image` if there are no ids."""
    labels: Census | None = None
    """The same for the labels in the masks, if the run has masks."""
    kept: Mapping[str, Indices] = field(default_factory=dict)
    """The images that each site trains on."""

    @property
    def classes(self) -> list[str]:
        return sorted({name for own in self.patients.values() for name in own}, key=natural)

    def fate(self, site: str, name: str) -> Fate:
        if self.patients[site][name] >= self.least:
            return "trained"
        if not (self.pools and self.patients[site][name]):
            return "left out"
        total = sum(own.get(name, 0) for own in self.patients.values())
        return "pooled" if total >= self.least or not self.is_complete else "left out"

    def having(self, *fates: Fate) -> dict[str, list[str]]:
        """Returns each site's classes that have one of these fates."""
        return {
            site: [name for name in own if self.fate(site, name) in fates]
            for site, own in self.patients.items()
        }

    def lacking(self) -> list[str]:
        """Returns the classes that none of these sites trains on."""
        learned = {name for own in self.having("trained", "pooled").values() for name in own}
        return [name for name in self.classes if name not in learned]

    def table(self) -> list[str]:
        """Returns the lines of a table of classes and sites. A large one shows the small groups."""
        if self.labels is not None:
            both = {
                site: {**own, **self.labels.patients[site]} for site, own in self.patients.items()
            }
            return replace(self, patients=both, labels=None).table()
        small, lacking = self.having("pooled", "left out"), self.lacking()
        affected = {name for own in small.values() for name in own}
        sites = _chosen([*small], {site for site in small if small[site]}, _COLUMNS_MAX)
        names = _chosen(self.classes, affected, _ROWS_MAX)
        rows = [[f"{self.noun}s", *(site or "this site" for site in sites), "the generator"]]
        for name in names:
            outcome = "lacks it" if name in lacking else "learns it"
            if name in affected and not self.is_complete:
                outcome = "needs other sites for it"
            rows.append([name, *(self._cell(site, name) for site in sites), outcome])
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]
        if len(sites) < len(small) or len(names) < len(self.classes):
            lines.append("`p2pgan data check --json` lists the other sites and classes")
        return lines

    def _cell(self, site: str, name: str) -> str:
        if name not in self.patients[site]:
            return "-"
        return f"{self.patients[site][name]:,} {self.fate(site, name)}"


def _chosen(names: Sequence[str], preferred: set[str], most: int) -> list[str]:
    kept = sorted(names, key=lambda name: name not in preferred)[:most]
    return [name for name in names if name in kept]


def patients_by_class(data: Dataset) -> dict[int, int]:
    """Returns the number of patients by label, among the training images."""
    patients = data.patients_of(np.arange(len(data.labels)))
    pairs = np.unique(np.stack([data.labels, patients]), axis=1)
    labels, counts = np.unique(pairs[0], return_counts=True)
    return dict(zip(labels.tolist(), counts.tolist(), strict=True))


def label_name(label: str) -> str:
    """Returns the name that an entry of `mask_labels` has beside the classes."""
    return f"mask label {label}"


def small_classes(data: Dataset, least: int) -> list[int]:
    """Returns the labels of the classes whose training images have fewer than `least` patients."""
    return [label for label, count in patients_by_class(data).items() if count < least]


def patients_text(data: Dataset, count: int) -> str:
    """Words a number of patients, or of images if `data` has no patient ids."""
    return count_text(count, "training image" if data.patients is None else "patient")


def at_site(name: str) -> str:
    """Returns the words that name a site, and none for the only one, which has no name."""
    return name and f" at {names_text([name])}"


def classes_text(by_site: Mapping[str, Sequence[str]]) -> str:
    """Lists the names of some classes of each site."""
    parts = [names_text(names, 20) + at_site(site) for site, names in by_site.items() if names]
    if len(parts) > _LISTED_MAX:
        parts[_LISTED_MAX:] = [f"some at {count_text(len(parts) - _LISTED_MAX, 'more site')}"]
    return "; ".join(parts)
