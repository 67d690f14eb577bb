"""Tells users of the library what they should know: as notes of the logger, or as warnings."""

import itertools
import logging
import sys
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from pathlib import Path
from typing import Final

from p2pgan.text.escaping import printable


@lru_cache(maxsize=1024)
def note(text: str, at: str) -> None:
    """Logs a warning about how the file `at` was interpreted. A repeated warning is skipped."""
    logging.getLogger("p2pgan").warning("note: %s - at %s", printable(text), printable(at))


_PACKAGE = Path(__file__).parents[1]


def warn(line: str) -> None:
    """Issues a `UserWarning` at the line that called p2pgan, unless `line` is empty."""
    if line:
        files = (
            Path(frame.f_code.co_filename) for frame, _ in traceback.walk_stack(sys._getframe())
        )
        ours = [*itertools.takewhile(lambda file: file.is_relative_to(_PACKAGE), files)]
        warnings.warn(line.removeprefix("warning: "), stacklevel=len(ours) + 1)


def only_warnings(line: str) -> None:
    """Takes the lines about a run that shows no progress, and issues the warnings among them."""
    if line.startswith("warning: "):
        warn(printable(line))


Say = Callable[[str], None]
"""Prints a line on the image owner's terminal; it may name files."""


def unheard(line: str) -> None:
    """Discards a line for the user."""


PROGRESS: Final[ContextVar[Say | None]] = ContextVar("progress", default=None)


@contextmanager
def reading_progress(say: Say) -> Iterator[None]:
    """Within the `with` block, sends the progress messages of image reading to `say`.

    Warnings and other messages are not redirected.
    """
    token = PROGRESS.set(say)
    try:
        yield
    finally:
        PROGRESS.reset(token)
