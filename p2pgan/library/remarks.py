"""What the command line says on stderr and a program must not miss, as Python's warnings."""

import itertools
import sys
import traceback
import warnings
from pathlib import Path

_PACKAGE = Path(__file__).parents[1]


def warn(line: str) -> None:
    """A `UserWarning` at the line that has called p2pgan; none for an empty text."""
    if line:
        files = (
            Path(frame.f_code.co_filename) for frame, _ in traceback.walk_stack(sys._getframe())
        )
        ours = [*itertools.takewhile(lambda file: file.is_relative_to(_PACKAGE), files)]
        warnings.warn(line.removeprefix("warning: "), stacklevel=len(ours) + 1)
