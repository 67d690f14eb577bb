"""Finds out whether a daemon holds the lock of its node."""

from p2pgan._system.locks import is_in_use
from p2pgan.record.rundir import RunDirectory


def is_locked(directory: RunDirectory, node: str) -> bool:
    """Returns whether a process holds `node_lock`. Asking does not keep any from taking it."""
    return is_in_use(directory.node_events(node).parent)
