"""Images as NumPy arrays: those of a file, and one split of them with its labels."""

import zipfile
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.config.image_form import Levels
from p2pgan.data.archive import refuse_pointer_file
from p2pgan.errors import DataError
from p2pgan.pixels import ImagesU8

SUFFIXES: Final = (".npy", ".npz")


@dataclass(frozen=True, eq=False)
class ArrayPart:
    """The images of one split (training or test), with their labels and patient groups."""

    images: ImagesU8
    """`[M, C, H, W]`, C one of `CHANNELS`."""
    labels: Sequence[str]
    """The class name of each image; empty without classes."""
    patient_ids: Sequence[str] = ()
    """The group of each image, such as its patient; empty without groups."""
    is_test: bool | None = None
    """`None` if the file defines no split."""
    notes: Sequence[str] = ()
    """Warnings about the file."""
    source: npt.NDArray[Any] | None = None
    """The values behind `images`, if they had to be scaled. A run scales them by its plan."""
    levels: Sequence[Levels] = ()
    """The measure of each image in `source`."""
    masks: npt.NDArray[Any] | None = None
    """The images' masks as they were given; only a run with masks looks at them."""
    needs_masks: bool = False
    """Whether a program gave `masks` in the place of labels, which no other run may ignore."""


def arrays_of(path: Path, *, is_mapped: bool = False) -> dict[str, npt.NDArray[Any]]:
    """Reads all arrays of a file by name, without unpickling."""
    refuse_pointer_file(path)
    try:
        if path.suffix.lower() == ".npy":
            if is_mapped:
                return {"images": np.asarray(np.lib.format.open_memmap(path, mode="c"))}
            with path.open("rb") as file:
                return {"images": np.lib.format.read_array(file, allow_pickle=False)}
        arrays = {}
        with zipfile.ZipFile(path) as archive:
            for name in archive.namelist():
                if name.endswith(".npy"):
                    with archive.open(name) as member:
                        array = np.lib.format.read_array(member, allow_pickle=False)
                    arrays[name.removesuffix(".npy")] = array
        return arrays
    except (
        OSError,
        MemoryError,
        EOFError,
        ValueError,
        RuntimeError,
        zlib.error,
        zipfile.BadZipFile,
    ) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise DataError(
            message="cannot read the file as NumPy arrays (pickled objects are not allowed): "
            f"{reason.splitlines()[0] if reason else type(error).__name__}",
            at=str(path),
        ) from None
