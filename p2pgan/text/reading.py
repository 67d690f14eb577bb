"""Reads the files that users write or hand on, and refuses any that is too large or too deep."""

import gzip
import mmap
import sys
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from p2pgan.errors import P2PGanError
from p2pgan.files import is_file
from p2pgan.text.decoding import decode

BYTES_MAX: Final = 64 << 20
"""The size of the largest file. A complete overlay of 1,000 nodes takes about 20 MB."""

DEPTH_MAX: Final = 100
"""How deeply lists and tables may be nested, so that code may walk them by recursion."""


def read_bytes(path: Path, error: type[P2PGanError], most_bytes: int = BYTES_MAX) -> bytes:
    """Returns the content of a file or a pipe, unpacked if it is in gzip's format.

    Raises:
        error: if it cannot be read, or has more than `most_bytes`.
    """
    try:
        size = path.stat().st_size  # that of a pipe is 0
        check_size(size, path, error, most_bytes)
        with path.open("rb") as file:
            if file.peek(2).startswith(b"\x1f\x8b"):
                data = gzip.GzipFile(fileobj=file).read(most_bytes + 1)
            else:
                data = file.read(-1 if size else most_bytes + 1)
    except (OSError, EOFError, zlib.error) as failure:
        reason = getattr(failure, "strerror", None) or f"the gzip file is damaged: {failure}"
        raise error(message=f"cannot read the file: {reason}", at=str(path)) from None
    check_size(len(data), path, error, most_bytes)
    return data


def has_bytes(path: Path, wanted: bytes, within: int = sys.maxsize) -> bool:
    """Returns whether a file of any size holds `wanted` in its first bytes.

    Raises:
        OSError: if it cannot be read.
    """
    if not path.stat().st_size:  # an empty file cannot be mapped
        return False
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return data.find(wanted, 0, within) >= 0


def check_size(size: int, at: object, error: type[P2PGanError], most_bytes: int) -> None:
    """Raises `error` if the file `at` has more than `most_bytes`."""
    if size > most_bytes:
        message = f"the file holds more than {most_bytes >> 20:,} MiB, which is too large"
        raise error(message=message, at=str(at), hint="check that it is the right file")


def read_text(path: Path, error: type[P2PGanError]) -> str:
    """Returns the text of a file. It raises `error` as `read_bytes` and `decode` do."""
    return decode(read_bytes(path, error), str(path), error)


def read_json[Content](path: Path, kind: type[Content], error: type[P2PGanError]) -> Content | None:
    """Returns the content of a stored JSON file, or `None` if there is none.

    Raises:
        error: if it cannot be read, or is not of that `kind`.
    """
    try:
        if not is_file(path):
            return None
        with limited_depth(path, error):
            return msgspec.json.decode(read_bytes(path, error), type=kind)
    except (OSError, ValueError) as failure:
        message, hint = f"cannot read the file: {failure}", "restore it from a backup"
        raise error(message=message, at=str(path), hint=hint) from None


@contextmanager
def limited_depth(at: object, error: type[P2PGanError]) -> Iterator[None]:
    """Raises `error` if a parser in the block, or `shallow`, finds the file `at` too deep."""
    try:
        yield
    except RecursionError:
        message = "the file's values are nested too deeply"
        raise error(message=message, at=str(at), hint=f"use at most {DEPTH_MAX} levels") from None


def shallow[Value](value: Value) -> Value:
    """Returns a parsed value, or raises `RecursionError` if it is deeper than `DEPTH_MAX`."""
    level: list[object] = [value]
    for _ in range(DEPTH_MAX + 1):
        tables = [one.values() for one in level if isinstance(one, dict)]
        lists = [one for one in level if isinstance(one, list)]
        if not (level := [item for items in (*tables, *lists) for item in items]):
            return value
    raise RecursionError
