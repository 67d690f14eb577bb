"""Provides file locks that are released when their process ends."""

from typing import IO

from p2pgan._system import locks
from p2pgan.errors import RecordError


def try_lock(file: IO[bytes]) -> bool:
    """Locks a file until it is closed. Returns `False` at once if another process holds the lock.

    Raises:
        RecordError: on a file system without locks.
    """
    try:
        return locks.take(file.fileno())
    except OSError as error:
        raise RecordError(
            message=f"the file system does not support locks: {error.strerror or error}",
            at=str(file.name),
            hint="point `--out` to another file system, or mount Lustre with the option `flock`",
        ) from None
