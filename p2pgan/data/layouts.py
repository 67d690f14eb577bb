"""Locating the files.

Each distributor of MNIST and CIFAR-10 has its own file and folder names.
"""

import io
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from p2pgan.data.archive import Archive, archive_of
from p2pgan.data.catalog import ARCHIVES, FILE_NAMES, FOLDERS, OTHER_FOLDERS
from p2pgan.data.formats import read_plain
from p2pgan.errors import DataError

DEPTH = 3
"""Folder levels searched in the data directory, as in `mnist/MNIST/raw`."""


@dataclass(frozen=True)
class Files:
    """The files in a folder or an archive."""

    place: Path
    archive: Archive | None = None

    def find(self, stem: str) -> Path | None:
        """The file with that name or one of its other spellings; in an archive, at any depth.

        Raises:
            DataError: if an archive has it in folders that do not lie in each other.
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
                    expected="one data set",
                    got=f"`{first.relative_to(root)}` and `{path.relative_to(root)}`",
                    at=str(root),
                    hint=f"name one folder in it, such as `{first.parent}`",
                )
        return first

    def has(self, name: str) -> bool:
        """Whether any file of a data set is there."""
        return any(map(self.find, FILE_NAMES[name]))

    def read(self, path: Path, limit_bytes: int, name: str) -> bytes:
        """`read_plain` for a path from `find`."""
        file = None
        if self.archive is not None:
            inside = path.relative_to(self.archive.path).parts
            file = io.BytesIO(self.archive.read(inside, 2 * limit_bytes))
        return read_plain(path, limit_bytes=limit_bytes, name=name, file=file)


@contextmanager
def files_at(place: Path) -> Iterator[Files]:
    """Opens a folder or an archive; raises as `Archive`."""
    if (path := archive_of(place)) is None:
        yield Files(place)
    else:
        with Archive(path) as archive:
            yield Files(place, archive)


def find_file(folder: Path, stem: str) -> Path | None:
    """The file of that name in a folder, gzipped or plain; the gzipped one if both are there,
    since that is what a download writes. Unpacking may have put it into a folder of its name."""
    paths = (place / name for place in (folder, folder / stem) for name in _spellings(stem))
    return next(filter(os.path.isfile, paths), None)


def _spellings(stem: str) -> list[str]:
    """MNIST's gzip files call their content `….idx3-ubyte`, and some programs unpack it so."""
    return [name + end for name in (stem, stem.replace("-idx", ".idx")) for end in (".gz", "")]


def folder_of(name: str, data_dir: Path) -> Path:
    """The folder or archive that holds `mnist` or `cifar10`; by default the download target."""
    usual = data_dir / FOLDERS[name]
    names = (FOLDERS[name], *OTHER_FOLDERS[name])
    folders, level = [usual], [data_dir]
    for _ in range(DEPTH):
        level = [below for folder in level for below in _named(folder, names)]
        folders += level
    folders.append(data_dir)
    for folder in folders:
        if Files(folder).has(name):
            return folder
    return next((path for each in folders for path in _named(each, ARCHIVES[name])), usual)


def elsewhere(name: str, data_dir: Path) -> Path | None:
    """A differently named folder with files in this data set's format."""
    with suppress(OSError):
        folders = (folder for each in sorted(data_dir.iterdir()) for folder in (each, each / "raw"))
        return next((folder for folder in folders if Files(folder).has(name)), None)
    return None


def _named(folder: Path, names: tuple[str, ...]) -> list[Path]:
    """The entries of a folder with these names, ignoring case, in the order of `names`."""
    with suppress(OSError):
        there = sorted(folder.iterdir())
        return [path for name in names for path in there if path.name.lower() == name]
    return []


def published_in(path: Path) -> tuple[str, Path] | None:
    """The named data set whose files a folder or an archive holds, and where they are."""
    with files_at(path) as files:
        for name in FOLDERS:
            if files.has(name):
                return name, path
            place = folder_of(name, path)
            if place.is_file() or Files(place).has(name):
                return name, place
    return None
