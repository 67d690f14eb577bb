"""Finds and reads the files of MNIST and CIFAR-10, and compares them with the originals."""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from p2pgan.data.catalog import (
    CIFAR_BATCH_BYTES,
    CIFAR_BATCH_IMAGES,
    CIFAR_TEST,
    CIFAR_TRAIN,
    CONTENTS,
    MNIST_NPZ,
    MNIST_TEST,
    MNIST_TEST_CSV,
    MNIST_TRAIN,
    MNIST_TRAIN_CSV,
)
from p2pgan.data.conversions import idx_of_csv, idx_of_npz, records_of_pickle
from p2pgan.data.formats import (
    ImagesU8,
    Labels,
    check_labels,
    corrupt,
    parse_cifar,
    parse_idx,
)
from p2pgan.data.layouts import Files
from p2pgan.errors import DataError

_CONVERTED_BYTES_MAX = 1 << 28
"""Size limit for MNIST in other formats; its training images are 110 MB as CSV."""


class MissingDataError(DataError):
    """A file that a data set needs is not there."""


@dataclass(frozen=True, eq=False)
class PublishedPart:
    """The training or the test images of a named data set."""

    images: ImagesU8
    """`[M, C, H, W]`."""
    labels: Labels
    published: int
    """How many images the publishers' files have."""
    others: Sequence[str]
    """Names of files whose contents are not the publishers'."""


def read_published(name: str, files: Files, *, is_test: bool) -> PublishedPart:
    """The training or test split of `mnist` or `cifar10`.

    Raises:
        MissingDataError: if a file is not there.
        DataError: if one is damaged.
    """
    if name == "mnist":
        return _mnist(files, is_test=is_test)
    return _cifar10(files, CIFAR_TEST if is_test else CIFAR_TRAIN)


def note_of(training: PublishedPart, tests: PublishedPart) -> str:
    """How the files differ from the originals; empty if they do not."""
    parts = [
        f"{len(part.images):,} of {part.published:,} {kind} images"
        for part, kind in ((training, "training"), (tests, "test"))
        if len(part.images) != part.published
    ]
    others = ", ".join(f"`{stem}`" for stem in dict.fromkeys([*training.others, *tests.others]))
    counts = ", ".join(parts)
    return "; ".join(filter(None, [counts, f"not as published: {others}" if others else ""]))


def _mnist_files(files: Files, *, is_test: bool) -> list[tuple[Path, bytes]]:
    """Images and labels as IDX, each with the file that it comes from."""
    image_stem, label_stem, count = MNIST_TEST if is_test else MNIST_TRAIN
    if not files.find(image_stem):
        for stem in (MNIST_NPZ, *(MNIST_TEST_CSV if is_test else MNIST_TRAIN_CSV)):
            if path := files.find(stem):
                plain = files.read(path, _CONVERTED_BYTES_MAX, "mnist")
                if stem == MNIST_NPZ:
                    return [(path, idx) for idx in idx_of_npz(plain, path, is_test=is_test)]
                return [(path, idx) for idx in idx_of_csv(plain, path)]
    images, labels = (_require(files, stem, "mnist") for stem in (image_stem, label_stem))
    return [
        (images, files.read(images, 16 + 784 * count, "mnist")),
        (labels, files.read(labels, 8 + count, "mnist")),
    ]


def _mnist(files: Files, *, is_test: bool) -> PublishedPart:
    image_stem, label_stem, images_max = MNIST_TEST if is_test else MNIST_TRAIN
    (image_path, image_bytes), (label_path, label_bytes) = _mnist_files(files, is_test=is_test)
    images = parse_idx(image_bytes, dimensions=3, path=image_path, name="mnist")
    if images.shape[1:] != (28, 28) or not len(images):
        got = " x ".join(str(size) for size in images.shape)
        raise corrupt(image_path, "images of 28 x 28", f"the shape {got}", "mnist")
    raw = parse_idx(label_bytes, dimensions=1, path=label_path, name="mnist")
    if len(raw) != len(images):
        expected = f"{len(images):,} labels, one for each image of `{image_path.name}`"
        raise corrupt(label_path, expected, f"{len(raw):,}", "mnist")
    labels = check_labels(raw, classes=10, path=label_path, name="mnist")
    others = [
        *_unless_original("mnist", image_stem, image_bytes, image_path),
        *_unless_original("mnist", label_stem, label_bytes, label_path),
    ]
    return PublishedPart(images[:, None], labels, images_max, others)


def _cifar10(files: Files, stems: tuple[str, ...]) -> PublishedPart:
    """The batches that are there, in the publishers' order; at least one must be."""
    paths = [
        (stem, path)
        for stem in stems
        if (path := files.find(stem) or files.find(stem.removesuffix(".bin")))
    ]
    if not paths:
        raise _missing(files.place, stems[0], "cifar10")
    parts, others = [], []
    for stem, path in paths:
        if ".bin" in path.suffixes:
            plain = files.read(path, CIFAR_BATCH_BYTES, "cifar10")
        else:
            plain = records_of_pickle(files.read(path, 2 * CIFAR_BATCH_BYTES, "cifar10"), path)
        parts.append(parse_cifar(plain, path=path, name="cifar10"))
        others += _unless_original("cifar10", stem, plain, path)
    images, labels = zip(*parts, strict=True)
    published = len(stems) * CIFAR_BATCH_IMAGES
    return PublishedPart(np.concatenate(images), np.concatenate(labels), published, others)


def _unless_original(name: str, stem: str, plain: bytes, path: Path) -> list[str]:
    """The name of a file, unless it holds what the publishers' file `stem` does."""
    is_original = hashlib.sha256(plain).hexdigest() == CONTENTS[name][stem]
    return [] if is_original else [path.name.removesuffix(".gz")]


def _require(files: Files, stem: str, name: str) -> Path:
    path = files.find(stem)
    if path is None:
        raise _missing(files.place, stem, name)
    return path


def _missing(folder: Path, stem: str, name: str) -> MissingDataError:
    hint = f"`p2pgan data download {name}` fetches it; `P2PGAN_DATA_DIR` names another folder"
    return MissingDataError(
        expected=f"the data set `{name}`",
        got=f"no file `{stem}.gz` (nor unpacked)",
        at=str(folder),
        hint=hint,
    )
