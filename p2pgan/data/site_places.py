"""Finds the folder that `folder:PATH` names, and the images of each site of `sites:PATH`."""

from collections import Counter
from pathlib import Path

from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.images.archive import archive_of, archive_stem
from p2pgan.data.images.arrays import SUFFIXES as ARRAYS
from p2pgan.data.images.decode import SUFFIXES
from p2pgan.data.images.tree import DICOM, IF_MOVED, is_hidden
from p2pgan.errors import DataError
from p2pgan.files import natural
from p2pgan.types import SITE_SEPARATOR


def site_places(path: Path) -> list[tuple[str, Path]]:
    """Returns the name and path of each node's images.

    `path` is either a list of paths joined by `SITE_SEPARATOR`, or a folder with one subfolder,
    archive or NumPy file per node. A folder's entries are sorted naturally (2 before 10).
    """
    if str(path).endswith(SITE_SEPARATOR):
        return _listed_sites(str(path))
    try:
        below = [each for each in path.iterdir() if not is_hidden(each.name)]
    except OSError as error:
        got = error.strerror or str(error)
        hint = "unpack it first; each node's images may be an archive" if archive_of(path) else ""
        message = f"cannot list the folder that holds the nodes' images: {got}"
        raise DataError(message=message, at=str(path), hint=hint) from None
    places = [(each.name, each) for each in below if each.is_dir()]
    places += [(each.stem, each) for each in below if each.suffix.lower() in ARRAYS]
    unpacked = {name for name, _ in places}
    archives = [(archive_stem(each.name), each) for each in below if each.is_file()]
    places += [(name, each) for name, each in archives if name and name not in unpacked]
    names = [name for name, _ in places]
    images = sorted(each.name for each in below if each.suffix.lower() in {*SUFFIXES, DICOM})
    twice = sorted(name for name, count in Counter(names).items() if count > 1)
    if not places or images or twice:
        wrong = f"the loose image `{images[0]}`" if images else "none"
        raise DataError(
            expected="exactly one subfolder, archive or NumPy file for each node",
            got=f"several for `{twice[0]}`" if twice else wrong,
            at=str(path),
        )
    return sorted(places, key=lambda each: natural(each[0]))


def _listed_sites(text: str) -> list[tuple[str, Path]]:
    """Parses a list of image paths, one per node, into `(name, path)` pairs in the given order.

    The name is the last component of the path, or the whole path if any two names would be equal.
    """
    paths = [Path(part).expanduser() for part in text.split(SITE_SEPARATOR) if part]
    if len({path.resolve() for path in paths}) < len(paths):
        got = ", ".join(f"`{path}`" for path in paths)
        raise DataError(expected="a different path for each site", got=got, at="the list of sites")
    are_distinct = len({path.name for path in paths}) == len(paths)
    return [(path.name if are_distinct else str(path), path) for path in paths]


def existing_folder(path: str, data_dir: Path) -> tuple[Path, str]:
    """Returns where `folder:PATH` lies, and a note if it could lie in two places."""
    place = folder_at(path, data_dir)
    if not place.exists() and not archive_of(place):
        raise MissingDataError(
            message="no such folder",
            got="no such folder",
            at=path,
            hint=IF_MOVED
            if Path(path).expanduser().is_absolute()
            else f"check the path; it is in neither the working directory nor `{data_dir}`",
        )
    note = ""
    if not Path(path).is_absolute() and Path(path).exists() and (data_dir / path).exists():
        note = "the folder in the working directory, not the one among the data sets"
    return place, note


def folder_at(path: str, data_dir: Path) -> Path:
    """Resolves a path in the working directory if it exists there, else in `data_dir`."""
    here = Path(path).expanduser()
    return here if here.exists() or archive_of(here) else data_dir / here
