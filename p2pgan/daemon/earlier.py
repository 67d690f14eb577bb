"""Keeps a finished run inside its directory, before daemons train further there.

The copy is made whole before anything is deleted, and what tells the edition is deleted last. After
a crash at any point, the result is therefore in one of the two places, and the next start completes
the move. Several nodes may share the directory, and do all this at once.

The copy has the results and the logs, but nothing that only resuming needs.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from filelock import FileLock

from p2pgan.errors import CheckpointError, DataError, RecordError
from p2pgan.files import made_whole, write_atomic
from p2pgan.gan.checkpoint import about_of, encode, load
from p2pgan.node.saving import previous_of
from p2pgan.paths import remember, remembered
from p2pgan.record import release
from p2pgan.record.rundir import EARLIER, RunDirectory, earlier_runs
from p2pgan.results.finished import is_result, stored_outcome
from p2pgan.results.scoring_step import BEST
from p2pgan.stored.groups import keeps_all_networks
from p2pgan.stored.results import OTHER_ENTRIES
from p2pgan.system.locks import is_in_use


def is_locked(directory: RunDirectory, node: str) -> bool:
    """Returns whether a process holds `node_lock`. Asking does not keep any from taking it."""
    return is_in_use(directory.node_events(node).parent)


_OF_A_RUN: Final = (
    *("run.toml", "nodes", "start.safetensors", "summary.json", "withdrawn.json", "pictures"),
    *("report.html", "split.json", "overlay.json", release.FOLDER, *OTHER_ENTRIES),
)
"""What belongs to one run. The user's other files stay where they are."""

_PARTS: Final = shutil.ignore_patterns(".*.part")


def keep_copy(directory: RunDirectory, name: str) -> None:
    """Copies the run to `earlier/NAME`, unless that exists.

    Raises:
        RecordError: if the copy cannot be written.
    """
    with _in_turn(directory):
        _copy(directory, name)
        _thin_out(directory)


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
                shutil.rmtree(path.rename(directory.path / EARLIER / ".deleted.part"))
            else:
                path.unlink(missing_ok=True)
        for abandoned in filter(_is_abandoned, directory.path.glob(".*.part")):
            abandoned.unlink()
        _thin_out(directory)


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
                shutil.copytree(path, copy / path.name, ignore=_PARTS, copy_function=_copy_file)
            elif path.exists():
                _copy_file(path, copy / path.name)
    for folder in target.glob("nodes/*/"):
        if data := remembered(directory.path, folder.name):
            with suppress(DataError):  # scoring the copy then asks for `--data`
                remember(target, folder.name, data)


def _is_abandoned(part: Path) -> bool:
    """Returns whether a temporary file is left from writing one of a run's files."""
    return part.is_file() and part.name.startswith(tuple(f".{entry}." for entry in _OF_A_RUN))


def _thin_out(directory: RunDirectory) -> None:
    """Drops from all earlier runs what no command needs of them any more.

    A result outdoes the checkpoint `best` on the way to it. A next edition goes on from the latest
    result, so discriminators from before that are dropped too.
    """
    with_result = set[str]()
    for run in earlier_runs(directory):
        nodes, keeps_all = {one.name for one in run.path.glob("nodes/*/")}, keeps_all_networks(run)
        for node in nodes:
            last, has_result = run.checkpoint(node), is_result(stored_outcome(run, node))
            if not _drop_state(last, drops_discriminator=node in with_result and not keeps_all):
                continue  # the others may be all that is left
            previous_of(last).unlink(missing_ok=True)
            run.start.unlink(missing_ok=True)
            if has_result and not keeps_all:
                last.with_name(BEST).unlink(missing_ok=True)
            _drop_state(last.with_name(BEST), drops_discriminator=False)
            with_result |= {node} if has_result else set()


def _drop_state(path: Path, *, drops_discriminator: bool) -> bool:
    """Rewrites a checkpoint with only its networks. Returns `False` if it is missing or damaged."""
    with suppress(CheckpointError):
        saved, header = load(path, None), about_of(path)
        vectors = {**saved.vectors}
        if "G" in vectors:
            vectors = ({} if drops_discriminator else vectors) | {"G": saved.generator}
        if header and (saved.state or saved.ema is not None or len(vectors) < len(saved.vectors)):
            bare = replace(saved, vectors=vectors, ema=None, kept={}, state=b"")
            content = encode(replace(bare, outcome=header.outcome or None), header)
            write_atomic(path, content, CheckpointError)
        return True
    return False


def _copy_file(source: str | Path, target: str | Path) -> None:
    """Copies a file. A checkpoint is only ever replaced whole, so a hard link does for it."""
    if Path(source).suffix == ".safetensors":
        with suppress(OSError):
            return os.link(source, target)
    shutil.copy2(source, target)
    return None
