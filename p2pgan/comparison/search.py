"""Finds the runs and comparisons below a folder, without reading a log."""

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory

RUNS: Final = Path("runs")
"""The default folder for runs."""

DEPTH_MAX: Final = 3
"""Levels of folders that are searched."""

ENTRIES_MAX: Final = 50_000
"""The maximum number of files and folders outside runs that one search visits."""

_Found = Iterator[tuple[tuple[str, ...], Path, RunDirectory | ComparisonDirectory]]


def default_path() -> Path:
    """Returns the folder in which to look for runs: normally `runs`.

    If that does not exist and the working directory is or holds a run, it returns the working
    directory.
    """
    marks = ("compare.toml", "events.jsonl", "nodes/*/events.jsonl", "*/run.toml", "*/compare.toml")
    is_here = not RUNS.is_dir() and any(any(Path().glob(mark)) for mark in marks)
    return Path() if is_here else RUNS


def search(root: Path) -> _Found:
    """Finds the runs and comparisons below `root`, and yields `(name parts, path, directory)`.

    The name parts are the folder names that identify it below `root`.

    Raises:
        RecordError: if the search meets more than `ENTRIES_MAX` unrelated files and folders.
    """
    passed, seen = count(1), set[Path]()

    def below(folder: Path, parts: tuple[str, ...], depth: int) -> _Found:
        run, comparison = RunDirectory(folder), ComparisonDirectory(folder)
        with suppress(OSError):  # closed to this user, or removed just now
            if run.run_toml.is_file():
                yield parts, folder, run
            elif comparison.is_there:
                yield parts, folder, comparison
                yield from below(folder / "runs", parts or (root.resolve().name,), 1)
            elif depth and folder.resolve() not in seen:
                seen.add(folder.resolve())
                for name in sorted(folders_in(folder)):
                    yield from below(folder / name, (*parts, name), depth - 1)

    def folders_in(folder: Path) -> Iterator[str]:
        with os.scandir(folder) as entries:
            for entry in entries:
                if next(passed) > ENTRIES_MAX:
                    raise RecordError(
                        message=f"stopped searching for runs after {ENTRIES_MAX:,} unrelated files",
                        at=str(root),
                        hint="give the path of the folder that holds the runs",
                    )
                if entry.is_dir() and not entry.name.startswith("."):
                    yield entry.name

    return below(root, (), DEPTH_MAX)
