"""Tells what a folder holds, apart from what the system or a killed writer has left there."""

from pathlib import Path
from typing import Final

from p2pgan._system.locks import LOCK_FILE

_LEFT_THERE: Final = ("lost+found", ".new.*.part", LOCK_FILE)
"""What every new ext4 volume has, the hidden folder from which `made_whole` fills another, and a
lock, which counts only while it is held."""


def entries_of(folder: Path) -> list[Path]:
    """Returns the files and folders because of which a folder is not empty."""
    return [path for path in folder.iterdir() if not any(map(path.match, _LEFT_THERE))]
