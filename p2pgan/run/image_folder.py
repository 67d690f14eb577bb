"""Generated images as a folder of PNG files, with a subfolder for each class."""

from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.data.picture import png_sheet
from p2pgan.errors import RecordError
from p2pgan.files import made_whole
from p2pgan.gan.sampler import Sampler, Shares, even_shares

NAME_BYTES_MAX: Final = 200
"""Longest folder name; file systems take 255 bytes."""


def shares(names: tuple[str, ...], count: int, label: int | None) -> Shares:
    """Splits `count` evenly over the named classes, or gives all of it to `label`."""
    if label is not None or not names:
        return {label: count}
    return dict(enumerate(even_shares(count, len(names))))


def folder_names(classes: tuple[str, ...]) -> tuple[str, ...]:
    """The class names, or their numbers if any name is unsafe as a folder's: peers may have chosen
    them."""
    folded = {name.casefold() for name in classes}
    if len(folded) == len(classes) and all(map(_names_folder, classes)):
        return classes
    return tuple(map(str, range(len(classes))))


def _names_folder(name: str) -> bool:
    is_plain = name.isprintable() and not set(name) & set('/\\:*?"<>|') and name.strip(" .") == name
    return is_plain and 0 < len(name.encode()) <= NAME_BYTES_MAX


def write_folder(sampler: Sampler, wanted: Shares, out: Path, made: Callable[[int], None]) -> None:
    """Writes generated images into `out` in batches, and reports each batch's size to `made`.

    A new folder is there once it is complete. In one that has something in it, files of the same
    names are replaced, and others stay.

    Raises:
        CheckpointError: if a generator has diverged.
        RecordError: if the disk refuses.
    """
    digits = len(str(max(wanted.values()) - 1))
    names = folder_names(sampler.class_names)
    written = Counter[int | None]()
    with _place(out) as folder, ThreadPoolExecutor() as pool:
        for label, part in sampler.labelled(wanted):
            below = folder if label is None else folder / names[label]
            below.mkdir(parents=True, exist_ok=True)
            numbers = range(written[label], written[label] + len(part))
            list(pool.map(_write, (below / f"{number:0{digits}}.png" for number in numbers), part))
            written[label] += len(part)
            made(len(part))


def _write(path: Path, image_CHW: np.ndarray) -> None:
    path.write_bytes(png_sheet(image_CHW[None], 1))


@contextmanager
def _place(out: Path) -> Iterator[Path]:
    """Where to write: beside `out`, which gets its name at the end, or into what is there."""
    if not out.exists() or not any(out.iterdir()):
        with made_whole(out, RecordError, outlasts_power_cut=False) as folder:
            yield folder
        return
    try:
        yield out
    except OSError as refusal:
        raise RecordError(
            expected="room in a folder that can be written",
            got=refusal.strerror or str(refusal),
            at=str(out),
        ) from None
