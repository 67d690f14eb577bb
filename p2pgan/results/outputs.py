"""Recognizes the files that `sample` and `audit` have written.

`--force` replaces no other file that the user has not named, and `withdraw` deletes these.
"""

import os
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from p2pgan.gan.exports import describes

_MARK: Final = b"Software\0p2pgan sample"
_PNG_HEAD: Final = 33
"""The bytes of a PNG file's signature and first chunk."""
_CHUNK_HEAD: Final = 8
"""The bytes of a chunk's length and type."""


def marked(content: bytes) -> bytes:
    """Returns a file of samples with their mark, since real images may have the same names."""
    if content.startswith(b"PK"):  # an archive ends with the length of its comment
        return content[:-2] + len(_MARK).to_bytes(2, "little") + _MARK
    if not content.startswith(b"\x89PNG"):
        return content + _MARK  # nothing in a TIFF, GIF or NumPy file refers to these bytes
    text = b"tEXt" + _MARK
    chunk = len(_MARK).to_bytes(4) + text + zlib.crc32(text).to_bytes(4)
    return content[:_PNG_HEAD] + chunk + content[_PNG_HEAD:]


def is_sample(path: Path) -> bool:
    """Returns whether `sample` has written this file into a folder."""
    return path.stem.isdecimal() and path.suffix in (".png", ".tif") and has_samples(path)


def has_samples(path: Path) -> bool:
    """Returns whether `sample` has written this image, grid, animation or array."""
    if path.suffix not in (".png", ".tif", ".gif", ".npy", ".npz"):
        return False
    with suppress(OSError), path.open("rb") as file:
        if path.suffix == ".png":
            file.seek(_PNG_HEAD + _CHUNK_HEAD)
        else:
            file.seek(-len(_MARK), os.SEEK_END)
        return file.read(len(_MARK)) == _MARK
    return False


def is_audit(path: Path) -> bool:
    """Returns whether this is the JSON file of an audit."""
    with suppress(OSError, ValueError):
        return path.suffix == ".json" and describes(path, "verdict")
    return False
