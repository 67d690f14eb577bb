"""Keeps resized images in a store that only its owner can read.

A cache file holds the images, then an entry per source file, then a digest of the entries. An image
that fails its own digest is decoded again.
Images that were deleted leave the cache at the next start that reads any images.
"""

import hashlib
import math
import os
import shutil
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

import msgspec
import numpy as np

from p2pgan.data.archive import archive_of
from p2pgan.errors import DataError
from p2pgan.files import keep_secret, made_whole, private
from p2pgan.images.reading.decode import DIGEST_BYTES
from p2pgan.images.reading.rules import Rules
from p2pgan.pixels import ImagesU8

MAGIC: Final = b"p2pgan images 3\n"
"""The trailer that identifies this file layout."""

SUFFIX: Final = ".images"
_SOURCE: Final = "source"
_NAME_CHARS: Final = 16

_TAIL: Final = 8 + 32 + len(MAGIC)
"""The size of the trailer after the entries: their length, their SHA-256, and `MAGIC`."""


class PageEntry(msgspec.Struct, frozen=True, array_like=True):
    """The cached metadata of one image; a file such as a multi-page TIFF may hold several."""

    digest: bytes
    """Digest of the pixels."""
    notes: tuple[str, ...] = ()
    patient: str = ""


class FileEntry(msgspec.Struct, frozen=True, array_like=True):
    """The cached metadata of one image file: its path, its change stamp and its images' entries."""

    inside: tuple[str, ...]
    """Its path in the folder."""
    stamp: tuple[int, int, int]
    """Size, modification time and inode; used to detect changes."""
    digest: bytes
    """Digest of the file's bytes."""
    pages: tuple[PageEntry, ...]


@dataclass(frozen=True, eq=False)
class Cache:
    """A cache file of resized images, open for reading. Use `with Cache.opened(...)`."""

    file: IO[bytes] | None
    """`None` for an empty cache."""
    entries: Mapping[tuple[str, ...], tuple[FileEntry, int]]
    """Each file's entry and the place of its first image."""

    @classmethod
    def opened(cls, path: Path | None, image_bytes: int) -> Cache:
        """Opens the cache file at `path`. A missing or damaged file gives an empty cache.

        `image_bytes` is the expected size of one image; 0 accepts any size.
        """
        if path is not None:
            with suppress(OSError, ValueError, msgspec.DecodeError):
                file = path.open("rb")
                try:
                    return cls(file, _entries(file, image_bytes))
                except BaseException:
                    file.close()
                    raise
        return cls(None, {})

    def __enter__(self) -> Cache:
        return self

    def __exit__(self, *_: object) -> None:
        if self.file is not None:
            self.file.close()

    def read(self, inside: tuple[str, ...], stamp: tuple[int, int, int]) -> FileEntry | None:
        """Returns the cached entry of the file at the relative path `inside`.

        Returns `None` if the file is not cached, or if its `stamp` (size, modification time and
        inode) has changed.
        """
        entry, _ = self.entries.get(inside, (None, 0))
        return entry if entry is not None and entry.stamp == stamp else None

    def pixels(self, entry: FileEntry, into: ImagesU8) -> bool:
        """Reads a file's cached images into the array `into`; returns whether they are intact."""
        assert self.file is not None
        try:
            self.file.seek(self.entries[entry.inside][1] * into[0].nbytes)
            count = self.file.readinto(into.data)  # type: ignore[attr-defined]
        except OSError:
            return False
        digests = [digest_of(image) for image in into]
        return count == into.nbytes and digests == [page.digest for page in entry.pages]


def write_cache(path: Path, images: ImagesU8, entries: Sequence[FileEntry]) -> None:
    """Replaces a cache atomically; `images` are in the order of `entries`.

    Raises:
        DataError: if the file cannot be written.
    """
    packed = msgspec.msgpack.encode(entries)
    with made_whole(path, DataError) as part, private(part) as file:
        file.write(images.data)
        file.write(packed)
        file.write(len(packed).to_bytes(8) + hashlib.sha256(packed).digest() + MAGIC)


def forget_withdrawn(folder: Path, files: Mapping[tuple[str, ...], tuple[int, int, int]]) -> None:
    """Deletes each cache file in `folder` that holds an image whose source was removed or changed.

    `files` maps the path of each current source file to its size, modification time and inode.
    """
    for path in sorted(folder.glob(f"*{SUFFIX}")):
        with Cache.opened(path, 0) as cache:
            is_whole = all(
                files.get(inside) == entry.stamp for inside, (entry, _) in cache.entries.items()
            )
        if cache.file is None or not is_whole:
            path.unlink(missing_ok=True)


class _CachedFolder(msgspec.Struct):
    """Where the images of a cache folder come from."""

    path: bytes
    stamp: tuple[int, int] | None
    """The size and modification time of their archive, if they lie in one."""
    files: dict[bytes, list[bytes]]
    """The names of their files, by folder."""

    @classmethod
    def of(cls, path: Path, files: Iterable[tuple[str, ...]]) -> _CachedFolder:
        names = defaultdict(list)
        if (archive := archive_of(path)) is None:
            for inside in files:
                names[os.fsencode(os.path.join("", *inside[:-1]))].append(os.fsencode(inside[-1]))
        stamp = None if archive is None else (archive.stat().st_size, archive.stat().st_mtime_ns)
        return cls(os.fsencode(path.resolve()), stamp, names)

    def is_whole(self) -> bool:
        """Returns whether all of its files are still there."""
        with suppress(OSError):
            return _CachedFolder.of(Path(os.fsdecode(self.path)), ()).stamp == self.stamp and all(
                {*names} <= {*os.listdir(os.path.join(self.path, folder))}
                for folder, names in self.files.items()
            )
        return False


def note_source(folder: Path, path: Path, files: Iterable[tuple[str, ...]]) -> None:
    """Notes in a cache folder which `files` at `path` it holds images or facts of."""
    with suppress(OSError, DataError):
        save(folder / _SOURCE, _CachedFolder.of(path, files))


def forget_deleted(store: Path) -> None:
    """Deletes what `store` has cached of any folder or archive that has lost images.

    The record of the test split stays while the place exists, so that no test image is trained on.
    """
    for folder in store.glob("[0-9a-f]" * _NAME_CHARS):
        source = load(folder / _SOURCE, _CachedFolder)
        place = source and Path(os.fsdecode(source.path))
        if place and not (os.path.exists(place) or archive_of(place)):
            shutil.rmtree(folder, ignore_errors=True)
        elif source is None or not source.is_whole():
            with suppress(FileNotFoundError):  # another process is deleting the whole folder
                for pattern in (f"*{SUFFIX}", "*.facts", "*.values"):
                    for path in folder.glob(pattern):
                        path.unlink(missing_ok=True)


def save(path: Path, record: object) -> None:
    """Replaces a record in the store, or raises `DataError`."""
    with made_whole(path, DataError) as part, private(part) as file:
        file.write(msgspec.msgpack.encode(record))


def load[Record](path: Path | None, kind: type[Record]) -> Record | None:
    """Returns the record that `save` wrote, or `None` if it is missing or damaged."""
    with suppress(OSError, msgspec.DecodeError):
        return None if path is None else msgspec.msgpack.decode(path.read_bytes(), type=kind)
    return None


def private_folder(store: Path, path: Path) -> Path:
    """Creates and returns the cache folder for the images at `path`, inside the folder `store`.

    Only its owner can access it.

    Raises:
        DataError: if it cannot be created.
    """
    name = hashlib.sha256(os.fsencode(path.resolve())).hexdigest()[:_NAME_CHARS]
    try:
        for folder in (store, store / name):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        keep_secret(store / name)
    except OSError as error:
        raise DataError(
            message=f"cannot create the cache folder: {error.strerror or error}",
            at=str(store / name),
        ) from None
    if not (store / name / _SOURCE).exists():
        note_source(store / name, path, ())
    return store / name


def digest_of(image: np.ndarray) -> bytes:
    """Returns the digest of an image's pixels."""
    return hashlib.sha256(np.ascontiguousarray(image).data).digest()[:DIGEST_BYTES]


def _entries(file: IO[bytes], image_bytes: int) -> dict[tuple[str, ...], tuple[FileEntry, int]]:
    """Reads a cache's index: each file's entry and the position of its first image.

    Raises:
        ValueError: if it is damaged, of another layout, or has images of another size.
    """
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - _TAIL))
    tail = file.read()
    length = int.from_bytes(tail[:8])
    if tail[40:] != MAGIC or length > size - _TAIL:
        raise ValueError("no cache of this layout")
    file.seek(size - _TAIL - length)
    packed = file.read(length)
    if hashlib.sha256(packed).digest() != tail[8:40]:
        raise ValueError("damaged entries")
    entries, place = {}, 0
    for entry in msgspec.msgpack.decode(packed, type=list[FileEntry]):
        entries[entry.inside] = (entry, place)
        place += len(entry.pages)
    if image_bytes and place * image_bytes != size - _TAIL - length:
        raise ValueError("images of another size")
    return entries


def shape_name(rules: Rules, shape: tuple[int, int, int], masks: str = "") -> str:
    """Returns the name of the cache file for this image shape and these reading rules.

    `masks` says how masks are read, if the cache holds them.
    """
    assert math.prod(shape) > 0
    name = "x".join(map(str, shape)) + f"-{rules.fit}"
    if rules.aspect:
        name += f"-{rules.aspect.replace(':', 'to')}"
    if masks:
        name += f"-masks-{hashlib.sha256(masks.encode()).hexdigest()[:8]}"
    return f"{name}-{rules.decoding}{SUFFIX}"
