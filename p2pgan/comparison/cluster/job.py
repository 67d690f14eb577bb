"""Defines a job's order (which run to train) and the process that carries it out.

`submitit` pickles only a call of `os.execv` with `command`. The job is therefore a fresh
interpreter, which handles signals like any simulation and leaves no pickled result.
"""

import hashlib
import json
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import msgspec
import torch

from p2pgan.comparison.directory import Cell, try_lock
from p2pgan.comparison.grid import PlannedRun
from p2pgan.comparison.training import Step, prepared, train
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import own_code
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.plan.own_code.loading import admit, sources_of
from p2pgan.plan.reading import held_images

EXIT_STOPPED: Final = 130

_PROGRAM: Final = (
    "import json, os, sys; sys.path[:], threads, order = json.loads(sys.argv[1]); "
    "os.environ.update({f'{name}_NUM_THREADS': threads for name in ('OMP', 'MKL', 'OPENBLAS')}); "
    "from p2pgan.comparison.cluster.job import main; sys.exit(main(order))"
)


class Code(msgspec.Struct, frozen=True):
    """A reference to the user's own code, which a job must load."""

    key: str
    source: str
    digest: str
    """The SHA-256 of its file when the comparison began; empty for a module."""


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a job file: the settings, code and paths that a job needs to train one run."""

    cell: Cell
    config: RunConfig
    code: tuple[Code, ...]
    out: str
    data_dir: str
    folder: str
    """The working directory, for relative paths in the settings."""
    is_local: bool
    """Whether the job holds a lock while it lives, and stops when its order is deleted."""

    @property
    def threads(self) -> int:
        """The job's thread count: 1 unless set, since PyTorch's default varies by machine."""
        return self.config.engine.threads or 1


def order_of(planned: PlannedRun, out: Path, data_dir: Path, *, is_local: bool) -> Order:
    """Returns the description of a job that trains the run `planned` into the folder `out`.

    Raises:
        ConfigError: if the run uses images or code that exist only in this process's memory.
    """
    if held_images(planned.config) is not None:
        raise ConfigError(
            message="jobs cannot read images that exist only in this process's memory",
            at="data",
            hint='save them to disk, and pass `dataset="folder:PATH"` or `"sites:PATH"`',
        )
    code = []
    for key, name in own_code(planned.config).items():
        if not (sources := sources_of({key: name})):
            raise ConfigError(
                message=f"jobs cannot load `{name}`, which exists only in this process",
                at=key,
                hint='put it in a file, and pass `"FILE.py:NAME"`',
            )
        code += [Code(key, source, _digest(source)) for _, source in sources]
    return Order(
        cell=planned.cell,
        config=planned.config,
        code=tuple(code),
        out=str(out.absolute()),
        data_dir=str(data_dir.absolute()),
        folder=str(Path.cwd()),
        is_local=is_local,
    )


def command(order: Path, threads: int) -> list[str]:
    """Returns the command line that trains the run described in the job file `order`.

    The job gets this process's import path.
    """
    arguments = [[os.path.abspath(place) for place in sys.path], str(threads), str(order)]
    return [sys.executable, "-P", "-u", "-c", _PROGRAM, json.dumps(arguments)]


def lock_of(order: Path) -> Path:
    """Returns the lock file that a local job holds while it runs, given its job file `order`."""
    return order.with_suffix(".lock")


def main(path: str) -> int:
    """Trains the run described in the job file at `path`, and returns the process's exit status.

    The last line on stderr says whether it finished, was stopped or failed.
    """
    try:
        is_whole = _train(Path(path))
    except P2PGanError as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    except KeyboardInterrupt:
        is_whole = False
    sys.stderr.write("finished\n" if is_whole else "stopped before its end\n")
    return 0 if is_whole else EXIT_STOPPED


def _train(path: Path) -> bool:
    def on_step(step: Step) -> None:
        if order.is_local and not path.exists():
            raise KeyboardInterrupt

    order = _read(path)
    with ExitStack() as stack:
        if order.is_local:
            is_ours = try_lock(stack.enter_context(lock_of(path).open("wb")))
            if not (is_ours and path.exists()):  # a later `compare` has withdrawn it
                return False
        sys.stderr.write(f"training {order.out}\n")
        os.chdir(order.folder)
        torch.set_num_threads(order.threads)
        for code in order.code:
            if _digest(code.source) != code.digest:
                raise ConfigError(
                    message="this file has changed since the job was submitted", at=code.source
                )
            admit(code.key, code.source)
        experiment = prepared(PlannedRun(order.cell, order.config), Path(order.data_dir))
        sys.stderr.writelines(f"{line}\n" for line in experiment._place.lines())
        done = train(order.cell, experiment, Path(order.data_dir), Path(order.out), on_step)
    return not done.summary["interrupted"]


def _read(path: Path) -> Order:
    try:
        return msgspec.msgpack.decode(path.read_bytes(), type=Order)
    except (OSError, msgspec.DecodeError) as error:
        raise RecordError(
            message="cannot read the job's settings file (the job may have been canceled): "
            f"{getattr(error, 'strerror', None) or error}",
            at=str(path),
        ) from None


def _digest(source: str) -> str:
    where = source.rpartition(":")[0]
    if not where.endswith(".py"):
        return ""
    try:
        return hashlib.sha256(Path(where).read_bytes()).hexdigest()
    except OSError as error:
        raise ConfigError(
            message=f"cannot read the Python file: {error.strerror or error}",
            at=where,
            hint="keep it on a file system that all machines share",
        ) from None
