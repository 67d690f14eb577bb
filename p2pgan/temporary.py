"""Temporary folders that last as long as the process that made them."""

import atexit
import os
import shutil
import tempfile
from pathlib import Path
from typing import NoReturn

_owners: dict[Path, int] = {}
"""The process that made each folder. A fork must not remove its parent's folders."""


def temporary_folder() -> Path:
    """Returns a new private folder, which is removed at a normal exit and by `exit_at_once`."""
    folder = Path(tempfile.mkdtemp(prefix="p2pgan-"))
    _owners[folder] = os.getpid()
    return folder


def exit_at_once(status: int) -> NoReturn:
    """Removes the temporary folders, and exits without the interpreter's shutdown."""
    try:
        _remove_folders()
    finally:
        os._exit(status)


@atexit.register
def _remove_folders() -> None:
    for folder, owner in _owners.copy().items():  # other threads may still add folders
        if owner == os.getpid():
            shutil.rmtree(folder, ignore_errors=True)
