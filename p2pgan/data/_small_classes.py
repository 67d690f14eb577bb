"""Counts the patients of each class at a site, and words the classes that have too few."""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np

from p2pgan.data.datasets import Dataset
from p2pgan.data.types import Indices
from p2pgan.text.wording import count_text, names_text

_LISTED_MAX: Final = 6


def patients_by_class(data: Dataset, shard: Indices | None = None) -> dict[int, int]:
    """Returns the number of patients by label, among all training images or those in `shard`."""
    shard = np.arange(len(data.labels)) if shard is None else shard
    pairs = np.unique(np.stack([data.labels[shard], data.patients_of(shard)]), axis=1)
    labels, counts = np.unique(pairs[0], return_counts=True)
    return dict(zip(labels.tolist(), counts.tolist(), strict=True))


def small_classes(data: Dataset, least: int, shard: Indices | None = None) -> list[int]:
    """Returns the labels of the classes whose training images have fewer than `least` patients."""
    return [label for label, count in patients_by_class(data, shard).items() if count < least]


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
