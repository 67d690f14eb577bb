"""A job: its order (which run to train), its process, and the record of its submission.

`submitit` pickles only a call of `os.execv` with `command`. The job is therefore a fresh
interpreter, which handles signals like any simulation and leaves no pickled result. Before
Slurm's time limit it saves its run and requeues itself, and its next start goes on from there.
"""

import hashlib
import json
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from typing import Annotated, Final, NamedTuple

import msgspec
import torch

from p2pgan.comparison.cluster.options import EngineName
from p2pgan.comparison.directory import Cell, ComparisonDirectory, try_lock
from p2pgan.comparison.grid import PlannedRun
from p2pgan.comparison.training import Step, can_go_on, is_whole, prepared, remove_run, train
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import own_code
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.files import write_atomic
from p2pgan.plan.own_code.loading import admit, sources_of
from p2pgan.plan.reading import held_images
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.text.escaping import printable
from p2pgan.user_code import LINE_MAX

EXIT_STOPPED: Final = 130

TIME_IS_SHORT: Final = "USR2"
"""The signal with which Slurm announces a job's time limit."""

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
    is_time_short, number = Event(), signal.Signals[f"SIG{TIME_IS_SHORT}"]
    before = signal.signal(number, lambda *_: is_time_short.set())
    try:
        is_finished = _train(Path(path), is_time_short)
    except P2PGanError as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    except KeyboardInterrupt:
        is_finished = False
    finally:
        signal.signal(number, before)
    sys.stderr.write("finished\n" if is_finished else "stopped before its end\n")
    return 0 if is_finished else EXIT_STOPPED


def _train(path: Path, is_time_short: Event) -> bool:
    def on_step(step: Step) -> None:
        if order.is_local and not path.exists():
            raise KeyboardInterrupt
        if is_time_short.is_set() and isinstance(step, Simulation):
            is_time_short.clear()
            _requeue(step)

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
        plan = prepared(PlannedRun(order.cell, order.config), Path(order.data_dir))
        sys.stderr.writelines(f"{line}\n" for line in plan.placement.lines())
        directory = RunDirectory(Path(order.out))
        if is_whole(directory):  # Slurm has requeued a job that had just finished
            return True
        if directory.path.exists() and not can_go_on(directory, plan, Path(order.data_dir)):
            remove_run(directory.path)
        done = train(order.cell, plan, Path(order.data_dir), directory.path, on_step)
    return not done.summary["interrupted"]


def _requeue(simulation: Simulation) -> None:
    """Saves the run, hands the job back to Slurm's queue, and then raises `KeyboardInterrupt`.

    The job trains on instead if Slurm refuses, or if its next start would get no further.
    """
    if simulation.plan.config.engine.resumable and simulation.round < simulation.length.rounds:
        simulation.checkpoint()  # Slurm leaves a requeued job little time
        # The plain id of an array's last job stands for the whole array.
        array, index = map(os.environ.get, ("SLURM_ARRAY_JOB_ID", "SLURM_ARRAY_TASK_ID"))
        job = f"{array}_{index}" if array else os.environ["SLURM_JOB_ID"]
        with suppress(OSError, subprocess.CalledProcessError):
            subprocess.run(["scontrol", "requeue", job], check=True)
            raise KeyboardInterrupt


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


# --------------------------------------------------------------------------------------------------
# Records the jobs submitted from a comparison's directory, so that none is submitted twice.
#
# DIR/jobs/NAME.json    the record: written before its jobs exist, deleted when all are over
# DIR/jobs/NAME/        orders, scripts, pickles and logs; new for each submission, and private
#
# Nothing in an earlier submission's folder is loaded, so a comparison from elsewhere runs no code.

TAIL_BYTES: Final = 4096


class JobRecord(msgspec.Struct, frozen=True):
    engine: EngineName
    runs: tuple[str, ...]
    """The run names, in the order of the job array."""
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9]*\Z")] = ""
    """The id of the job or array; empty until the engine has answered."""


class Status(NamedTuple):
    """The state of a job as the scheduler reports it, and whether the job has ended."""

    state: str
    """Slurm's name of the state, in lower case."""
    is_over: bool


@dataclass
class Submission:
    """Jobs that were submitted together."""

    folder: Path
    record: JobRecord

    @classmethod
    def create(
        cls, directory: ComparisonDirectory, engine: EngineName, orders: Mapping[str, Order]
    ) -> Submission:
        """Creates a folder with one job file per run, and a JSON file that lists the runs.

        `orders` maps each run's name to its job description. Nothing is submitted yet.

        Raises:
            RecordError: if the files cannot be written.
        """
        folder = directory.jobs.absolute() / f"p2pgan-{secrets.token_hex(6)}"
        try:
            folder.mkdir(mode=0o700, parents=True)
        except OSError as error:
            message = f"cannot create a folder for jobs: {error.strerror or error}"
            raise RecordError(message=message, at=str(folder)) from None
        submission = cls(folder, JobRecord(engine, tuple(orders)))
        for index, order in enumerate(orders.values()):
            write_atomic(submission.order(index), msgspec.msgpack.encode(order), RecordError)
        submission.note_id("")
        return submission

    @property
    def file(self) -> Path:
        """The path of the JSON file that stores this submission's backend, run names and job id."""
        return self.folder.with_suffix(".json")

    def note_id(self, number: str) -> None:
        self.record = msgspec.structs.replace(self.record, id=number)
        write_atomic(self.file, msgspec.json.encode(self.record), RecordError)

    def order(self, index: int) -> Path:
        return self.folder / f"{index}.order"

    def job_id(self, index: int) -> str:
        is_array = len(self.record.runs) > 1
        return f"{self.record.id}_{index}" if is_array else self.record.id

    def log(self, index: int) -> Path:
        """Returns the file with a job's stdout and stderr, as `submitit` names it."""
        return self.folder / f"{self.job_id(index)}_0_log.out"

    def last_line(self, index: int) -> str:
        """Returns the last line of a job's log, escaped for a terminal, or an empty string."""
        with suppress(OSError, IndexError), self.log(index).open("rb") as file:
            file.seek(max(0, file.seek(0, 2) - TAIL_BYTES))
            line = file.read().decode(errors="replace").strip().splitlines()[-1]
            return printable(line[: 2 * LINE_MAX])
        return ""

    def withdraw(self) -> None:
        """Deletes the job files, so that a job that has not started yet exits without training."""
        for index in range(len(self.record.runs)):
            with suppress(OSError):  # gone, or another user's
                self.order(index).unlink()

    def close(self) -> None:
        """Deletes the submission's files, except for scripts and logs."""
        self.withdraw()
        with suppress(OSError):
            for pattern in ("*.pkl", "*.lock", ".submission_file_*"):
                for file in self.folder.glob(pattern):
                    file.unlink()
            self.folder.rmdir()  # if nothing was submitted
        self.file.unlink(missing_ok=True)


def open_submissions(directory: ComparisonDirectory) -> list[Submission]:
    """Returns the groups of jobs submitted from this directory that were not cleaned up yet.

    Their jobs may still be active.

    Raises:
        RecordError: if a submission's JSON file cannot be read.
    """
    submissions = []
    for file in sorted(directory.jobs.absolute().glob(f"p2pgan-{'[0-9a-f]' * 12}.json")):
        try:
            record = msgspec.json.decode(file.read_bytes(), type=JobRecord)
        except (OSError, msgspec.DecodeError) as error:
            raise RecordError(
                message="cannot read the record of submitted jobs: "
                f"{getattr(error, 'strerror', None) or error}",
                at=str(file),
                hint=f"delete the file once all jobs named `{file.stem}` have ended",
            ) from None
        submissions.append(Submission(file.with_suffix(""), record))
    return submissions
