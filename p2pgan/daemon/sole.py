"""Locks a node's folder."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from p2pgan.errors import RecordError
from p2pgan.record.reader import skimmed
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted

try:
    import fcntl
except ImportError:  # Windows: there it is up to the user
    fcntl = None  # type: ignore[assignment]


@contextmanager
def sole(directory: RunDirectory, node: str) -> Iterator[None]:
    """Locks a node's folder: two processes would share a log and overwrite each other's
    checkpoints.

    The kernel releases the lock when the process dies, but not while it is frozen. Locking the
    folder itself needs no file, so it works on a full disk. A file system without locks is not
    protected.

    Raises:
        RecordError: if another process holds the lock.
    """
    folder = directory.node_events(node).parent
    held: int | None = None
    if fcntl is not None:
        with suppress(OSError):  # the next write reports the problem
            folder.mkdir(parents=True, exist_ok=True)
            held = os.open(folder, os.O_RDONLY)
    try:
        if held is not None:
            _lock(held, directory, node)
        yield
    finally:
        if held is not None:
            os.close(held)


def _lock(held: int, directory: RunDirectory, node: str) -> None:
    try:
        fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        pid = _latest_pid(directory, node)
        raise RecordError(
            expected=f"no other process that is node `{node}` of the run",
            got="one" if pid is None else f"one, by its log process {pid}",
            at=str(directory.node_events(node).parent),
            hint="stop it first; one that is frozen ends when it is killed (`kill -9 PID`)",
        ) from None
    except OSError:  # a file system without locks
        pass


def _latest_pid(directory: RunDirectory, node: str) -> int | None:
    """The process id of the latest start in a node's log."""
    pid = None
    with suppress(RecordError):
        for record in skimmed([directory.node_events(node)]):
            if isinstance(record.body, NodeStarted):
                pid = record.body.pid
    return pid
