"""Keeps the choice of test images from pushing a site or a class below `site.min_patients`."""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from p2pgan.data.datasets import Dataset
from p2pgan.data.images.sources import TEST_MIN
from p2pgan.data.types import Say

_SITE: Final = None
"""Stands for all of a site's images, where otherwise a class is named."""

_Group = str | int | None
"""A class, the number of a label in masks, or the site."""


class Sparing:
    """Test images that were chosen by content, and the patients that they leave for training."""

    def __init__(
        self,
        labels: Sequence[str],
        patients: Sequence[str],
        digests: Sequence[bytes],
        shown: Sequence[Iterable[int]] = (),
    ) -> None:
        """Takes each image's class, its patient or "", and a digest that its duplicates share.

        `shown` has the labels in each image's mask, which are spared as classes are.
        """
        both = zip(labels, shown or [()] * len(labels), strict=True)
        self._labels: list[tuple[_Group, ...]] = [(_SITE, label, *own) for label, own in both]
        self._digests = digests
        self._patients = [name or place for place, name in enumerate(patients)]
        self._twins = _places_by(digests)
        pairs = zip(patients, digests, strict=True)
        groups = _places_by(name.encode() or digest for name, digest in pairs)
        order = sorted(groups, key=lambda name: hashlib.sha256(name).digest())
        self._groups = [groups[name] for name in order]
        self._is_test = np.ones(len(labels), bool)
        self._trained = defaultdict[_Group, Counter[str | int]](Counter)
        """The training images of each patient, by class."""
        self._move(range(len(labels)), to_tests=False)
        self._totals = {label: len(own) for label, own in self._trained.items()}

    def spared(self, is_test: np.ndarray, least: int, *, keeps_small: bool) -> np.ndarray:
        """Returns `is_test`, changed so that all that has `least` patients trains on as many.

        With `keeps_small`, a smaller site or class trains on all of its patients. If no patient can
        be spared, the test images are single images of patients who have others. Without such
        patients, there may be fewer than `TEST_MIN` (see `with_enough_tests`).
        """
        floors = {
            label: min(total, least)
            for label, total in self._totals.items()
            if keeps_small or total >= least
        }
        self._move(np.flatnonzero(is_test).tolist(), to_tests=True)
        if not self._are_short(floors, range(len(is_test))):
            return is_test
        for group in self._groups:
            if self._are_short(floors, group):
                self._move(group, to_tests=False)
        singles = [[place] for group in self._groups for place in group]
        self._fill(self._groups, floors)
        self._fill(singles, floors)
        return self._is_test

    def _fill(self, groups: Iterable[list[int]], floors: dict[_Group, int]) -> None:
        """Holds out `groups` that the `floors` can spare, until there are enough test images."""
        tests = int(self._is_test.sum())
        for group in groups:
            if tests >= TEST_MIN:
                return
            moved = self._move(group, to_tests=True)
            if self._are_short(floors, moved) or 2 * (tests + len(moved)) > len(self._labels):
                self._move(moved, to_tests=False)
            else:
                tests += len(moved)

    def _are_short(self, floors: dict[_Group, int], places: Iterable[int]) -> bool:
        """Returns whether the site, or a class of these images, has too few patients left."""
        labels = {_SITE, *(label for place in places for label in self._labels[place])}
        return any(len(self._trained[label]) < floors.get(label, 0) for label in labels)

    def _move(self, places: Iterable[int], *, to_tests: bool) -> list[int]:
        """Puts images and their duplicates on one side, and returns those that have moved."""
        digests = {self._digests[place] for place in places}
        twins = (twin for digest in digests for twin in self._twins[digest])
        moved = [place for place in twins if self._is_test[place] != to_tests]
        for place in moved:
            self._is_test[place], patient = to_tests, self._patients[place]
            for counts in (self._trained[label] for label in self._labels[place]):
                counts[patient] += -1 if to_tests else 1
                if not counts[patient]:
                    del counts[patient]
        return moved


def with_enough_tests(data: Dataset, say: Say) -> Dataset:
    """Repeats the first training images as test images, if there are too few for a score."""
    if (count := TEST_MIN - len(data.test_images)) <= 0:
        return data
    say(
        "warning: too few images can be spared for tests (`site.min_patients`), so scores use "
        "training images and will be too good, and an audit cannot clear this site"
    )
    if data.patients is not None and data.test_patients is not None:
        data = replace(data, test_patients=np.append(data.test_patients, data.patients[:count]))
    if data.masks is not None and data.test_masks is not None:
        data = replace(data, test_masks=np.concatenate([data.test_masks, data.masks[:count]]))
    return replace(
        data,
        test_images=np.concatenate([data.test_images, data.images[:count]]),
        test_labels=np.append(data.test_labels, data.labels[:count]),
    )


def _places_by(keys: Iterable[bytes]) -> dict[bytes, list[int]]:
    places = defaultdict(list)
    for place, key in enumerate(keys):
        places[key].append(place)
    return places
