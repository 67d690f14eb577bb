"""What a simulation in lockstep resumes from: its state between two rounds, and its spent steps.

A ZIP archive without compression, written and read piece by piece: `head`, and `RANK/NUMBER` for
the pieces of every process (`p2pgan.gan.serialisation`).
"""

import hashlib
import itertools
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final, Literal
from zipfile import ZIP_STORED, BadZipFile, ZipFile, ZipInfo

import msgspec
import numpy as np

from p2pgan.errors import CheckpointError
from p2pgan.files import made_whole, write_atomic
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.reading import has_secrets
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.stored.splits import other_cause, resumes_with_any_split


class Head(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata in a simulation's saved state, used to validate it and to resume from it.

    It says which log records and sample images existed when the state was saved.
    """

    format: Literal[1] = 1
    ranks: int
    data: str
    """`data_digest` of the run."""
    records: int
    """Number of records in the log."""
    wall_s: float
    samples: list[str]
    """The result of `sample_files` at the time of the snapshot."""


def data_digest(plan: LoadedPlan) -> str:
    """Returns a digest of the training images, the shards and the overlay."""
    digest = hashlib.sha256(repr(plan.overlay.neighbor_indices()).encode())
    data = plan.dataset
    for array in (*plan.shards.values(), data.images, data.labels):
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


def sample_files(directory: RunDirectory) -> list[str]:
    """Returns the paths of the sample images saved so far, relative to the run directory."""
    paths = directory.path.glob("nodes/*/samples/[0-9]*.png")
    return sorted(path.relative_to(directory.path).as_posix() for path in paths)


def write(directory: RunDirectory, head: Head, pieces: Iterable[tuple[str, bytes]]) -> None:
    """Atomically writes the file that a simulation resumes from: metadata and named byte strings.

    Raises:
        CheckpointError: if the file cannot be written.
    """
    with made_whole(directory.state, CheckpointError) as part, ZipFile(part, "w") as archive:
        for name, data in itertools.chain([("head", msgspec.json.encode(head))], pieces):
            archive.writestr(ZipInfo(name), data)


@contextmanager
def opened(
    directory: RunDirectory, plan: LoadedPlan, rank: int, ranks: int
) -> Iterator[tuple[Head, Iterator[bytes]]]:
    """Opens a simulation's saved state; yields its metadata and one process's byte strings.

    `rank` is the number of that process, and `ranks` the number of processes.

    Raises:
        CheckpointError: if the state is missing, damaged or from another run. Decoding errors
            inside the `with` block are converted too.
    """
    at = str(directory.state)
    way_out = "to start a new run from the saved networks, use `--from CHECKPOINT`"
    if not directory.state.is_file():
        raise CheckpointError(
            message="cannot resume: the run has no saved state to continue from",
            at=at,
            hint=way_out,
        )
    try:
        with ZipFile(directory.state) as archive:
            if any(entry.compress_type != ZIP_STORED for entry in archive.infolist()):
                raise BadZipFile("compressed entries")
            head = msgspec.json.decode(archive.read("head"), type=Head)
            if head.ranks != ranks:
                message = f"cannot resume with {ranks} process(es): the run used {head.ranks}"
                raise CheckpointError(message=message, at=at, hint="start as many as the run used")
            is_same = head.data == data_digest(plan)
            if not (is_same or resumes_with_any_split(directory, plan)):
                message = (
                    "cannot resume: the images, their split among nodes or the overlay changed"
                    + other_cause(directory)
                )
                raise CheckpointError(message=message, at=at, hint=way_out)
            yield head, (archive.read(f"{rank}/{number}") for number in itertools.count())
    except (
        BadZipFile,
        OSError,
        EOFError,
        LookupError,
        ValueError,
        TypeError,
        RuntimeError,
        msgspec.DecodeError,
    ) as error:
        raise CheckpointError(
            message=f"cannot resume: the saved state is unreadable ({error})", at=at, hint=way_out
        ) from None


# Counts the steps of DP-SGD that a simulation has taken on private images, over all its starts.
#
# A run resumes from a state that may be older than its last scores, samples and networks. It takes
# the steps since then again, with new secret noise, so they spend ε once more.

_NAME: Final = "private-steps.json"


def book_next_round(simulation: Simulation) -> None:
    """Records the next round's steps before they run. Raises `CheckpointError` if that fails."""
    plan = simulation.plan
    if has_secrets(plan.config) and not plan.price.is_once:
        steps = min(simulation.iterations + plan.exchange_every, plan.config.iterations)
        content = msgspec.json.encode(simulation.repeated + steps)
        write_atomic(simulation.directory.path / _NAME, content, CheckpointError)


def repeated_steps(simulation: Simulation) -> int:
    """Returns how many of the booked steps a restored simulation has lost.

    Raises:
        CheckpointError: if their record cannot be read.
    """
    path = simulation.directory.path / _NAME
    if not path.is_file():
        return 0
    try:
        return max(0, msgspec.json.decode(path.read_bytes(), type=int) - simulation.iterations)
    except (OSError, msgspec.DecodeError) as error:
        raise CheckpointError(
            message=f"cannot read the record of the spent privacy budget: {error}",
            at=str(path),
            hint="restore the file from a backup",
        ) from None
