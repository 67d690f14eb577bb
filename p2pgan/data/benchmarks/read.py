"""Finds and reads the files of MNIST and CIFAR-10, and compares them with the originals."""

import hashlib
import io
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from p2pgan.data.benchmarks.catalog import (
    ARCHIVES,
    CIFAR_BATCH_BYTES,
    CIFAR_BATCH_IMAGES,
    CIFAR_TEST,
    CIFAR_TRAIN,
    CONTENTS,
    FILE_NAMES,
    FOLDERS,
    MNIST_NPZ,
    MNIST_TEST,
    MNIST_TEST_CSV,
    MNIST_TRAIN,
    MNIST_TRAIN_CSV,
    OTHER_FOLDERS,
)
from p2pgan.data.benchmarks.formats import (
    check_labels,
    corrupt,
    idx_of_csv,
    idx_of_npz,
    parse_cifar,
    parse_idx,
    read_plain,
    records_of_pickle,
)
from p2pgan.data.images.archive import Archive, files_in
from p2pgan.data.types import ImagesU8, Labels
from p2pgan.errors import DataError

# Locating the files.
#
# Each distributor of MNIST and CIFAR-10 has its own file and folder names.

DEPTH = 3
"""Folder levels searched in the data directory, as in `mnist/MNIST/raw`."""


@dataclass(frozen=True)
class DatasetFiles:
    """Finds and reads the files of MNIST or CIFAR-10 in a folder or an archive."""

    place: Path
    archive: Archive | None = None

    def find(self, stem: str) -> Path | None:
        """Returns the path of the file named `stem` or a variant such as `stem.gz`, or `None`.

        In an archive, all subfolders are searched.

        Raises:
            DataError: if an archive has the file in several unrelated folders.
        """
        if self.archive is None:
            return find_file(self.place, stem)
        names, root = _spellings(stem), self.archive.path
        paths = [root.joinpath(*inside) for inside in self.archive.members if inside[-1] in names]
        paths = [path for path in paths if path.is_relative_to(self.place)]
        first = min(paths, key=lambda path: len(path.parts), default=None)
        for path in paths:
            if first and not path.is_relative_to(first.parent):
                raise DataError(
                    message=f"the archive holds several data sets: `{first.relative_to(root)}` "
                    f"and `{path.relative_to(root)}`",
                    at=str(root),
                    hint="give the path of one folder inside the archive, such as "
                    f"`{first.parent}`",
                )
        return first

    def has(self, name: str) -> bool:
        """Returns whether this folder or archive holds any file of the data set `name`."""
        return any(map(self.find, FILE_NAMES[name]))

    def read(self, path: Path, limit_bytes: int, name: str) -> bytes:
        """Returns the decompressed bytes of a file that `find` returned; see `read_plain`."""
        file = None
        if self.archive is not None:
            inside = path.relative_to(self.archive.path).parts
            file = io.BytesIO(self.archive.read(inside, 2 * limit_bytes))
        return read_plain(path, limit_bytes=limit_bytes, name=name, file=file)


@contextmanager
def files_at(place: Path) -> Iterator[DatasetFiles]:
    """Opens a folder or an archive. Raises the same errors as `Archive`."""
    with files_in(place) as files:
        yield DatasetFiles(place, files.archive)


def find_file(folder: Path, stem: str) -> Path | None:
    """Returns the file `stem` in a folder, or in a subfolder of that name, or `None`.

    A gzipped file is preferred to a plain one, because downloads write gzipped files.
    """
    paths = (place / name for place in (folder, folder / stem) for name in _spellings(stem))
    return next(filter(os.path.isfile, paths), None)


def _spellings(stem: str) -> list[str]:
    """Returns a file's possible names. Some programs unpack MNIST's files as `….idx3-ubyte`."""
    return [name + end for name in (stem, stem.replace("-idx", ".idx")) for end in (".gz", "")]


def folder_of(name: str, data_dir: Path) -> Path:
    """Returns the folder or archive in `data_dir` that holds the data set `mnist` or `cifar10`.

    If none is found, it returns the folder to which the data set would be downloaded.
    """
    usual = data_dir / FOLDERS[name]
    names = (FOLDERS[name], *OTHER_FOLDERS[name])
    folders, level = [usual], [data_dir]
    for _ in range(DEPTH):
        level = [below for folder in level for below in _named(folder, names)]
        folders += level
    folders.append(data_dir)
    for folder in folders:
        if DatasetFiles(folder).has(name):
            return folder
    return next((path for each in folders for path in _named(each, ARCHIVES[name])), usual)


def elsewhere(name: str, data_dir: Path) -> Path | None:
    """Returns any subfolder of `data_dir` with files named like those of the data set, or `None`.

    This finds a data set that was saved under an unexpected folder name.
    """
    with suppress(OSError):
        folders = (folder for each in sorted(data_dir.iterdir()) for folder in (each, each / "raw"))
        return next((folder for folder in folders if DatasetFiles(folder).has(name)), None)
    return None


def _named(folder: Path, names: tuple[str, ...]) -> list[Path]:
    """Returns the entries of a folder with these names, ignoring case, in the order of `names`."""
    with suppress(OSError):
        there = sorted(folder.iterdir())
        return [path for name in names for path in there if path.name.lower() == name]
    return []


def published_in(path: Path) -> tuple[str, Path] | None:
    """Looks for MNIST or CIFAR-10 in a folder or archive; returns its name and path, or `None`."""
    with files_at(path) as files:
        for name in FOLDERS:
            if files.has(name):
                return name, path
            place = folder_of(name, path)
            if place.is_file() or DatasetFiles(place).has(name):
                return name, place
    return None


_CONVERTED_BYTES_MAX = 1 << 28
"""Size limit for MNIST in other formats; its training images are 110 MB as CSV."""


class MissingDataError(DataError):
    """A file that a data set needs is not there."""


@dataclass(frozen=True, eq=False)
class PublishedPart:
    """The training split or the test split of MNIST or CIFAR-10."""

    images: ImagesU8
    """`[M, C, H, W]`."""
    labels: Labels
    published: int
    """How many images the publishers' files have."""
    others: Sequence[str]
    """Names of files whose contents are not the publishers'."""


def read_published(name: str, files: DatasetFiles, *, is_test: bool) -> PublishedPart:
    """Returns the training or test split of `mnist` or `cifar10`.

    Raises:
        MissingDataError: if a file is not there.
        DataError: if one is damaged.
    """
    if name == "mnist":
        return _mnist(files, is_test=is_test)
    return _cifar10(files, CIFAR_TEST if is_test else CIFAR_TRAIN)


def note_of(training: PublishedPart, tests: PublishedPart) -> str:
    """Describes how the loaded splits differ from the published data set; empty if they do not."""
    parts = [
        f"{len(part.images):,} of {part.published:,} {kind} images"
        for part, kind in ((training, "training"), (tests, "test"))
        if len(part.images) != part.published
    ]
    others = ", ".join(f"`{stem}`" for stem in dict.fromkeys([*training.others, *tests.others]))
    counts = ", ".join(parts)
    return "; ".join(filter(None, [counts, f"not as published: {others}" if others else ""]))


def _mnist_files(files: DatasetFiles, *, is_test: bool) -> list[tuple[Path, bytes]]:
    """Returns the images and the labels as IDX bytes, each with its source file."""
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


def _mnist(files: DatasetFiles, *, is_test: bool) -> PublishedPart:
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


def _cifar10(files: DatasetFiles, stems: tuple[str, ...]) -> PublishedPart:
    """Reads and concatenates those CIFAR-10 batch files in `stems` that exist (at least one)."""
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
    """Returns `[file name]` if the content `plain` differs from the published file, else `[]`."""
    is_original = hashlib.sha256(plain).hexdigest() == CONTENTS[name][stem]
    return [] if is_original else [path.name.removesuffix(".gz")]


def _require(files: DatasetFiles, stem: str, name: str) -> Path:
    path = files.find(stem)
    if path is None:
        raise _missing(files.place, stem, name)
    return path


def _missing(folder: Path, stem: str, name: str) -> MissingDataError:
    return MissingDataError(
        message=f"the data set `{name}` is missing: found neither `{stem}.gz` nor `{stem}`",
        got=f"no file `{stem}.gz` (nor unpacked)",
        at=str(folder),
        hint=f"run `p2pgan data download {name}`, or set `P2PGAN_DATA_DIR` to its folder",
    )
