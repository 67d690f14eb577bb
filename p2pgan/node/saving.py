"""A node's files: checkpoints and resuming from them, sample images, and the privacy ledger."""

import itertools
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from os import urandom
from pathlib import Path
from typing import Final

import msgspec
import numpy as np
from torch import Tensor

from p2pgan import optional
from p2pgan.compression.formats import numbers, words
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.files import Reached, unwatched, write_atomic
from p2pgan.gan.checkpoint import Checkpoint, Memory, encode, load
from p2pgan.gan.models import Model
from p2pgan.node.wire import NodeKeys
from p2pgan.record.schema import SamplesSaved
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.seeds import go_to, position

# -- resuming --------------------------------------------------------------------------------------


class SealedState(msgspec.Struct, frozen=True, kw_only=True):
    """The loop's part of a checkpoint: the machine's state and its streams' positions."""

    machine: bytes
    draws: tuple[str, ...]

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


class WorkState(msgspec.Struct, frozen=True, kw_only=True):
    """The work's part of a checkpoint: its streams' positions and its counters."""

    sealed: bytes
    streams: tuple[str, ...] = ()
    steps: int = 0
    """Adam's step count."""
    rounds: int = 0
    """FL-GAN's finished rounds."""
    memory: Memory = Memory()
    """A peer's training state, except the moments, which are stored as tensors."""

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


@dataclass(frozen=True, kw_only=True)
class Resumption:
    """A checkpoint that a node resumes from."""

    path: Path
    checkpoint: Checkpoint
    kept: WorkState
    sealed: SealedState
    passed_over: str = ""
    """Why the newest checkpoint was skipped, if it was."""

    @classmethod
    def newest(cls, path: Path, model: Model) -> "Resumption | None":
        """Reads the latest checkpoint, or the previous one if that fails; `None` if neither exists.

        Raises:
            CheckpointError: if checkpoints exist and none is usable.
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
        """Reads one checkpoint.

        Raises:
            CheckpointError: if the file is missing or unusable.
        """
        return cls.of(path, load(path, model))

    @classmethod
    def of(cls, path: Path, checkpoint: Checkpoint) -> "Resumption":
        """Decodes the state in a checkpoint, which need not be on disk.

        Raises:
            CheckpointError: if it holds no node's state.
        """
        try:
            kept = msgspec.msgpack.decode(checkpoint.state, type=WorkState)
            sealed = msgspec.msgpack.decode(kept.sealed, type=SealedState)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            raise CheckpointError(
                expected="a checkpoint to go on from",
                got="one without a node's state",
                at=str(path),
                hint="simulations and workers do not keep what a daemon goes on from",
            ) from None
        return cls(path=path, checkpoint=checkpoint, kept=kept, sealed=sealed)


def _with_way_out(error: CheckpointError, path: Path) -> CheckpointError:
    """Adds the hint for a node without a readable checkpoint."""
    there = " and ".join(str(file) for file in (path, previous_of(path)) if file.is_file())
    hints = [error.hint] if error.hint else []
    return error.changed(hint="; ".join([*hints, f"move {there} away to begin anew"]))


def previous_of(path: Path) -> Path:
    """The path of the checkpoint before this one."""
    return path.with_suffix(f".previous{path.suffix}")


def positions(streams: Sequence[np.random.Generator]) -> tuple[str, ...]:
    """The positions of random streams."""
    return tuple(map(position, streams))


def set_positions(streams: Sequence[np.random.Generator], kept: Sequence[str]) -> None:
    """Restores the positions of random streams.

    Raises:
        CheckpointError: if the positions do not fit the streams.
    """
    try:
        for generator, where in zip(streams, kept, strict=True):
            go_to(generator, where)
    except ValueError:
        raise CheckpointError(
            expected=f"the positions of {len(streams)} streams", got="others", at="checkpoint"
        ) from None


# -- sample images ---------------------------------------------------------------------------------

COLUMNS: Final = 8
"""Images in a row."""


def save_samples(
    design: RunPlan, node: str, vector_P: Tensor, folder: Path, iterations: int
) -> SamplesSaved | None:
    """Writes a sheet of a generator's images for fixed noise under `folder/samples`.

    A failed write is ignored, since a picture is worth less than the training.

    Returns:
        The record to log; `None` if nothing was saved.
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
    """Writes without overwriting: mixing can change a generator at the same iteration."""
    folder.mkdir(parents=True, exist_ok=True)
    for number in itertools.count(1):
        path = folder / (f"{iterations}.png" if number == 1 else f"{iterations}-{number}.png")
        if not path.exists():
            path.write_bytes(png)
            return path
        if path.read_bytes() == png:
            return path
    raise AssertionError("numbers have no end")


# -- the privacy ledger ----------------------------------------------------------------------------
#
# A killed node may have sent results that it had not saved. Resuming from its checkpoint would
# forget those steps and overstate its privacy. So steps are booked on disk in advance, and a save
# returns the unused ones.

AHEAD: Final = 200
"""The most iterations booked at a time. A node that is killed pays for those that it did not make;
each booking waits for the disk."""

NAME: Final = "privacy.json"


def ledger_beside(checkpoint: Path) -> Path:
    """The path of the ledger that belongs to a checkpoint."""
    return checkpoint.parent / NAME


class Ledger:
    """The privacy that one node has spent over all its starts."""

    def __init__(self, experiment: Experiment, node: str, path: Path) -> None:
        """Continues the ledger at `path`, if there is one.

        Raises:
            CheckpointError: if it cannot be read.
        """
        self._path, self._delta = path, experiment.config.privacy.delta
        self._price, self._shard = experiment.price, experiment.units(node)
        self._before, self.is_once = read_ledger(path), self._price.is_once
        self._used = self._booked = 0
        total, budget = experiment.config.iterations, experiment.config.privacy.budget
        self._budget = budget or self._price.epsilon(self._shard, total) * (1 + 1e-9)
        self._ahead = min(AHEAD, total // 50)
        self.left = bisect_right(range(1, 2**40), self._budget, key=self._after)
        """The iterations that the budget still covers. Without one, it is the cost of the run."""

    def _after(self, iterations: int) -> float:
        return optional.privacy.epsilon([*self._before, self._spending(iterations)], self._delta)

    def once(self, release: Tensor) -> Tensor:
        """Returns the statistics that an earlier start has released, or else books and keeps these.

        Raises:
            CheckpointError: if the earlier ones are lost.
        """
        path = self._path.with_name("released.bin")
        if not self._before:
            write_atomic(path, words(release), CheckpointError)
            self.spend(1)
            self._before, self._used, self._booked = read_ledger(self._path), 0, 0
        if not path.is_file() or path.stat().st_size != 4 * len(release):
            message, hint = "the released statistics are lost", "new ones would spend ε again"
            raise CheckpointError(message=message, at=str(path), hint=hint)
        return numbers(path.read_bytes())

    def spend(self, iterations: int) -> None:
        """Books iterations before they are made.

        Raises:
            CheckpointError: if the write fails; unbooked steps must not happen.
            ConfigError: if the budget does not cover them.
        """
        if iterations > self.left:
            hint = "`--resume` with a larger `privacy.budget` grants more"
            message = f"the privacy budget of ε = {self._budget:.3g} is spent"
            raise ConfigError(message=message, at=str(self._path), hint=hint)
        self._used, self.left = self._used + iterations, self.left - iterations
        if self._used > self._booked:
            self._book(self._used + min(self._ahead, self.left))

    def settle(self) -> None:
        """Returns unused bookings; raises as `spend`."""
        if self._booked > self._used:
            self._book(self._used)

    @property
    def epsilon(self) -> float:
        """ε of all iterations that may have been made."""
        return self._after(self._used)

    def _book(self, iterations: int) -> None:
        entries = [*self._before, self._spending(iterations)]
        write_atomic(self._path, msgspec.json.encode(entries), CheckpointError)
        self._booked = iterations

    def _spending(self, iterations: int) -> "optional.privacy.Spending":
        return self._price.spending(self._shard, iterations)


def ledger_of(design: RunPlan, node: str, checkpoint: Path) -> Ledger | None:
    """A node's ledger; `None` without differential privacy or without images.

    Raises:
        CheckpointError: if there is one that cannot be read.
    """
    if not design.config.privacy.is_on and (path := ledger_beside(checkpoint)).is_file():
        message = "this node has trained with differential privacy, and cannot go on without"
        raise CheckpointError(message=message, at=str(path), hint="leave out `privacy.noise=0`")
    if not design.config.privacy.is_on or not isinstance(design, Experiment):
        return None
    return Ledger(design, node, ledger_beside(checkpoint))


def read_ledger(path: Path) -> "list[optional.privacy.Spending]":
    """The entries of a ledger; empty if the file is missing.

    Raises:
        CheckpointError: if it cannot be read.
    """
    if not path.is_file():
        return []
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[optional.privacy.Spending])
    except (OSError, msgspec.DecodeError) as error:
        raise CheckpointError(
            expected="what the images of this node were used for",
            got=str(error),
            at=str(path),
            hint="without it nobody knows how private they still are; begin anew elsewhere",
        ) from None


def write_checkpoint(path: Path, data: bytes, reached: Reached = unwatched) -> None:
    """Writes a checkpoint atomically and keeps the previous one.

    Raises:
        CheckpointError: if the disk refuses; the files that were there stay.
    """
    write_atomic(path, data, CheckpointError, previous=previous_of(path), reached=reached)


@dataclass(frozen=True, kw_only=True)
class NodePlace:
    """A node's identity, keys and files for one start."""

    node: str
    run: str
    checkpoint: Path
    boot: str
    """Tells this start of the node from all others."""
    resumption: Resumption | None = None
    """`None` for a fresh start."""
    random: Callable[[int], bytes] = urandom
    """The source of secret bytes; all members know the run's seed."""
    keys: NodeKeys | None = None
    """`None`: nodes trust the ids that callers claim."""
    write: Callable[[Path, bytes], None] = write_checkpoint
    """Writes a file atomically, or raises `CheckpointError`."""

    def save(self, checkpoint: Checkpoint, model: Model) -> Path:
        """Writes a checkpoint and returns its path.

        Raises:
            CheckpointError: if the disk refuses; the file that was there stays.
        """
        self.write(self.checkpoint, encode(checkpoint, model))
        return self.checkpoint

    def save_samples(
        self, design: RunPlan, vector_P: Tensor, iterations: int
    ) -> SamplesSaved | None:
        return save_samples(design, self.node, vector_P, self.checkpoint.parent, iterations)
