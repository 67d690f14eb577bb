"""The file that a simulation in lockstep resumes from: its whole state between two rounds.

A ZIP archive without compression, written and read piece by piece: `head`, and `RANK/NUMBER` for
the pieces of every process (`p2pgan.gan.serialisation`).
"""

import hashlib
import itertools
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Literal
from zipfile import ZIP_STORED, BadZipFile, ZipFile, ZipInfo

import msgspec
import numpy as np

from p2pgan.errors import CheckpointError
from p2pgan.files import made_whole
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment


class Head(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies the run, and describes its directory at the time of the snapshot."""

    format: Literal[1] = 1
    ranks: int
    data: str
    """`data_digest` of the run."""
    records: int
    """Number of records in the log."""
    wall_s: float
    samples: list[str]
    """`sample_files` so far."""


def data_digest(experiment: Experiment) -> str:
    """A digest of the training images, the shards and the overlay."""
    digest = hashlib.sha256(repr(experiment.overlay.neighbor_indices()).encode())
    data = experiment.dataset
    for array in (*experiment.shards.values(), data.images, data.labels):
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


def sample_files(directory: RunDirectory) -> list[str]:
    """Paths of the sample images saved so far, relative to the run directory."""
    found = directory.path.glob("nodes/*/samples/[0-9]*.png")
    return sorted(path.relative_to(directory.path).as_posix() for path in found)


def write(directory: RunDirectory, head: Head, pieces: Iterable[tuple[str, bytes]]) -> None:
    """Writes the snapshot atomically.

    Raises:
        CheckpointError: if the disk refuses.
    """
    with made_whole(directory.state, CheckpointError) as part, ZipFile(part, "w") as archive:
        for name, data in itertools.chain([("head", msgspec.json.encode(head))], pieces):
            archive.writestr(ZipInfo(name), data)


@contextmanager
def opened(
    directory: RunDirectory, experiment: Experiment, rank: int, ranks: int
) -> Iterator[tuple[Head, Iterator[bytes]]]:
    """The head, and the pieces of one rank.

    Raises:
        CheckpointError: if the state is missing, damaged or of another run; also in the block.
    """
    at, way_out = str(directory.state), "`--from CHECKPOINT` begins a new run with saved networks"
    if not directory.state.is_file():
        raise CheckpointError(
            expected="the state of the simulation",
            got="no file",
            at=at,
            hint=f"comparisons and runs of earlier versions may have none; {way_out}",
        )
    try:
        with ZipFile(directory.state) as archive:
            if any(entry.compress_type != ZIP_STORED for entry in archive.infolist()):
                raise BadZipFile("compressed entries")
            head = msgspec.json.decode(archive.read("head"), type=Head)
            if head.ranks != ranks:
                expected = f"as many processes as before, {head.ranks}"
                raise CheckpointError(expected=expected, got=f"`{ranks}`", at=at)
            if head.data != data_digest(experiment):
                expected = "the images, shards and overlay that the run began with"
                raise CheckpointError(expected=expected, got="others", at=at, hint=way_out)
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
            expected="a readable state of this run", got=f"`{error}`", at=at, hint=way_out
        ) from None
