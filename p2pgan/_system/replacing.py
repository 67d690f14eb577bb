"""Replaces a file that another program may have open."""

import sys
import time
from pathlib import Path
from typing import Final

_ATTEMPTS: Final = 200
_AGAIN_S: Final = 0.05


def replace_file(source: Path, target: Path) -> None:
    """Renames `source` to `target` in one step, whether or not that exists.

    Windows refuses while a reader, such as the dashboard or a virus scanner, has either file open.
    It gets ten seconds to close it.

    Raises:
        OSError: if the file cannot be replaced.
    """
    for _ in range(_ATTEMPTS if sys.platform == "win32" else 0):
        try:
            source.replace(target)
        except PermissionError:
            time.sleep(_AGAIN_S)
        else:
            return
    source.replace(target)
