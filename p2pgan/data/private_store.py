"""What this machine remembers of its owner's images, in a folder that only the owner can read."""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from platformdirs import user_cache_path

from p2pgan.data.image_cache import private
from p2pgan.errors import DataError
from p2pgan.files import made_whole


def usual_store() -> Path:
    """The default store, in the user's cache."""
    return user_cache_path("p2pgan", appauthor=False) / "own"


def remember(run: Path, node: str, data: str) -> None:
    """Stores the path of a node's images for resuming; the run directory must not hold it.

    Raises:
        DataError: if the disk refuses.
    """
    note = _note(run, node)
    with suppress(OSError):  # `made_whole` says why
        note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with made_whole(note, DataError) as part, private(part) as file:
        file.write(os.fsencode(Path(data).expanduser().absolute()))


def remembered(run: Path, node: str) -> str | None:
    """The path that `remember` stored on this machine, if any."""
    with suppress(OSError):
        return os.fsdecode(_note(run, node).read_bytes())
    return None


def _note(run: Path, node: str) -> Path:
    name = hashlib.blake2b(repr((str(run.resolve()), node)).encode(), digest_size=16).hexdigest()
    return usual_store() / "runs" / name
