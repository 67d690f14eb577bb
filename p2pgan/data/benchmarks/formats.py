"""File formats of MNIST (IDX) and CIFAR-10 (3073-byte records), and conversions to them.

Every defect becomes a `DataError` that names the file. Sizes are known in advance, so no file is
unpacked beyond them.
"""

import gzip
import io
import math
import pickletools
import zipfile
import zlib
from pathlib import Path
from typing import IO, Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.types import ImagesU8, Labels
from p2pgan.errors import DataError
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
