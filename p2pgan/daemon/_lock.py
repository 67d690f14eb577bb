"""Finds out whether a daemon holds the lock of its node."""

import os

from p2pgan.record.rundir import RunDirectory

try:
    import fcntl
except ImportError:  # Windows has no `flock`, so folders are not locked there
    fcntl = None  # type: ignore[assignment]


def is_locked(directory: RunDirectory, node: str) -> bool:
    """Returns whether a process holds `node_lock`. Asking does not keep any from taking it."""
    if fcntl is not None:
        try:
            folder = os.open(directory.node_events(node).parent, os.O_RDONLY)
            try:
                fcntl.flock(folder, fcntl.LOCK_SH | fcntl.LOCK_NB)
            finally:
                os.close(folder)
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False
