"""Tells what a folder holds, apart from what the system or a killed writer has left there."""

from pathlib import Path
from typing import Final

_LEFT_THERE: Final = ("lost+found", ".new.*.part")
"""What every new ext4 volume has, and the hidden folder from which `made_whole` fills another."""


def entries_of(folder: Path) -> list[Path]:
    """Returns the files and folders because of which a folder is not empty."""
    return [path for path in folder.iterdir() if not any(map(path.match, _LEFT_THERE))]
