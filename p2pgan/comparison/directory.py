"""The directory of a comparison, and the search for runs and comparisons below a folder.

DIR/compare.toml    the base configuration, and the cells: which run has which values
DIR/runs/<name>/    an ordinary run directory per cell
DIR/jobs/           logs of jobs, if a cluster has run the cells
DIR/table.md, table.csv, table.json, figures/    the results
"""

import hashlib
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import IO, Any, Final, Literal

import msgspec
import tomli_w

from p2pgan.config.toml import read_tables
from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory, check_node_id, write_text_atomic
from p2pgan.stored import comparisons as stored
from p2pgan.system import locks

Clock = Literal["lockstep", "virtual"]

MACHINE_TABLES = ("device", "daemon", "engine", "keys", "log")
"""Sections of the configuration that control how the machine is used, not what is computed."""

_OF_VIRTUAL_NODES = (
    *("daemon.wait_s", "daemon.drain_s", "daemon.chunk_bytes"),
    *("daemon.checkpoint_every", "daemon.final_"),
)
"""The beginnings of the keys in those sections that change what happens in virtual time."""


def decides_runs(key: str, clock: Clock) -> bool:
    """Returns whether a setting affects a run's result, and not only where it runs."""
    is_rounding = key == "engine.precision"  # it may round to 10 bits
    is_timing = clock == "virtual" and key.startswith(_OF_VIRTUAL_NODES)
    return is_rounding or is_timing or key.partition(".")[0] not in MACHINE_TABLES


def fitted(name: str, most: int) -> str:
    """Returns an ASCII name with at most `most` characters. A digest stands for what is cut off."""
    digest = hashlib.blake2b(name.encode(), digest_size=4).hexdigest()
    return name if len(name) <= most else f"{name[: most - len(digest) - 1]}-{digest}"


class Cell(msgspec.Struct, frozen=True, kw_only=True):
    """One run of a comparison: its name, algorithm, node count, seed and varied settings."""

    run: str
    """Name of its directory."""
    algorithm: str
    variant: str = ""
    """The variant's name, or empty if the algorithm uses the base settings."""
    nodes: int
    seed: int
    vary: Mapping[str, Any] = {}
    """Its value of each varied key that can matter to the algorithm."""
    defaults: Mapping[str, Any] = {}
    """The values, by dotted key, that it got for the settings that the user left open."""
    is_default: bool = False
    """Whether its algorithm is the one that a run gets if none is named."""
    minutes: float = 0.0
    """The processor time that it trains for; 0 if `iterations` sets its length."""
    clock: Clock = "lockstep"
    """That of the comparison, except that a run of one node has no network, and is in lockstep."""

    @property
    def name(self) -> str:
        """The method's name in tables."""
        return self.variant or self.algorithm


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """The content of `compare.toml`: a comparison's shared settings and the list of its runs."""

    format: int = stored.FORMAT
    clock: Clock = "lockstep"
    vary: tuple[str, ...] = ()
    """Keys of the configuration that differ between cells, beside algorithm, nodes and seed."""
    cells: tuple[Cell, ...] = ()
    """The cells, in the order in which tables list them."""
    base: Mapping[str, Any] = {}
    """Configuration that all cells share, as in a file."""
    variants: Mapping[str, Mapping[str, Any]] = {}
    """The settings of each variant, as in a file."""
    algorithms: tuple[str, ...] = ()
    """The algorithms and variants as they were named, which may include `default`."""
    given: tuple[str, ...] = ()
    """The keys that the user has set, which get no default. If it is empty, no key gets one, and
    `base` holds all settings, as when they come from a `run.toml`."""
    is_sized_by_overlay: bool = False
    """Whether each run has the number of nodes of its overlay."""
    left_out: Mapping[str, str] = {}
    """Why some combinations of the axes cannot be trained, by their description."""
    metric: str = ""
    """The name of the user's metric that ranks the runs; empty if FID does."""

    @property
    def minutes(self) -> float:
        """The processor time that each run trains for; 0 if `iterations` sets their length."""
        return self.cells[0].minutes if self.cells else 0.0


class ComparisonDirectory:
    """The paths of a comparison's directory, which need not exist yet."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __str__(self) -> str:
        return str(self.path)

    @property
    def compare_toml(self) -> Path:
        """The path of `compare.toml`, which lists the comparison's settings and runs."""
        return self.path / "compare.toml"

    @property
    def figures(self) -> Path:
        """Folder of the figures."""
        return self.path / "figures"

    @property
    def jobs(self) -> Path:
        """The folder with the bookkeeping files and logs of Slurm or local jobs."""
        return self.path / "jobs"

    def table(self, suffix: str) -> Path:
        """Returns the path of the results table with the suffix `md`, `csv` or `json`."""
        return self.path / f"table.{suffix}"

    @property
    def is_there(self) -> bool:
        """Whether the directory holds a comparison."""
        return self.compare_toml.is_file()

    def run(self, cell: Cell) -> RunDirectory:
        """Returns the directory of one of the comparison's runs, which need not exist yet."""
        return RunDirectory(self.path / "runs" / cell.run)

    def read(self) -> Manifest:
        """Reads `compare.toml`, which lists the comparison's settings and runs.

        Raises:
            RecordError: if the file is missing or does not describe a comparison.
            ConfigError: if it is not TOML.
        """
        if not self.is_there:
            raise RecordError(
                expected="a folder written by `p2pgan compare`, containing `compare.toml`",
                got="a folder without that file" if self.path.is_dir() else "no such folder",
                at=str(self.path),
            )
        tables = stored.current(read_tables(self.compare_toml), self.compare_toml)
        try:
            manifest = msgspec.convert(tables, Manifest)
        except msgspec.ValidationError as error:
            at = str(self.compare_toml)
            raise RecordError(
                message=f"the file does not describe a comparison: {error}", at=at
            ) from None
        for cell in manifest.cells:
            check_node_id(cell.run, at=str(self.compare_toml))
        return manifest

    def write(self, manifest: Manifest) -> None:
        """Writes the comparison's settings and list of runs to `compare.toml`.

        Raises:
            RecordError: if the file cannot be written.
        """
        write_text_atomic(self.compare_toml, tomli_w.dumps(msgspec.to_builtins(manifest)))


def try_lock(file: IO[bytes]) -> bool:
    """Locks a file until it is closed. Returns `False` at once if another process holds the lock.

    Raises:
        RecordError: on a file system without locks.
    """
    try:
        return locks.take(file.fileno())
    except OSError as error:
        raise RecordError(
            message=f"the file system does not support locks: {error.strerror or error}",
            at=str(file.name),
            hint="point `--out` to another file system, or mount Lustre with the option `flock`",
        ) from None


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
