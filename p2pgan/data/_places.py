"""Finds the folder that the data set `folder:PATH` names."""

from pathlib import Path

from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.images.archive import archive_of


def existing_folder(path: str, data_dir: Path) -> tuple[Path, str]:
    """Returns where `folder:PATH` lies, and a note if it could lie in two places."""
    place = folder_at(path, data_dir)
    if not place.exists() and not archive_of(place):
        raise MissingDataError(
            message="no such folder",
            got="no such folder",
            at=path,
            hint=""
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
