"""A node's checkpoints and sample images, and how it resumes."""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from os import urandom
from pathlib import Path
from typing import Final

import msgspec
import numpy as np
from torch import Tensor

from p2pgan.data.sheets import png_sheet
from p2pgan.errors import CheckpointError
from p2pgan.files import Reached, inherit_privacy, is_file, unwatched, write_atomic
from p2pgan.gan.checkpoint import Checkpoint, Memory, about_of, encode, load
from p2pgan.gan.model import Model
from p2pgan.gan.sampler import stretched
from p2pgan.node.wire import NodeKeys
from p2pgan.pixels import ImagesU8
from p2pgan.plan.plan import Plan
from p2pgan.record.schema import RunOutcome, SamplesSaved, SiteChecked
from p2pgan.results.finished import is_result
from p2pgan.seeds import go_to, position


class SealedState(msgspec.Struct, frozen=True, kw_only=True):
    """The protocol's part of a checkpoint: the state machine's state and its random generators."""

    machine: bytes
    draws: tuple[str, ...]

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)


class WorkState(msgspec.Struct, frozen=True, kw_only=True):
    """The training part of a checkpoint apart from tensors: counters and random generator states.

    Its field `sealed` holds the serialized state of the protocol.
    """

    sealed: bytes
    streams: tuple[str, ...] = ()
    steps: int = 0
    """Adam's step count."""
    rounds: int = 0
    """Number of finished FL-GAN rounds."""
    memory: Memory = Memory()
    """A peer's training state, except Adam's moments, which are stored as tensors."""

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
    """The reason why the newest checkpoint was skipped; empty if it was used."""

    @classmethod
    def newest(cls, path: Path, model: Model) -> Resumption | None:
        """Reads the latest checkpoint, or the previous one if that fails; `None` if neither exists.

        Raises:
            CheckpointError: if checkpoints exist and none is usable.
        """
        if not is_file(path) and not is_file(previous_of(path)):
            return None
        try:
            return cls.read(path, model)
        except CheckpointError as error:
            try:
                return replace(cls.read(previous_of(path), model), passed_over=str(error))
            except CheckpointError:
                raise _with_way_out(error, path) from None

    @classmethod
    def read(cls, path: Path, model: Model) -> Resumption:
        """Reads one checkpoint.

        Raises:
            CheckpointError: if the file is missing or unusable.
        """
        return cls.of(path, load(path, model))

    @classmethod
    def of(cls, path: Path, checkpoint: Checkpoint) -> Resumption:
        """Decodes the training and protocol state in a checkpoint that is already in memory.

        Raises:
            CheckpointError: if the checkpoint lacks the state that is needed to resume.
        """
        try:
            kept = msgspec.msgpack.decode(checkpoint.state, type=WorkState)
            sealed = msgspec.msgpack.decode(kept.sealed, type=SealedState)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise CheckpointError(
                message="cannot resume from this checkpoint: it has weights but no training state",
                at=str(path),
                hint="start a new run; a node cannot resume from a simulation's or worker's file",
            ) from None
        return cls(path=path, checkpoint=checkpoint, kept=kept, sealed=sealed)


def _with_way_out(error: CheckpointError, path: Path) -> CheckpointError:
    """Adds a hint on how to start over to the error for an unreadable checkpoint."""
    files = " and ".join(str(file) for file in (path, previous_of(path)) if is_file(file))
    hints = [error.hint] if error.hint else []
    return error.changed(hint="; ".join([*hints, f"move {files} away to start over"]))


def previous_of(path: Path) -> Path:
    """Returns the path at which the previous checkpoint is kept."""
    return path.with_suffix(f".previous{path.suffix}")


def positions(streams: Sequence[np.random.Generator]) -> tuple[str, ...]:
    """Returns the state of each random generator as text, which `set_positions` can restore."""
    return tuple(map(position, streams))


def set_positions(streams: Sequence[np.random.Generator], kept: Sequence[str]) -> None:
    """Restores random generators to the states in `kept`, which `positions` returned.

    Raises:
        CheckpointError: if the saved states do not fit the generators.
    """
    try:
        for generator, where in zip(streams, kept, strict=True):
            go_to(generator, where)
    except ValueError:
        raise CheckpointError(
            message="the checkpoint's random generator states are damaged or do not fit this node",
            at="checkpoint",
            hint="resume with the settings and the version of p2pgan that wrote it",
        ) from None


COLUMNS: Final = 8
"""Number of images in each row of a sample sheet."""


def save_samples(
    plan: Plan, node: str, vector_P: Tensor, folder: Path, iterations: int
) -> SamplesSaved | None:
    """Saves a PNG grid of images under `folder/samples`, generated from fixed noise.

    `vector_P` holds the generator's flat weights. A failed write is ignored, since a missing
    picture should not stop the training.

    Returns:
        The record to log, or `None` if nothing was saved.
    """
    images_KCHW = plan.samples(vector_P, node)
    if images_KCHW is None:
        return None
    count = len(images_KCHW)
    columns = min(count, COLUMNS)
    sheet = png_sheet(stretched(images_KCHW.numpy(), plan.config.site.aspect), columns)
    try:
        path = _write(folder / "samples", iterations, sheet)
    except OSError:
        return None
    return SamplesSaved(path=str(path), iterations=iterations, count=count, columns=columns)


def _write(folder: Path, iterations: int, png: bytes) -> Path:
    """Writes a PNG file named after `iterations`, and returns its path.

    If a different picture already has that name, a number is appended. This happens because mixing
    changes the generator without advancing the iteration count.
    """
    folder.mkdir(parents=True, exist_ok=True)
    for number in itertools.count(1):
        path = folder / (f"{iterations}.png" if number == 1 else f"{iterations}-{number}.png")
        if not is_file(path):
            try:
                path.write_bytes(png)
            except OSError:  # a full disk leaves an empty file
                path.unlink(missing_ok=True)
                raise
            inherit_privacy(path)
            return path
        if path.read_bytes() == png:
            return path
    raise AssertionError("unreachable: the count is endless")


def write_checkpoint(path: Path, data: bytes, reached: Reached = unwatched) -> None:
    """Writes a checkpoint atomically and keeps the previous one.

    Raises:
        CheckpointError: if the write fails; existing files are left intact.
    """
    write_atomic(path, data, CheckpointError, previous=previous_of(path), reached=reached)


@dataclass(frozen=True, kw_only=True)
class NodePlace:
    """The id, keys and checkpoint files of a node, for the lifetime of one process."""

    node: str
    run: str
    checkpoint: Path
    boot: str
    """A random id that distinguishes this start of the node from all others."""
    resumption: Resumption | None = None
    """The checkpoint to resume from; `None` for a fresh start."""
    is_fresh: bool = False
    """Whether the user has begun a run with this start, and not asked to resume one."""
    random: Callable[[int], bytes] = urandom
    """The source of secret random bytes. The run's seed cannot serve, since all members know it."""
    keys: NodeKeys | None = None
    """The node's keys; with `None`, nodes trust the ids that callers claim."""
    write: Callable[[Path, bytes], None] = write_checkpoint
    """Writes a file atomically, or raises `CheckpointError`."""
    check: Callable[[], tuple[SiteChecked, ...]] = tuple
    """Checks the saved generator against the site's images, or raises `RecordError`."""
    check_samples: Callable[[ImagesU8], tuple[SiteChecked, ...]] = lambda _: ()
    """Does the same with samples of a generator that is elsewhere."""

    def save(self, checkpoint: Checkpoint, model: Model) -> Path:
        """Writes a checkpoint and returns its path.

        Raises:
            CheckpointError: if the write fails, unless the file already holds these networks as
                the run's result. An existing file is left intact.
        """
        try:
            self.write(self.checkpoint, encode(checkpoint, model))
        except CheckpointError:
            if not self._has_ended_with(checkpoint):
                raise
        return self.checkpoint

    def _has_ended_with(self, checkpoint: Checkpoint) -> bool:
        """Returns whether the node has resumed from a result, and has not changed it since."""
        header = about_of(self.checkpoint)
        if not (self.resumption and header and header.outcome):
            return False
        before = self.resumption.checkpoint
        return (
            is_result(msgspec.convert(header.outcome, RunOutcome))
            and before.iterations == checkpoint.iterations
            and before.generator.equal(checkpoint.generator)
        )

    def save_samples(self, plan: Plan, vector_P: Tensor, iterations: int) -> SamplesSaved | None:
        return save_samples(plan, self.node, vector_P, self.checkpoint.parent, iterations)
