"""Other distributors' formats (Keras, Kaggle, pickle), converted to the original bytes.

One parser and one checksum then serve all of them.
"""

import io
import pickletools
import zipfile
import zlib
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.formats import corrupt
from p2pgan.errors import DataError

_MNIST_PIXELS: Final = 28 * 28
_CIFAR_VALUES: Final = 3 * 32 * 32

_NPY_BYTES_MAX: Final = 8 * 60_000 * _MNIST_PIXELS + 4096

_INTEGERS: Final = ("INT", "BININT", "BININT1", "BININT2", "LONG", "LONG1")
"""Pickle's instructions that are a whole number."""


def idx_of_npz(plain: bytes, path: Path, *, is_test: bool) -> tuple[bytes, bytes]:
    """Images and labels of one part of Keras's `mnist.npz`.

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
    """Images and labels of a table as on Kaggle: a label and 784 greys in a row, a header or none.

    Raises:
        DataError: for any other row, with its line.
    """
    encoding = "utf-16" if plain[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"
    rows = bytearray()
    label = None
    for number, line in enumerate(plain.decode(encoding, "replace").splitlines(), start=1):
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
            expected="labels in the first column",
            got="zeros alone",
            at=str(path),
            hint="if they are in the last, add a header that calls it `label`",
        )
    return _idx(table[:, 1:].reshape(-1, 28, 28), path), _idx(table[:, 0], path)


def _row(cells: list[str], label: int, at: str) -> bytes:
    """The label, then the greys."""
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
    """The records of a batch of CIFAR-10's Python version.

    The file is never unpickled. Its instructions are listed, not run, and its constants taken: the
    numbers behind the key `labels`, and the one long string, which is the array `data`.

    Raises:
        DataError: if it is damaged or no such batch.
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
    # NumPy tells of Fortran's order by a flag before the bytes, or by a letter behind them.
    data, is_fortran = arrays[0]
    images = np.frombuffer(data, np.uint8).reshape(
        (len(labels), _CIFAR_VALUES), order="F" if is_fortran or "F" in numbers else "C"
    )
    return np.column_stack([labels, images]).tobytes()
