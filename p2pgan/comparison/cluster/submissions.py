"""Records the jobs submitted from a comparison's directory, so that none is submitted twice.

DIR/jobs/NAME.json    the record: written before its jobs exist, deleted when all are over
DIR/jobs/NAME/        orders, scripts, pickles and logs; new for each submission, and private

Nothing in an earlier submission's folder is loaded, so a comparison from elsewhere runs no code.
"""

import secrets
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from p2pgan.comparison.cluster.job import Order
from p2pgan.comparison.cluster.options import EngineName
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from p2pgan.text.escaping import printable
from p2pgan.user_code import LINE_MAX

TAIL_BYTES: Final = 4096


class Record(msgspec.Struct, frozen=True):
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
    record: Record

    @classmethod
    def create(
        cls, directory: ComparisonDirectory, engine: EngineName, orders: Mapping[str, Order]
    ) -> "Submission":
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
        submission = cls(folder, Record(engine, tuple(orders)))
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
            record = msgspec.json.decode(file.read_bytes(), type=Record)
        except (OSError, msgspec.DecodeError) as error:
            raise RecordError(
                message="cannot read the record of submitted jobs: "
                f"{getattr(error, 'strerror', None) or error}",
                at=str(file),
                hint=f"delete the file once all jobs named `{file.stem}` have ended",
            ) from None
        submissions.append(Submission(file.with_suffix(""), record))
    return submissions
