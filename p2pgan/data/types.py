"""Type aliases shared by the data modules."""

from collections.abc import Callable

import numpy as np
import numpy.typing as npt

ImagesU8 = npt.NDArray[np.uint8]
Labels = npt.NDArray[np.int64]
Indices = npt.NDArray[np.int64]

Say = Callable[[str], None]
"""Prints a line on the image owner's terminal; it may name files."""


def silent(line: str) -> None:
    """Discards a line for the user."""
