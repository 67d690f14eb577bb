"""Recognizes the files that `sample`, `export` and `audit` have written.

`--force` replaces no other file that the user has not named, and `withdraw` deletes these.
"""

import json
import zipfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import safetensors

_MARK: Final = b"Software\0p2pgan sample"
_PNG_HEAD: Final = 33
"""The bytes of a PNG file's signature and first chunk."""

_JSON_MAX: Final = 10**7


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


def is_export(path: Path) -> bool:
    """Returns whether this is one of the files of an export."""
    with suppress(OSError, ValueError, zipfile.BadZipFile, safetensors.SafetensorError):
        match path.suffix:
            case ".json":
                return _describes(path, "usage")
            case ".py":
                return "in plain PyTorch; its weights lie beside it" in path.read_text("utf-8")[:99]
            case ".safetensors":
                with safetensors.safe_open(path, framework="np") as file:
                    return '"p2pgan"' in (file.metadata() or {}).get("about", "")
            case ".pt2":
                with zipfile.ZipFile(path) as archive:
                    abouts = (name for name in archive.namelist() if name.endswith("/about"))
                    return any(b'"p2pgan"' in archive.read(name) for name in abouts)
            case ".onnx":
                return b'"p2pgan"' in path.read_bytes()
    return False


def is_audit(path: Path) -> bool:
    """Returns whether this is the JSON file of an audit."""
    with suppress(OSError, ValueError):
        return path.suffix == ".json" and _describes(path, "verdict")
    return False


def _describes(path: Path, key: str) -> bool:
    about = json.loads(path.read_bytes()) if path.stat().st_size < _JSON_MAX else None
    return isinstance(about, dict) and about.keys() >= {"p2pgan", key}
