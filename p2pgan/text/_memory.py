"""Recognizes the errors with which Python and the libraries say that memory has run out."""

import errno
import re
from typing import Final

from p2pgan.errors import ConfigError

_PHRASES: Final = re.compile(
    "can't allocate memory|not enough memory|out of memory|bad_alloc|failed to map segment", re.I
)
"""PyTorch raises a plain `RuntimeError`, and a library that does not fit an `ImportError`."""


def out_of_memory(error: BaseException) -> ConfigError | None:
    """Returns the error to show in place of `error` if memory has run out, and else `None`."""
    is_worded = isinstance(error, RuntimeError | ImportError | OSError) and _PHRASES.search(
        str(error)
    )
    is_numbered = isinstance(error, OSError) and error.errno == errno.ENOMEM
    if not (isinstance(error, MemoryError) or is_numbered or is_worded):
        return None
    return ConfigError(
        message="the command has run out of memory",
        at="this machine",
        hint="use smaller images or batches or fewer nodes, or give the process more memory",
    )
