"""Holds the rules by which a run reads images, allocates room for them, and reports progress."""

import errno
import hashlib
import math
import mmap
import os
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np

from p2pgan.config.image_form import Meaning, ReadingPlan
from p2pgan.errors import DataError
from p2pgan.pixels import ImagesU8
from p2pgan.system.limits import free_memory
from p2pgan.text.notes import PROGRESS, Say, unheard
from p2pgan.text.wording import bytes_text

_IN_MEMORY_BYTES: Final = 1 << 27
"""Image arrays larger than this are mapped to disk."""


class ChoiceError(DataError):
    """The user must make a choice, even if the run needs no labels."""


class Rules(NamedTuple):
    """The settings that control how images are read, mostly from the config section `site`."""

    fit: str = "crop"
    keep_masks: bool = False
    labels: str | None = None
    label_column: str | None = None
    patient_column: str | None = None
    needs_labels: bool = True
    """Whether the run needs labels. If not, ambiguous labels are dropped with a warning."""
    scratch: Path | None = None
    """The folder for image arrays too large for memory; `None` keeps them all in memory."""
    keep_blank: bool = False
    color: str = "auto"
    window: str = "auto"
    axis: str = "auto"
    channels: tuple[int, ...] = ()
    split: str = "auto"
    plan: ReadingPlan | None = None
    """The choices that all images share; `None` until they are derived."""
    is_private: bool = False
    """Whether nothing about how one image is read may depend on another image."""
    has_whole_files: bool = False
    """Whether the images of a file stay together, so that a private run may read it as one."""
    skip: tuple[str, ...] = ()
    together: str = "auto"
    least: int = 1
    """The patients that the choice of test images leaves to a site or class that has as many."""
    keeps_small: bool = False
    """Whether that choice also spares the smaller ones, because they are pooled."""
    spares_classes: bool = True
    """Whether the limit holds for each class, and not only for the whole site."""
    aspect: str | None = None
    units: str | None = None
    masks: bool = False
    """Whether each image is read with its mask."""
    mask_meaning: Meaning = Meaning()
    """What the values in the masks stand for. Without labels, each site has its own."""
    missing_masks: str = "refuse"
    burned_in_text: str = "ask"
    asks: bool = True
    """Whether a doubt stops the reading. It does not for a score or an audit of a stored run."""

    @property
    def decoding(self) -> str:
        """A short digest of the rules that decide a decoded file's pixels and notes."""
        rules = (self.window, self.axis, self.channels, str(self.plan or ""))
        about = repr((*rules, self.is_private and not self.has_whole_files))
        return hashlib.sha256(about.encode()).hexdigest()[:8]

    def ask(self, question: ChoiceError) -> None:
        """Raises `question`, unless the images have been trained on, so that it comes too late."""
        if self.asks:
            raise question

    @contextmanager
    def unless_unused(self, notes: list[str]) -> Iterator[None]:
        """Turns an error about labels into a warning in `notes`, if the run needs no labels."""
        try:
            yield
        except DataError as error:
            if self.needs_labels or isinstance(error, ChoiceError):
                raise
            notes.append(f"warning: the images are read without classes: {error}")


def _in_memory(shape: tuple[int, ...]) -> ImagesU8:
    """Allocates an array. Linux would grant too large a one, and kill the process that fills it."""
    size = math.prod(shape)
    if size > _IN_MEMORY_BYTES and (free := free_memory()) is not None and size > free:
        raise MemoryError
    return np.empty(shape, np.uint8)


def room_for(shape: tuple[int, ...], folder: Path | None = None) -> ImagesU8:
    """Allocates an uninitialized uint8 array for images.

    A large array is memory-mapped to a temporary file in `folder`, so that it can be paged out.

    Raises:
        DataError: if there is not enough memory or disk space.
    """
    size = math.prod(shape)
    try:
        if folder is None or size <= _IN_MEMORY_BYTES:
            return _in_memory(shape)
        with suppress(OSError):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not os.path.isdir(folder) or not os.access(folder, os.W_OK):
            return _in_memory(shape)  # the user is told that nothing is cached
        with tempfile.TemporaryFile(dir=folder) as file:
            file.truncate(size)
            mapped = mmap.mmap(file.fileno(), size)
            if hasattr(os, "posix_fallocate"):  # else a full disk would kill the process later
                os.posix_fallocate(file.fileno(), 0, size)
        return np.frombuffer(mapped, np.uint8).reshape(shape)
    except (MemoryError, OSError) as error:
        need = f"{shape[0]:,} images need {bytes_text(size)}"
        if isinstance(error, MemoryError) or error.errno == errno.ENOMEM:
            message = f"{need}, which is more memory than this process may use"
            hint = "raise the memory limit (`ulimit -v` or a job's), or use fewer or smaller images"
            raise DataError(message=message, at="the images", hint=hint) from None
        hint = "free some disk space, or set `XDG_CACHE_HOME` to a folder on another disk"
        message = f"{need} of disk space, which cannot be reserved: {error.strerror}"
        raise DataError(message=message, at=str(folder), hint=hint) from None


PROGRESS_S: Final = 10.0
"""Interval between progress lines."""


def with_progress[Item](
    items: Iterable[Item], total: int, verb: str, say: Say = unheard
) -> Iterator[Item]:
    """Yields the items, and reports their count to `PROGRESS`, or else to `say`."""
    say = PROGRESS.get() or say
    begun = reported = time.monotonic()
    for count, each in enumerate(items, start=1):
        yield each
        if (now := time.monotonic()) - reported >= PROGRESS_S:
            reported, left_s = now, (now - begun) / count * (total - count)
            left = f"{left_s / 60:.0f} min" if left_s > 90 else f"{left_s:.0f} s"
            say(f"{verb} {count:,} of {total:,} images, about {left} left")
