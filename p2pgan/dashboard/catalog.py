"""Finds the runs and comparisons below some paths, without reading their logs."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

from p2pgan.comparison.directory import RUNS, ComparisonDirectory, search
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.rundir import Log, RunDirectory, open_log

OPEN_MAX: Final = 6
"""The number of most recently used runs that stay in memory."""

Stamp = tuple[tuple[int, int, int], ...]


def stamp_of(*files: Path) -> Stamp:
    """Returns the modification time (ns), size and inode of each file that exists."""
    stamps = []
    for file in files:
        with suppress(OSError):
            status = file.stat()
            stamps.append((status.st_mtime_ns, status.st_size, status.st_ino))
    return tuple(stamps)


def edition_of(log: Log) -> Stamp:
    """Returns a fingerprint of a run's files that changes if the run is deleted or recreated."""
    return stamp_of(log.run_toml, log.overlay_json) if isinstance(log, RunDirectory) else ()


class Catalog(Mapping[str, WatchedRun]):
    """The runs that the dashboard can show, by name. Each is opened on first access.

    A run's name is its path relative to the given folder, with `:` in place of `/`, so it does not
    depend on the other runs in that folder.

    Args:
        paths: runs, single logs, archives, comparisons, or folders of runs and comparisons.

    Raises:
        RecordError: if a path is none of these.
    """

    def __init__(self, paths: Iterable[Path]) -> None:
        self._roots = [(path, None if _is_folder(path) else open_log(path)) for path in paths]
        self._open: dict[str, tuple[Stamp, WatchedRun]] = {}
        self._names: dict[tuple[int, Path], str] = {}
        self.logs: dict[str, Log] = {}
        self.comparisons: dict[str, ComparisonDirectory] = {}
        self.search()

    def __iter__(self) -> Iterator[str]:
        return iter(self.logs)

    def __len__(self) -> int:
        return len(self.logs)

    def __getitem__(self, name: str) -> WatchedRun:
        log = self.logs[name]
        edition, kept = edition_of(log), self._open.pop(name, None)
        if isinstance(log, RunDirectory) and not edition:
            raise KeyError(name)
        run = kept[1] if kept and kept[0] == edition else WatchedRun(name, log)
        self._open[name] = edition, run
        if len(self._open) > OPEN_MAX:
            del self._open[next(iter(self._open))]
        return run

    def search(self) -> None:
        """Rescans the paths for added and removed runs.

        Raises:
            RecordError: if a folder has too many entries to be searched for runs.
        """
        logs, comparisons, taken = {}, {}, {*self._names.values()}
        for number, (root, log) in enumerate(self._roots):
            for parts, path, found in search(root) if log is None else [((), root, log)]:
                if (number, path) not in self._names:
                    self._names[number, path] = _free(":".join(parts) or _name_of(root), taken)
                name = self._names[number, path]
                taken.add(name)
                if isinstance(found, ComparisonDirectory):
                    comparisons[name] = found
                else:
                    logs[name] = found
        self.logs, self.comparisons = logs, comparisons


def _is_folder(path: Path) -> bool:
    return (path.is_dir() or path == RUNS) and not any(path.glob("run.toml*"))


def _name_of(path: Path) -> str:
    return path.resolve().parent.name if path.is_file() else path.resolve().name


def _free(wanted: str, taken: set[str]) -> str:
    base = wanted.encode(errors="replace").decode()
    names = (base if number == 1 else f"{base}-{number}" for number in count(1))
    return next(name for name in names if name not in taken)
