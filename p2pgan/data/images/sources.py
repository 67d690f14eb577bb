"""Detects the image source at a path: a folder, an archive, arrays, or a published data set."""

import re
from collections import Counter
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median_low
from typing import Final, NamedTuple

from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.benchmarks.read import MissingDataError, files_at, published_in, read_published
from p2pgan.data.images import dicom
from p2pgan.data.images._rules import RULES, unless_unused
from p2pgan.data.images._tables import with_tables
from p2pgan.data.images.archive import Archive, archive_of
from p2pgan.data.images.arrays import SUFFIXES as ARRAYS
from p2pgan.data.images.arrays import ArrayPart, read_arrays
from p2pgan.data.images.cache import private_folder
from p2pgan.data.images.decode import native_shape
from p2pgan.data.images.tree import ImageTree, _parted, classified, images_below, plain, spellings
from p2pgan.data.types import Say
from p2pgan.errors import DataError, unknown_name

TEST_MIN = 2
"""Fewest test images: FID needs a covariance."""

IMAGES_MIN = 2 * TEST_MIN

_ID: Final = re.compile(
    r"(patient|person|sub(j|ject|set)?|case|pat|p|id|study|series|part|batch|shard|chunk|fold(er)?"
    r"|dis[ck]|images?|export)[-_ ]?[0-9]+|imagesT[rs]"
    r"|.*[0-9]{4}[-_.0-9]*|[0-9]{3}[a-z_]{5}|(.*[-_])?0[0-9]{2}",
    re.IGNORECASE,
)
"""Matches folder names such as `patient7`, `part_2`, `00003`, `2024-05-01` and `100CANON`."""


@dataclass(frozen=True)
class Arrays:
    """Images that are already loaded as arrays, such as those of a NumPy file or of MNIST."""

    parts: Sequence[ArrayPart]
    passed_over_text: str = ""


def images_at(path: Path) -> ImageTree | Arrays:
    """Returns a listing of the image files at `path`, or loaded arrays if it holds arrays.

    `path` may be a folder, an archive, a NumPy file, or a copy of MNIST or CIFAR-10.

    Raises:
        DataError: if it cannot be read.
    """
    if path.is_file() and path.suffix.lower() in ARRAYS:
        parts, others = read_arrays(path)
        return Arrays(parts, f"passed over: {', '.join(sorted(others))}" if others else "")
    tree = images_below(path)
    # Too few to train on: a data set may come with a picture of itself.
    if len(tree.files) < IMAGES_MIN and (published := published_in(path)):
        beside = f"passed over: {len(tree.files)} image files" if tree.files else ""
        return Arrays(_published_parts(*published), beside)
    return tree


def _described(tree: ImageTree, agreed: Sequence[str], notes: list[str]) -> ImageTree:
    """Assigns classes and patients to images from label tables, or else classes from subfolders.

    `agreed` holds the run's class names, if it sets any. Warnings are appended to `notes`.

    Raises:
        DataError: if the run needs classes, and they are ambiguous.
    """
    labeled = None
    with unless_unused(notes):
        if tree.files and (listed := with_tables(tree, notes)):
            tree = replace(tree, files=tuple(listed.get(file.inside, file) for file in tree.files))
        labeled = (_of_tables if tree.names else classified)(tree, agreed)
    if labeled and (bare := len(tree.files) - len(labeled.files)):
        name = "/".join(next(file.stored for file in tree.files if not file.label))
        notes.append(f"warning: {bare:,} images, such as `{name}`, have no class and are left out")
    return labeled or replace(
        tree, files=tuple(replace(f, label="") for f in _parted(tree, agreed))
    )


def _of_tables(tree: ImageTree, agreed: Sequence[str]) -> ImageTree:
    """Returns `tree` with only the images that got a class from a label table (CSV or JSON)."""
    at, known = f"the table of {tree.root}", [one for one in _parted(tree, agreed) if one.label]
    if len(known) < len(tree.files) and not RULES.get().needs_labels:
        raise DataError(message=f"{len(tree.files) - len(known):,} images have no class", at=at)
    spelled = _spelled({file.label for file in known}, agreed, at)
    return replace(tree, files=tuple(replace(one, label=spelled[one.label]) for one in known))


def _are_ids(tree: ImageTree) -> bool:
    """Returns whether the class subfolders are named like patients, dates or storage folders."""
    are_folders = all(file.label in map(plain, file.inside) for file in tree.files)
    names = tree.names
    return len(names) > 1 and are_folders and all(map(_ID.fullmatch, names))


def _published_parts(name: str, place: Path) -> list[ArrayPart]:
    """Reads the splits of MNIST or CIFAR-10. One split is enough."""
    parts = []
    missing: list[MissingDataError] = []
    with files_at(place) as files:
        for is_test in (False, True):
            try:
                part = read_published(name, files, is_test=is_test)
            except MissingDataError as error:
                missing.append(error)
                continue
            labels = [LABELS[name][label] for label in part.labels.tolist()]
            parts.append(ArrayPart(part.images, labels, is_test=is_test))
    if not parts:
        raise missing[0]
    return [replace(parts[0], is_test=None)] if missing else parts


def labelled(parts: Sequence[ArrayPart], agreed: Sequence[str], at: Path | str) -> list[ArrayPart]:
    """Normalizes the Unicode form of the labels, and checks them against the run's classes.

    `agreed` holds the run's class names; if it is empty, any label is accepted.

    Raises:
        DataError: for a label that is not in `agreed`, or two that differ only in spelling.
    """
    if agreed and not all(part.labels for part in parts):
        raise DataError(message="the run needs classes, but the data has no `labels`", at=str(at))
    place = f"{at}, where an array `classes` may name the labels" if agreed else str(at)
    spelled = _spelled({label for part in parts for label in part.labels}, agreed, place)
    return [replace(part, labels=[spelled[label] for label in part.labels]) for part in parts]


def _spelled(labels: set[str], agreed: Sequence[str], at: str) -> dict[str, str]:
    if not agreed:
        return spellings(at, sorted(labels))
    names = {plain(name): name for name in agreed}
    if unknown := sorted(label for label in labels if plain(label) not in names):
        raise unknown_name(DataError, "one of the run's classes", unknown[0], agreed, at)
    return {label: names[plain(label)] for label in labels}


def kept_folder(store: Path | None, path: Path, say: Say) -> Path | None:
    """Returns the folder in `store` that caches the images at `path`; `None` without a `store`.

    If the folder cannot be created, it reports that through `say` and returns `None`.
    """
    try:
        return None if store is None else private_folder(store, path)
    except DataError as error:
        say(f"nothing is cached for the next start: {error}")
        return None


LOOKED_AT: Final = 24
"""The number of evenly spaced files that `survey` samples."""


class Survey(NamedTuple):
    """The typical shape and the class counts of some images, found without decoding them all."""

    shape: tuple[int, int, int]
    """The median `(C, H, W)`, in color if any image is."""
    labels: Counter[str]
    """Images by class; empty without classes."""


def survey(place: Path | Sequence[ArrayPart]) -> Survey | None:
    """Returns the typical shape and the class counts of images, or `None` if none is readable."""
    with suppress(DataError):
        source = images_at(place) if isinstance(place, Path) else Arrays(place)
        labels = Counter[str]()
        if isinstance(source, Arrays):
            shapes = [part.images.shape[1:] for part in source.parts]
            labels.update(label for part in source.parts for label in part.labels)
        else:
            shapes = _of_files(source)
            token = RULES.set(RULES.get()._replace(needs_labels=True))
            with suppress(DataError):  # reading the images reports it, unless `classes` settles it
                if not _are_ids(source := _described(source, (), [])):
                    labels.update(file.label for file in source.files if file.label)
            RULES.reset(token)
        if shapes:
            channels, heights, widths = zip(*shapes, strict=True)
            shape = 3 if max(channels) >= 3 else 1, median_low(heights), median_low(widths)
            return Survey(shape, labels)
    return None


def usual_shape(path: Path) -> tuple[int, int, int] | None:
    """Returns the median `(C, H, W)` of a sample of the images at `path`; `None` if unreadable.

    C is 3 if any sampled image is in color, and 1 otherwise.
    """
    return surveyed.shape if (surveyed := survey(path)) else None


def _of_files(tree: ImageTree) -> list[tuple[int, ...]]:
    packed, shapes = archive_of(tree.root), list[tuple[int, ...]]()
    with Archive(packed) if packed else nullcontext() as archive, dicom.without_warnings():
        for file in tree.files[:: max(1, -(-len(tree.files) // LOOKED_AT))]:
            path = tree.root.joinpath(*file.inside)
            content = archive.read(path.relative_to(archive.path).parts) if archive else None
            if shape := native_shape(path, content):
                shapes.append(shape)
    return shapes
