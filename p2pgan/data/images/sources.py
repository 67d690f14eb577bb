"""Detects the image source at a path: a folder, an archive, arrays, or a published data set."""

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
from p2pgan.data.images.archive import Archive, archive_of
from p2pgan.data.images.arrays import SUFFIXES as ARRAYS
from p2pgan.data.images.arrays import ArrayPart, read_arrays
from p2pgan.data.images.cache import private_folder
from p2pgan.data.images.decode import native_shape
from p2pgan.data.images.tree import ImageTree, classified, images_below, plain, spellings
from p2pgan.data.types import Say
from p2pgan.errors import DataError, unknown_name

TEST_MIN = 2
"""Fewest test images: FID needs a covariance."""

IMAGES_MIN = 2 * TEST_MIN


@dataclass(frozen=True)
class Arrays:
    """Images that were read all at once."""

    parts: Sequence[ArrayPart]
    passed_over_text: str = ""


def images_at(path: Path) -> ImageTree | Arrays:
    """The image files at a path, or its arrays.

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


def _published_parts(name: str, place: Path) -> list[ArrayPart]:
    """Images of MNIST or CIFAR-10; one part is enough."""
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
    """Gives each class one spelling: that of `agreed`, if there are agreed names.

    Raises:
        DataError: for a class that is not agreed, or two that differ in their writing alone.
    """
    labels = sorted({label for part in parts for label in part.labels})
    if not agreed:
        spelled = spellings(at, labels)
    elif not all(part.labels for part in parts):
        raise DataError(expected="an array `labels` with the classes", got="none", at=str(at))
    else:
        names = {plain(name): name for name in agreed}
        for label in labels:
            if plain(label) not in names:
                at = f"{at}, where an array `classes` may name the labels"
                raise unknown_name(DataError, "an agreed class", label, agreed, at)
        spelled = {label: names[plain(label)] for label in labels}
    return [replace(part, labels=[spelled[label] for label in part.labels]) for part in parts]


def kept_folder(store: Path | None, path: Path, say: Say) -> Path | None:
    """The cache folder for these images; `None`, with a note, if it cannot be made."""
    try:
        return None if store is None else private_folder(store, path)
    except DataError as error:
        say(f"nothing is kept for the next start: {error}")
        return None


LOOKED_AT: Final = 24
"""Evenly spaced files that `survey` samples."""


class Survey(NamedTuple):
    """What a first look at a set of images finds, without decoding all of them."""

    shape: tuple[int, int, int]
    """The median `(C, H, W)`, in color if any image is."""
    labels: Counter[str]
    """Images by class; empty without classes."""


def survey(place: Path | Sequence[ArrayPart]) -> Survey | None:
    """A first look at the images at a path or in memory; `None` if none is readable."""
    with suppress(DataError):
        found = images_at(place) if isinstance(place, Path) else Arrays(place)
        labels = Counter[str]()
        if isinstance(found, Arrays):
            shapes = [part.images.shape[1:] for part in found.parts]
            labels.update(label for part in found.parts for label in part.labels)
        else:
            shapes = _of_files(found)
            with suppress(DataError):  # reading the images reports it, unless `classes` settles it
                labels.update(file.label for file in classified(found).files if file.label)
        if shapes:
            channels, heights, widths = zip(*shapes, strict=True)
            shape = 3 if max(channels) >= 3 else 1, median_low(heights), median_low(widths)
            return Survey(shape, labels)
    return None


def usual_shape(path: Path) -> tuple[int, int, int] | None:
    """The median `(C, H, W)` at a path, in color if any image is; `None` if none is readable."""
    return found.shape if (found := survey(path)) else None


def _of_files(tree: ImageTree) -> list[tuple[int, ...]]:
    packed, shapes = archive_of(tree.root), list[tuple[int, ...]]()
    with Archive(packed) if packed else nullcontext() as archive, dicom.without_warnings():
        for file in tree.files[:: max(1, -(-len(tree.files) // LOOKED_AT))]:
            path = tree.root.joinpath(*file.inside)
            content = archive.read(path.relative_to(archive.path).parts) if archive else None
            if shape := native_shape(path, content):
                shapes.append(shape)
    return shapes
