"""Turns the command line's remarks into Python warnings, for callers of the library."""

import itertools
import sys
import traceback
import warnings
from pathlib import Path

from p2pgan.text.escaping import printable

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
