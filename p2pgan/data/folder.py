"""Reads `folder:PATH` for stored runs of revisions 1 and 2, with a seeded test split.

New runs read it as a node's own images (`p2pgan.data.own`).
"""

import math
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from p2pgan.data.images._classes import with_classes
from p2pgan.data.images._plan import unless_planned
from p2pgan.data.images._rules import RULES
from p2pgan.data.images.cache import forget_withdrawn, shape_name
from p2pgan.data.images.decode import MODES as MODES
from p2pgan.data.images.decode import SUFFIXES as SUFFIXES
from p2pgan.data.images.fitting import FittedImages, fitted, fitted_arrays, silent, tests_first
from p2pgan.data.images.sources import (
    IMAGES_MIN,
    TEST_MIN,
    Arrays,
    images_at,
    kept_folder,
    labelled,
)
from p2pgan.data.images.tree import ImageTree, classified
from p2pgan.data.own import ImageSpec
from p2pgan.data.types import ImagesU8, Labels, Say
from p2pgan.errors import DataError
from p2pgan.files import natural

TEST_SHARE = 1 / 20
"""Share of test images, as in the thesis (10,000 of CelebA's 200,000)."""


@dataclass(frozen=True, eq=False)
class FolderImages:
    """A folder's resized images and their labels, with the test images at the front."""

    images: ImagesU8
    """uint8, shape `[M, C, H, W]`."""
    labels: Labels
    """Class indices, int64, shape `[M]`; 0 without classes."""
    classes: int
    """The number of classes, at least 1."""
    test_images: int
    """The number of leading images that are test images."""
    note: str = ""
    """Skipped files, and how pixel values were interpreted."""
    names: tuple[str, ...] = ()
    """Class names by label; empty without classes."""


@dataclass(frozen=True, kw_only=True)
class ReadOptions:
    """Options for reading a folder."""

    classes: tuple[str, ...] = ()
    """The run's class names, which labels index; empty: the folder's own."""
    store: Path | None = None
    """The cache folder shared by nodes and runs; `None`: no cache."""
    say: Say = silent
    """Receives progress lines."""
    wanted: ImageSpec | None = None
    """If given, `load` reads and splits the folder as a node's own images."""


AS_IT_IS = ReadOptions()


def read_folder(
    path: Path,
    shape: tuple[int, int, int],
    rng: np.random.Generator,
    reading: ReadOptions = AS_IT_IS,
) -> FolderImages:
    """Reads the images of a folder. Subfolders with images are the classes.

    Args:
        path: a folder, an archive or a NumPy file. Top-level subfolders named `train` and `val` or
            `test`, with class subfolders in them, define the training and test split.
        shape: `(C, H, W)` of the result, with C 1 or 3. Each image is center-cropped to these
            proportions.
        rng: chooses the test images, unless the folder defines a split.
        reading: the run's class names, the cache folder and the progress callback.
    Raises:
        DataError: if the folder is missing, holds too few images, has images outside its class
            subfolders, or an image cannot be read.
    """
    with unless_planned([path], reading.store, shape):
        source = images_at(path)
        if isinstance(source, Arrays):
            images = fitted_arrays(labelled(source.parts, reading.classes, path), shape)
            names = sorted({file.label for file in images.files}, key=natural)
        else:
            images = _fitted(source, shape, reading)
            skipped = images.passed_over + images.left_out
            source = replace(source, passed_over=source.passed_over + skipped)
            names = sorted({file.label for file in images.files})
    if images.damaged:
        raise images.damaged[0]
    if len(images.files) < IMAGES_MIN:
        raise DataError(
            expected=f"a folder with at least {IMAGES_MIN} images",
            got=f"{len(images.files)}",
            at=str(path),
            hint=source.passed_over_text
            or f"add image files whose names end in {', '.join(sorted(SUFFIXES))}",
        )
    is_test = np.array([bool(file.is_test) for file in images.files])
    if not TEST_MIN <= is_test.sum() < len(is_test):
        tests = max(TEST_MIN, round(TEST_SHARE * len(is_test)))
        is_test = np.zeros(len(is_test), dtype=bool)
        is_test[rng.permutation(len(is_test))[:tests]] = True
    places = {name: place for place, name in enumerate(reading.classes or names)}
    labels = np.array([places[file.label] for file in images.files], dtype=np.int64)
    return FolderImages(
        images=images.pixels,
        labels=np.concatenate([labels[is_test], labels[~is_test]]),
        classes=len(places),
        test_images=tests_first(images.pixels, is_test),
        note="; ".join(filter(None, [source.passed_over_text, *images.remarks])),
        names=tuple(filter(None, places)),
    )


def class_names(path: Path) -> list[str]:
    """Returns the class names of the image files at `path`, without decoding them.

    The list is empty if `path` holds arrays, such as a NumPy file, instead of image files.
    """
    source = images_at(path)
    if isinstance(source, Arrays):
        return []
    if RULES.get().is_old:
        return sorted(classified(source, _flat(source)).names)
    return list(with_classes(source, (), []).names)


def _fitted(tree: ImageTree, shape: tuple[int, int, int], reading: ReadOptions) -> FittedImages:
    """Assigns classes to a folder's images and resizes them to `shape`.

    The resized images are cached only if they take less space than the original files.
    """
    is_smaller = len(tree.files) * math.prod(shape) < sum(file.stamp[0] for file in tree.files)
    kept = kept_folder(reading.store, tree.root, reading.say)
    cache = kept / shape_name(shape) if kept and is_smaller else None
    try:
        return fitted(classified(tree, reading.classes or _flat(tree)), shape, cache, reading.say)
    finally:
        if kept is not None:
            forget_withdrawn(kept, {file.stored: file.stamp for file in tree.files})


def _flat(tree: ImageTree) -> list[str]:
    """Returns the subfolder names as class names if every image is exactly one folder deep.

    In that layout even `train` and `test` count as classes. Any other layout gives an empty list.
    """
    is_flat = all(len(file.inside) == len(tree.wrapping) + 2 for file in tree.files)
    return sorted({file.inside[-2] for file in tree.files}) if is_flat and not tree.is_disc else []
