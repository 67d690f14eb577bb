"""A node's place in a run."""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from os import urandom
from pathlib import Path
from typing import Final

import msgspec
import numpy as np
from torch import Tensor

from p2pgan.data.picture import png_sheet
from p2pgan.errors import CheckpointError
from p2pgan.files import Reached, unwatched, write_atomic
from p2pgan.gan.checkpoint import Checkpoint, Memory, encode, load
from p2pgan.gan.models import Model
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.node.sending import Keys as Keys
from p2pgan.record.schema import SamplesSaved
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.seeds import go_to, position

# --------------------------------------------------------------------------------------------------
# What a node keeps beside its networks, so that it can be started again where it was.


class Sealed(msgspec.Struct, frozen=True, kw_only=True):
    """What the loop keeps: the machine's state, and where the streams that it draws from stand."""

    machine: bytes
    draws: tuple[str, ...]

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


class Kept(msgspec.Struct, frozen=True, kw_only=True):
    """What the work keeps on top: where its own streams stand, and its counters."""

    sealed: bytes
    streams: tuple[str, ...] = ()
    steps: int = 0
    """Of Adam."""
    rounds: int = 0
    """Means made."""
    memory: Memory = Memory()
    """What a peer's training goes on from, less the moments, which are tensors."""

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


@dataclass(frozen=True, kw_only=True)
class Resumption:
    """A checkpoint that a node goes on from."""

    path: Path
    checkpoint: Checkpoint
    kept: Kept
    sealed: Sealed
    passed_over: str = ""
    """Why it is not the newest; empty: it is."""

    @classmethod
    def newest(cls, path: Path, model: Model) -> "Resumption | None":
        """What was saved last, or before that, if the last file cannot be read; `None`: nothing.

        Raises:
            CheckpointError: if something was saved, and nobody can go on from it.
        """
        if not path.is_file() and not previous_of(path).is_file():
            return None
        try:
            return cls.read(path, model)
        except CheckpointError as error:
            try:
                return replace(cls.read(previous_of(path), model), passed_over=str(error))
            except CheckpointError:
                raise _with_way_out(error, path) from None

    @classmethod
    def read(cls, path: Path, model: Model) -> "Resumption":
        """What was saved there.

        Raises:
            CheckpointError: if there is no such file, or nobody can go on from it.
        """
        return cls.of(path, load(path, model))

    @classmethod
    def of(cls, path: Path, checkpoint: Checkpoint) -> "Resumption":
        """What was saved, or is to be gone on from as if it had been.

        Raises:
            CheckpointError: if nobody can go on from it.
        """
        try:
            kept = msgspec.msgpack.decode(checkpoint.state, type=Kept)
            sealed = msgspec.msgpack.decode(kept.sealed, type=Sealed)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise CheckpointError(
                expected="a checkpoint to go on from",
                got="one without a node's state",
                at=str(path),
                hint="simulations and workers do not keep what a daemon goes on from",
            ) from None
        return cls(path=path, checkpoint=checkpoint, kept=kept, sealed=sealed)


def _with_way_out(error: CheckpointError, path: Path) -> CheckpointError:
    """The error with what to do where nothing that was saved can be read."""
    there = " and ".join(str(file) for file in (path, previous_of(path)) if file.is_file())
    hints = [error.hint] if error.hint else []
    return CheckpointError(
        expected=error.expected,
        got=error.got,
        at=error.at,
        hint="; ".join([*hints, f"move {there} away to begin anew"]),
    )


def previous_of(path: Path) -> Path:
    """Where the checkpoint is that was saved before the one at this path."""
    return path.with_suffix(f".previous{path.suffix}")


def positions(streams: Sequence[np.random.Generator]) -> tuple[str, ...]:
    """Where streams stand."""
    return tuple(map(position, streams))


def set_positions(streams: Sequence[np.random.Generator], kept: Sequence[str]) -> None:
    """Sets streams to where they stood.

    Raises:
        CheckpointError: if it is not one position for each.
    """
    try:
        for generator, where in zip(streams, kept, strict=True):
            go_to(generator, where)
    except ValueError:
        raise CheckpointError(
            expected=f"the positions of {len(streams)} streams", got="others", at="checkpoint"
        ) from None


# --------------------------------------------------------------------------------------------------
# Images that a node's generator makes on its way, in small files beside its checkpoint.

COLUMNS: Final = 8
"""Images in a row."""


def save_samples(
    design: RunPlan, node: str, vector_P: Tensor, folder: Path, iterations: int
) -> SamplesSaved | None:
    """Writes what a node's generator makes of the noise that is always the same.

    A picture is worth less than the training: what the disk refuses is left out.

    Args:
        design: what is run.
        node: whose generator it is.
        vector_P: the generator.
        folder: the node's, where its checkpoint lies.
        iterations: of the node so far, which name the file.
    Returns:
        What the log says of it; `None`: the node saves none.
    """
    images_KCHW = design.samples(vector_P, node)
    if images_KCHW is None:
        return None
    count = len(images_KCHW)
    columns = min(count, COLUMNS)
    try:
        path = _write(folder / "samples", iterations, png_sheet(images_KCHW.numpy(), columns))
    except OSError:
        return None
    return SamplesSaved(path=str(path), iterations=iterations, count=count, columns=columns)


def _write(folder: Path, iterations: int, png: bytes) -> Path:
    """Where it is now: networks change without training as well, and what was saved stays."""
    folder.mkdir(parents=True, exist_ok=True)
    for number in itertools.count(1):
        path = folder / (f"{iterations}.png" if number == 1 else f"{iterations}-{number}.png")
        if not path.exists():
            path.write_bytes(png)
            return path
        if path.read_bytes() == png:
            return path
    raise AssertionError("numbers have no end")


# --------------------------------------------------------------------------------------------------
# What the images of a node's shard have been used for, on the disk before it happens.
#
# A node that is killed may have sent what it had not saved. Going on from its checkpoint it would
# forget steps of which others have seen the result, and promise more privacy than there is. So
# steps are booked ahead, some at a time, and who saves gives back what was not used.

AHEAD: Final = 200
"""Iterations that are booked at a time. A node that is killed pays for those that it did not make;
each booking waits for the disk."""

NAME: Final = "privacy.json"


def ledger_beside(checkpoint: Path) -> Path:
    """Where the ledger of a node lies, by where its networks do."""
    return checkpoint.with_name(NAME)


class Ledger:
    """What one node has spent, all its starts together."""

    def __init__(self, experiment: Experiment, node: str, path: Path) -> None:
        """Goes on with what is there.

        Raises:
            CheckpointError: if it cannot be read.
        """
        self._path, self._delta = path, experiment.config.privacy.delta
        self._price, self._shard = experiment.price, len(experiment.shards[node])
        self._before = read(path)
        self._used = self._booked = 0

    def spend(self, iterations: int) -> None:
        """To be called before so many iterations.

        Raises:
            CheckpointError: if the disk refuses: what nobody counts must not happen.
        """
        self._used += iterations
        if self._used > self._booked:
            self._book(self._used + AHEAD)

    def settle(self) -> None:
        """Gives back what is booked and was not used; raises as `spend`."""
        if self._booked > self._used:
            self._book(self._used)

    @property
    def epsilon(self) -> float:
        """ε of all iterations that were made, as far as anybody knows."""
        return epsilon([*self._before, self._spending(self._used)], self._delta)

    def _book(self, iterations: int) -> None:
        entries = [*self._before, self._spending(iterations)]
        write_atomic(self._path, msgspec.json.encode(entries), CheckpointError)
        self._booked = iterations

    def _spending(self, iterations: int) -> Spending:
        return self._price.spending(self._shard, iterations)


def ledger_of(design: RunPlan, node: str, checkpoint: Path) -> Ledger | None:
    """A node's ledger; `None`: nothing is private, or nobody has images.

    Raises:
        CheckpointError: if there is one that cannot be read.
    """
    if not design.config.privacy.is_on or not isinstance(design, Experiment):
        return None
    return Ledger(design, node, ledger_beside(checkpoint))


def read(path: Path) -> list[Spending]:
    """What a ledger says; empty: there is none.

    Raises:
        CheckpointError: if it cannot be read.
    """
    if not path.is_file():
        return []
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[Spending])
    except (OSError, msgspec.DecodeError) as error:
        raise CheckpointError(
            expected="what the images of this node were used for",
            got=str(error),
            at=str(path),
            hint="without it nobody knows how private they still are; begin anew elsewhere",
        ) from None


def write_checkpoint(path: Path, data: bytes, reached: Reached = unwatched) -> None:
    """Writes a file of a checkpoint to the disk, all of it or nothing; the one before is kept.

    Raises:
        CheckpointError: if the disk refuses; the files that were there stay.
    """
    write_atomic(path, data, CheckpointError, previous=previous_of(path), reached=reached)


@dataclass(frozen=True, kw_only=True)
class NodePlace:
    """Who a node is, and where it keeps what it has learned."""

    node: str
    run: str
    checkpoint: Path
    """Where its networks are saved."""
    boot: str
    """Tells this start of the node from all others."""
    resumption: Resumption | None = None
    """What it goes on from; `None`: it begins."""
    random: Callable[[int], bytes] = urandom
    """So many bytes that nobody can foresee, for secrets: the run's seed is known to all."""
    keys: Keys | None = None
    """`None`: nodes have none, and believe who somebody says it is."""
    write: Callable[[Path, bytes], None] = write_checkpoint
    """Writes a file, all of it or nothing; raises `CheckpointError` if the disk refuses."""

    def save(self, checkpoint: Checkpoint, model: Model) -> Path:
        """Saves networks; where.

        Raises:
            CheckpointError: if the disk refuses; the file that was there stays.
        """
        self.write(self.checkpoint, encode(checkpoint, model))
        return self.checkpoint

    def save_samples(
        self, design: RunPlan, vector_P: Tensor, iterations: int
    ) -> SamplesSaved | None:
        """Saves images of the node's generator (`node.samples.save_samples`)."""
        return save_samples(design, self.node, vector_P, self.checkpoint.parent, iterations)
