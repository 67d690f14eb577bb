"""Unpacks what released versions have stored."""

import io
import lzma
import tarfile
from functools import lru_cache
from pathlib import Path


@lru_cache(maxsize=1)
def _decompressed(name):
    return lzma.decompress(Path(__file__).with_name(f"{name}.tar.xz").read_bytes())


def unpack(name, folder):
    """Decompressing takes seconds, so tests that use one archive in a row do it once."""
    with tarfile.open(fileobj=io.BytesIO(_decompressed(name))) as archive:
        archive.extractall(folder, filter="data")
