"""Recognizes the files that `sample` and `audit` have written.

`--force` replaces no other file that the user has not named, and `withdraw` deletes these.
"""

import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from p2pgan.gan.exports import describes

_MARK: Final = b"Software\0p2pgan sample"
_PNG_HEAD: Final = 33
"""The bytes of a PNG file's signature and first chunk."""


def marked(image: bytes) -> bytes:
    """Returns a PNG or TIFF file with the mark of a sample. Real images may have the same names."""
    if not image.startswith(b"\x89PNG"):
        return image + _MARK  # nothing in a TIFF file refers to these bytes
    text = b"tEXt" + _MARK
    chunk = len(_MARK).to_bytes(4) + text + zlib.crc32(text).to_bytes(4)
    return image[:_PNG_HEAD] + chunk + image[_PNG_HEAD:]


def is_sample(path: Path) -> bool:
    """Returns whether `sample` has written this file into a folder."""
    with suppress(OSError):
        is_named = path.stem.isdecimal() and path.suffix in (".png", ".tif")
        return is_named and _MARK in path.read_bytes()
    return False


def is_audit(path: Path) -> bool:
    """Returns whether this is the JSON file of an audit."""
    with suppress(OSError, ValueError):
        return path.suffix == ".json" and describes(path, "verdict")
    return False
