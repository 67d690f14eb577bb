"""Keeps a finished run inside its directory, before daemons train further there.

The copy is made whole before anything is deleted, and `overlay.json` is deleted last. After a crash
at any point, the result is therefore in one of the two places, and the next start completes the
move. Several nodes may share the directory, and do all this at once.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from filelock import FileLock

from p2pgan.daemon._lock import is_locked
from p2pgan.data.images.cache import remember, remembered
from p2pgan.errors import DataError, RecordError
from p2pgan.files import made_whole
from p2pgan.record._earlier import EARLIER
from p2pgan.record.rundir import RunDirectory

_OF_A_RUN: Final = (
    *("run.toml", "nodes", "start.safetensors", "summary.json", "withdrawn.json", "pictures"),
    *("report.html", "overlay.json"),
)
"""What belongs to one run. The user's other files stay where they are."""


def keep_copy(directory: RunDirectory, name: str) -> None:
    """Copies the run to `earlier/NAME`, unless that exists.

    Raises:
        RecordError: if the copy cannot be written.
    """
    with _in_turn(directory):
        _copy(directory, name)


def set_aside(directory: RunDirectory, name: str, is_there: Callable[[], bool]) -> None:
    """Moves the run to `earlier/NAME`, if it `is_there` still.

    Raises:
        RecordError: if one of its nodes is running, or a file cannot be written.
    """
    with _in_turn(directory):
        if not is_there():
            return
        check_stopped(directory)
        _copy(directory, name)
        for path in (directory.path / entry for entry in _OF_A_RUN):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def check_stopped(directory: RunDirectory) -> None:
    """Raises `RecordError` if a daemon is running in the directory."""
    for folder in directory.path.glob("nodes/*/"):
        if is_locked(directory, folder.name):
            raise RecordError(
                message=f"node `{folder.name}` is still training an earlier edition here",
                at=str(directory),
                hint="let it finish, or stop it with `p2pgan node stop`",
            )


@contextmanager
def _in_turn(directory: RunDirectory) -> Iterator[None]:
    folder = directory.path / EARLIER
    try:
        folder.mkdir(exist_ok=True)
        with FileLock(folder / ".lock"):
            for unfinished in folder.glob(".*.part"):
                shutil.rmtree(unfinished)
            yield
    except OSError as error:
        message = f"cannot keep the earlier result: {error.strerror or error}"
        hint = "check free space and permissions, and start the node again"
        raise RecordError(message=message, at=str(folder), hint=hint) from None


def _copy(directory: RunDirectory, name: str) -> None:
    target = directory.path / EARLIER / name
    if target.exists():
        return
    with made_whole(target, RecordError) as copy:
        copy.mkdir()
        for path in (directory.path / entry for entry in _OF_A_RUN):
            if path.is_dir():
                shutil.copytree(path, copy / path.name, copy_function=_copy_file)
            elif path.exists():
                _copy_file(path, copy / path.name)
    for folder in target.glob("nodes/*/"):
        if data := remembered(directory.path, folder.name):
            with suppress(DataError):  # scoring the copy then asks for `--data`
                remember(target, folder.name, data)


def _copy_file(source: str | Path, target: str | Path) -> None:
    """Copies a file. A checkpoint is only ever replaced whole, so a hard link does for it."""
    if Path(source).suffix == ".safetensors":
        with suppress(OSError):
            return os.link(source, target)
    shutil.copy2(source, target)
    return None
