"""Makes the folder of a new run, which several daemons on one machine may do at once."""

from p2pgan._system.folders import entries_of
from p2pgan.errors import RecordError
from p2pgan.record._earlier import EARLIER
from p2pgan.record.rundir import RunDirectory


def claim(directory: RunDirectory) -> None:
    """Makes an empty folder, unless a node has made a run directory there or is making one.

    Raises:
        RecordError: if the folder holds anything else, or cannot be made.
    """
    try:
        RunDirectory.create(directory.path, name=directory.path.name)
    except RecordError:
        is_made = directory.run_toml.is_file() or (directory.path / EARLIER).is_dir()
        if not (is_made or _holds_only_beginnings(directory)):
            raise


def is_half_made(directory: RunDirectory) -> bool:
    """Returns whether a node was killed while it made the directory, or is making it right now."""
    return _holds_only_beginnings(directory) and bool(entries_of(directory.path))


def _holds_only_beginnings(directory: RunDirectory) -> bool:
    first = directory.overlay_json.name
    try:
        names = {path.name for path in entries_of(directory.path)}
    except OSError:
        return False
    return all(name == first or name.endswith(".part") for name in names)
