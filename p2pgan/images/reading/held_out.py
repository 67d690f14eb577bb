"""Chooses a site's test images, by their content rather than by a seed.

Adding or removing an image therefore moves no other. Where a small set needs extra test images,
earlier choices are kept. The choice pushes no site or class below `site.min_patients`.
"""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
import numpy.typing as npt

from p2pgan.data.datasets import PER_IMAGE, TEST_MIN, Dataset, Split, labels_shown
from p2pgan.errors import DataError
from p2pgan.images.reading.cache import load, save
from p2pgan.images.reading.copies import with_near_copies
from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.rules import Rules
from p2pgan.text.notes import Say

MARKED: Final = "as the data mark them"


@dataclass(frozen=True, kw_only=True)
class ImageSpec:
    """How a run wants its images: their shape, the class names, and how test images are chosen."""

    shape: tuple[int, int, int]
    """The target `(C, H, W)`."""
    rules: Rules = Rules()  # noqa: RUF009 - immutable
    classes: tuple[str, ...] = ()
    """The run's class names, which labels index; empty: the folder's own."""
    together: str = "none"
    """The value of `site.together`, which says which images must share a split."""
    test_share: float = 0.1
    """Share of images, or of groups, held out for tests."""
    is_exact: bool = False
    """Whether arrays are `Examples` for a user's single network."""
    is_shared: bool = False
    """Whether other machines must find the same split, so that earlier starts do not count. The
    caller prints the counts."""
    shows_skipped: bool = False
    """Whether a few of the skipped files are decoded, to be shown to the user."""
    stored: Sequence[Split] | None = None
    """The splits that the run has stored, if the images are read for a score or an audit."""


@dataclass(frozen=True, slots=True)
class ImageOrigin:
    """The hashes and the group of an image, which decide whether it is for training or testing."""

    key: bytes
    """Digest of the source image."""
    pixels: bytes
    """Digest of the resized image; equal for duplicates."""
    group: str = ""
    """Images of one group, such as a patient, share a split; empty: no group."""


@dataclass(slots=True)
class _Group:
    """Images that all go into the training set or all into the test set, such as a patient's."""

    draw: float
    """A number in [0, 1), hashed from the group's content or name."""
    images: int = 0
    tests: int = 0
    """Images that were test images at the last start."""
    training: int = 0
    """Images that were training images at the last start."""

    @property
    def rank(self) -> tuple[int, float]:
        """The sort key that decides which groups are considered for the test set first.

        Groups that were in the test set before come first, then new groups, then groups that were
        in the training set.
        """
        if self.tests > self.training:
            return 0, self.draw
        return (2 if self.training else 1), self.draw


def chosen_for_tests(
    origins: Sequence[ImageOrigin], share: float, known: Mapping[bytes, bool]
) -> npt.NDArray[np.bool_]:
    """Chooses the test images, and returns a Boolean mask over `origins`.

    It aims at the fraction `share` of the groups (such as patients), and at least `TEST_MIN`
    images. `known` maps an image's `key` to whether it was a test image before; earlier test images
    remain test images. Duplicates always go into the same split. So do the images of a group,
    unless one duplicates an image in the other split. New test images are added only while half of
    all images remain for training.
    """
    first: dict[bytes, ImageOrigin] = {}
    for origin in origins:
        other = first.setdefault(origin.pixels, origin)
        if origin.key < other.key:
            first[origin.pixels] = origin
    groups: dict[bytes, _Group] = {}
    for origin in origins:
        name = _name(first[origin.pixels])
        group = groups.setdefault(name, _Group(_draw(name)))
        group.images += 1
        if (was := known.get(origin.key)) is not None:
            group.tests += was
            group.training += not was
    chosen: set[bytes] = set()
    tests = 0
    for name, group in sorted(groups.items(), key=lambda item: item[1].rank):
        is_known = group.rank[0] == 0
        is_drawn = group.rank[0] == 1 and group.draw < share
        fits = 2 * (tests + group.images) <= len(origins)
        if is_known or ((is_drawn or tests < TEST_MIN) and fits):
            chosen.add(name)
            tests += group.images
    stay = {origin.pixels for origin in origins if known.get(origin.key)}
    return np.array(
        [each.pixels in stay or _name(first[each.pixels]) in chosen for each in origins], dtype=bool
    )


def _name(origin: ImageOrigin) -> bytes:
    return b"group " + origin.group.encode() if origin.group else b"image " + origin.key


def _draw(name: bytes) -> float:
    return int.from_bytes(hashlib.sha256(name).digest()[:6]) / 2**48


class _SavedSplit(msgspec.Struct):
    """The train/test split saved when the images were last read, as lists of image keys."""

    together: str
    tests: list[bytes]
    training: list[bytes]
    test_share: float = ImageSpec.test_share


def held_out(
    found: FittedImages, wanted: ImageSpec, groups: list[str], ledger: Path | None, say: Say
) -> tuple[np.ndarray, str]:
    """Returns a Boolean mask of the test images, and says in words how they were chosen.

    A split that comes with the data is used as it is, unless it has too few test images.
    """
    rules, marks = wanted.rules, [file.is_test for file in found.files]
    by_content = f"about {100 * wanted.test_share:g}%, chosen by content"
    if rules.split == "none":
        marks = [None] * len(marks)
    elif rules.split != "auto" and {*marks} == {None}:
        hint = "name the table with `--labels FILE`, or leave the setting out"
        raise DataError(
            message=f"no table has a column `{rules.split}`", at="site.split", hint=hint
        )
    is_test = np.array([bool(mark) for mark in marks])
    if rules.is_private:
        is_test = _private_tests(found.keys, groups, marks, wanted.test_share)
        if {*marks} == {False}:
            say("warning: all images are marked for training; `site.split=none` holds out more")
        return is_test, by_content if {*marks} == {None} else MARKED
    if is_test.all():
        if rules.split != "auto":
            message = f"`{rules.split}` holds out all images"
            raise DataError(message=message, at="site.split", hint="name only the test images")
        say("warning: all images are marked as test images, so the marks are not used")
        is_test[:] = False
    if is_test.sum() < TEST_MIN:
        is_test |= _by_content(found, wanted, groups, ledger, say)
        is_test = _spared(found, groups, with_near_copies(found, is_test, say))
        return is_test, by_content
    if unmarked := marks.count(None):
        say(f"warning: {unmarked:,} images are in none of the given splits, and are trained on")
    tests = {found.digests[place] for place in np.flatnonzero(is_test).tolist()}
    if copies := sum(found.digests[place] in tests for place in np.flatnonzero(~is_test).tolist()):
        say(f"{copies:,} training images are also test images")
    return is_test, MARKED


def _private_tests(
    keys: Sequence[bytes], groups: Sequence[str], marks: Sequence[bool | None], share: float
) -> np.ndarray:
    """Chooses test images so that one more image or group changes the training set by at most one.

    Each is chosen by its own mark or draw. If fewer than `TEST_MIN` are, the lowest draws follow.
    """
    pairs = zip(keys, groups, strict=True)
    draws = [_draw(_name(ImageOrigin(key, key, group))) for key, group in pairs]
    units = [group or place for place, group in enumerate(groups)]
    is_test = [
        draw < share if mark is None else mark for draw, mark in zip(draws, marks, strict=True)
    ]
    chosen = {unit for unit, each in zip(units, is_test, strict=True) if each}
    others = sorted(
        (unit for unit in dict.fromkeys(units) if unit not in chosen),
        key=dict(zip(units, draws, strict=True)).__getitem__,
    )
    added = {*others[: max(0, TEST_MIN - len(chosen))]}
    return np.array([each or unit in added for unit, each in zip(units, is_test, strict=True)])


def _by_content(
    found: FittedImages, wanted: ImageSpec, groups: list[str], ledger: Path | None, say: Say
) -> np.ndarray:
    """Chooses test images by content hash, and saves the choice in the file `ledger`, if given."""
    origins = list(map(ImageOrigin, found.keys, found.digests, groups, strict=True))
    known = {} if ledger is None else _known(ledger, wanted, say)
    is_test = _spared(found, groups, chosen_for_tests(origins, wanted.test_share, known))
    if ledger is not None:
        parts = _SavedSplit(wanted.together, [], [], wanted.test_share)
        for key, each in zip(found.keys, is_test.tolist(), strict=True):
            (parts.tests if each else parts.training).append(key)
        try:
            save(ledger, parts)
        except DataError as error:
            say(f"cannot save the test split for the next start: {error}")
    return is_test


def _spared(found: FittedImages, groups: list[str], is_test: np.ndarray) -> np.ndarray:
    if (rules := found.rules).least == 1:
        return is_test
    labels = [file.label if rules.spares_classes else "" for file in found.files]
    shown = () if found.masks is None else labels_shown(found.masks)
    split = Sparing(labels, groups, found.digests, [np.flatnonzero(row).tolist() for row in shown])
    return split.spared(is_test, rules.least, keeps_small=rules.keeps_small)


def _known(ledger: Path, wanted: ImageSpec, say: Say) -> dict[bytes, bool]:
    """Reads the saved split from the file `ledger`, as a map from image key to "is a test image".

    The map is empty if the file is missing or damaged, or was written with other split settings.
    """
    if parts := load(ledger, _SavedSplit):
        if (parts.together, parts.test_share) == (wanted.together, wanted.test_share):
            return dict.fromkeys(parts.training, False) | dict.fromkeys(parts.tests, True)
        say("test images are chosen anew: `site` had other settings at the last start")
    return {}


_SITE: Final = None
"""Stands for all of a site's images, where otherwise a class is named."""

_Counted = str | int | None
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
        self._labels: list[tuple[_Counted, ...]] = [(_SITE, label, *own) for label, own in both]
        self._digests = digests
        self._patients = [name or place for place, name in enumerate(patients)]
        self._twins = _places_by(digests)
        pairs = zip(patients, digests, strict=True)
        groups = _places_by(name.encode() or digest for name, digest in pairs)
        order = sorted(groups, key=lambda name: hashlib.sha256(name).digest())
        self._groups = [groups[name] for name in order]
        self._is_test = np.ones(len(labels), bool)
        self._trained = defaultdict[_Counted, Counter[str | int]](Counter)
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

    def _fill(self, groups: Iterable[list[int]], floors: dict[_Counted, int]) -> None:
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

    def _are_short(self, floors: dict[_Counted, int], places: Iterable[int]) -> bool:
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
    arrays: dict[str, Any] = {
        f"test_{name}": np.concatenate([tests, getattr(data, name)[:count]])
        for name in PER_IMAGE
        if (tests := getattr(data, f"test_{name}")) is not None
    }
    return replace(data, **arrays)


def _places_by(keys: Iterable[bytes]) -> dict[bytes, list[int]]:
    places = defaultdict(list)
    for place, key in enumerate(keys):
        places[key].append(place)
    return places
