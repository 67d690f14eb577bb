"""Finds and parses the files of MNIST and CIFAR-10, and compares them with their checksums.

Every defect becomes a `DataError` that names the file. Sizes are known in advance, so no file is
unpacked beyond them.
"""

import gzip
import hashlib
import io
import math
import os
import pickletools
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.archive import Archive, files_in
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
from p2pgan.errors import DataError
from p2pgan.pixels import ImagesU8, Labels
from p2pgan.text.decoding import decode

_IDX_UBYTE = 0x08
"""IDX's code of the only element type that MNIST uses: unsigned bytes."""

_CIFAR_RECORD_BYTES = 1 + 3 * 32 * 32
"""One label, then 1024 red, 1024 green and 1024 blue values, row by row."""


def corrupt(path: Path, expected: str, got: str, name: str) -> DataError:
    """Returns the error for a damaged file of the data set `name`."""
    hint = f"the file is damaged; run `p2pgan data download {name}` to fetch it again"
    return DataError(expected=expected, got=got, at=str(path), hint=hint)


def read_plain(path: Path, *, limit_bytes: int, name: str, file: IO[bytes] | None = None) -> bytes:
    """Returns the bytes of a file, decompressed if it is gzipped.

    Gzip is detected by content, since browsers decompress downloads without renaming them.

    Args:
        path: the file.
        limit_bytes: the largest allowed size after decompression.
        name: the data set's name, for the error's hint.
        file: the open file to read instead, if `path` is inside an archive.
    Raises:
        DataError: if it cannot be read, is truncated, fails its checksum or is too long.
    """
    try:
        with file or path.open("rb") as source:
            head = source.read(3)
            source.seek(0)
            is_idx = head == bytes((0, 0, _IDX_UBYTE))
            is_packed = head.startswith(b"\x1f\x8b") or (path.suffix == ".gz" and not is_idx)
            with gzip.GzipFile(fileobj=source) if is_packed else source as opened:
                plain = opened.read(limit_bytes + 1)
    except EOFError:
        raise corrupt(path, "a whole gzip file", "one that ends early", name) from None
    except (gzip.BadGzipFile, zlib.error) as error:
        raise corrupt(path, "an intact gzip file", f"`{error}`", name) from None
    except OSError as error:
        reason = error.strerror or str(error)
        raise DataError(message=f"cannot read the file: {reason}", at=str(path)) from None
    if len(plain) > limit_bytes:
        raise corrupt(path, f"at most {limit_bytes:,} bytes", "more", name)
    return plain


def parse_idx(plain: bytes, *, dimensions: int, path: Path, name: str) -> ImagesU8:
    """Returns the array of unsigned bytes in an IDX file.

    The header is two zero bytes, the element type, the number of dimensions, then each dimension
    as a big-endian 32-bit integer.

    Raises:
        DataError: for another magic number, or a payload that is not as long as the header says.
    """
    magic = bytes((0, 0, _IDX_UBYTE, dimensions))
    if plain[:4] != magic:
        raise corrupt(path, f"the magic number `{magic.hex()}`", f"`{plain[:4].hex()}`", name)
    header_bytes = 4 + 4 * dimensions
    if len(plain) < header_bytes:
        raise corrupt(path, f"a header of {header_bytes} bytes", f"{len(plain)} bytes", name)
    shape = tuple(int(size) for size in np.frombuffer(plain, ">u4", dimensions, offset=4))
    expected_bytes = header_bytes + math.prod(shape)
    if len(plain) != expected_bytes:
        raise corrupt(
            path,
            f"{expected_bytes:,} bytes for the shape {_times(shape)} in the header",
            f"{len(plain):,}",
            name,
        )
    # A bytearray: torch takes memory without a copy only if it is writable.
    return np.frombuffer(bytearray(plain), np.uint8, offset=header_bytes).reshape(shape)


def parse_cifar(plain: bytes, *, path: Path, name: str) -> tuple[ImagesU8, Labels]:
    """Images `[M, 3, 32, 32]` and labels `[M]` of a CIFAR-10 binary batch.

    Raises:
        DataError: if the file is empty, ends inside a record, or has a label above 9.
    """
    if not plain or len(plain) % _CIFAR_RECORD_BYTES:
        expected = f"a whole number of {_CIFAR_RECORD_BYTES}-byte records, at least one"
        raise corrupt(path, expected, f"{len(plain):,} bytes", name)
    records = np.frombuffer(bytearray(plain), np.uint8).reshape(-1, _CIFAR_RECORD_BYTES)
    labels = check_labels(records[:, 0], classes=10, path=path, name=name)
    return records[:, 1:].reshape(-1, 3, 32, 32), labels


def check_labels(raw: ImagesU8, *, classes: int, path: Path, name: str) -> Labels:
    """Returns the labels as int64, after checking that all are in range.

    Raises:
        DataError: for a label out of range; the first one and its position are named.
    """
    wrong = np.flatnonzero(raw >= classes)
    if len(wrong):
        first = int(wrong[0])
        got = f"`{raw[first]}` as label {first:,}"
        raise corrupt(path, f"labels from 0 to {classes - 1}", got, name)
    return raw.astype(np.int64)


def _times(shape: tuple[int, ...]) -> str:
    return " x ".join(str(size) for size in shape)


# Other distributors' formats (Keras, Kaggle, pickle), converted to the original bytes.
#
# One parser and one checksum then serve all of them.

_MNIST_PIXELS: Final = 28 * 28
_CIFAR_VALUES: Final = 3 * 32 * 32

_NPY_BYTES_MAX: Final = 8 * 60_000 * _MNIST_PIXELS + 4096

_INTEGERS: Final = ("INT", "BININT", "BININT1", "BININT2", "LONG", "LONG1")
"""The pickle opcodes that hold an integer."""


def idx_of_npz(plain: bytes, path: Path, *, is_test: bool) -> tuple[bytes, bytes]:
    """Converts one split of Keras's `mnist.npz` to IDX images and labels.

    Raises:
        DataError: if it is damaged or has other arrays.
    """
    part = "test" if is_test else "train"
    arrays = []
    try:
        with zipfile.ZipFile(io.BytesIO(plain)) as archive:
            for name in (f"x_{part}.npy", f"y_{part}.npy"):
                if archive.getinfo(name).file_size > _NPY_BYTES_MAX:
                    raise corrupt(path, f"at most {_NPY_BYTES_MAX:,} bytes", "more", "mnist")
                with archive.open(name) as member:
                    arrays.append(np.lib.format.read_array(member, allow_pickle=False))
    except (KeyError, EOFError, ValueError, MemoryError, zlib.error, zipfile.BadZipFile) as error:
        expected = f"the arrays `x_{part}` and `y_{part}`"
        raise corrupt(path, expected, f"`{error}`", "mnist") from None
    return _idx(arrays[0], path), _idx(arrays[1].ravel(), path)


def idx_of_csv(plain: bytes, path: Path) -> tuple[bytes, bytes]:
    """Converts a Kaggle CSV file to IDX. A row is a label and 784 pixels; the header is optional.

    Raises:
        DataError: for any other row, with its line.
    """
    rows = bytearray()
    label = None
    for number, line in enumerate(decode(plain, str(path), DataError).splitlines(), start=1):
        cells = line.replace(";", ",").replace("\t", ",").replace('"', "").strip(", ").split(",")
        if cells == [""]:
            continue
        if label is None:
            names = [cell.strip().lower() for cell in cells]
            named = [place for place, name in enumerate(names) if name in ("label", "class")]
            label = min(named, default=0)
            if named and len(cells) == 1 + _MNIST_PIXELS:
                continue
        rows += _row(cells, label, f"{path}, line {number}")
    table = np.frombuffer(rows, np.uint8).reshape(-1, 1 + _MNIST_PIXELS)
    if len(table) > 1 and not table[:, 0].any() and table[:, -1].any():
        raise DataError(
            message="the first column should hold the labels, but is all zeros",
            at=str(path),
            hint="if the labels are in the last column, add a header row that names it `label`",
        )
    return _idx(table[:, 1:].reshape(-1, 28, 28), path), _idx(table[:, 0], path)


def _row(cells: list[str], label: int, at: str) -> bytes:
    """Converts a CSV row to bytes: first the label, taken from column `label`, then the pixels."""
    expected = f"a label and {_MNIST_PIXELS} whole numbers from 0 to 255"
    if len(cells) != 1 + _MNIST_PIXELS:
        raise DataError(expected=expected, got=f"{len(cells)} columns", at=at)
    try:
        return bytes(map(int, [cells[label], *cells[:label], *cells[label + 1 :]]))
    except ValueError:
        known = set(map(str, range(256)))
        wrong = next(cell for cell in cells if cell.strip() not in known)
        raise DataError(expected=expected, got=f"`{wrong[:20]}`", at=at) from None


def _idx(array: npt.NDArray[Any], path: Path) -> bytes:
    if array.dtype.kind not in "ui" or array.min(initial=0) < 0 or array.max(initial=0) > 255:
        raise corrupt(path, "whole numbers from 0 to 255", f"others, of {array.dtype}", "mnist")
    header = bytes((0, 0, 8, array.ndim)) + np.array(array.shape, ">u4").tobytes()
    return header + array.astype(np.uint8).tobytes()


def records_of_pickle(plain: bytes, path: Path) -> bytes:
    """Converts a batch of CIFAR-10's Python version to binary records.

    The file is never unpickled. Its opcodes are only scanned for constants: the numbers after the
    key `labels`, and the one long string, which is the array `data`.

    Raises:
        DataError: if it is damaged or is not a CIFAR-10 batch.
    """
    numbers: dict[str, list[int]] = {}
    """The integers that follow each short string."""
    behind: list[int] = []
    arrays, flag = [], False
    expected = f"a batch with a list `labels` and {_CIFAR_VALUES} bytes of `data` for each"
    try:
        for instruction, value, _ in pickletools.genops(plain):
            if instruction.name in ("NEWTRUE", "NEWFALSE") or isinstance(value, bool):
                flag = bool(value) or instruction.name == "NEWTRUE"
            elif instruction.name in _INTEGERS and isinstance(value, int):
                behind.append(value)
            elif isinstance(value, str | bytes | bytearray):
                text = value if isinstance(value, str) else value.decode("latin-1")
                if len(text) >= _CIFAR_VALUES:
                    arrays.append((text.encode("latin-1"), flag))
                elif text != "latin1":  # follows bytes that Python 3 wrote for Python 2
                    behind = numbers.setdefault(text, [])
        labels = np.frombuffer(bytes(numbers.get("labels", [])), np.uint8)
    except ValueError:
        raise corrupt(path, expected, "a damaged one", "cifar10") from None
    sizes = [len(data) for data, _ in arrays]
    has_rows = any(_CIFAR_VALUES in each for each in numbers.values())
    if sizes != [len(labels) * _CIFAR_VALUES] or not has_rows or "u1" not in numbers:
        got = f"{len(labels):,} labels and {sum(sizes):,} bytes in another form"
        raise corrupt(path, expected, got, "cifar10")
    # NumPy marks Fortran order with a flag before the bytes, or with a letter after them.
    data, is_fortran = arrays[0]
    images = np.frombuffer(data, np.uint8).reshape(
        (len(labels), _CIFAR_VALUES), order="F" if is_fortran or "F" in numbers else "C"
    )
    return np.column_stack([labels, images]).tobytes()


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
