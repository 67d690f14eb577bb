"""Recognizes the small text files that Git LFS leaves in place of files it has not fetched."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from p2pgan.errors import DataError

POINTER: Final = "Git LFS pointer"
FETCH: Final = "`git lfs pull` in its repository fetches the content"

_START: Final = b"version https://git-lfs."


def is_pointer(head: bytes) -> bool:
    return head.startswith(_START)


def refuse_pointer(head: bytes, at: Path | str) -> None:
    """Raises `DataError` if `head`, the first bytes of the file `at`, are those of a pointer."""
    if is_pointer(head):
        got = f"a {POINTER}"
        message = f"this file is {got}, and does not hold the data"
        raise DataError(message=message, got=got, at=str(at), hint=FETCH)


def refuse_pointer_file(path: Path) -> None:
    """Raises `DataError` if `path` is a pointer. Its reader reports any other problem."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                refuse_pointer(file.read(len(_START)), path)
