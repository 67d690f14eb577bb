"""Provides file locks that are released when their process ends."""

import errno
import sys
from typing import IO

from p2pgan.errors import RecordError


def try_lock(file: IO[bytes]) -> bool:
    """Locks a file until it is closed. Returns `False` at once if another process holds the lock.

    Raises:
        RecordError: on a file system without locks.
    """
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            import fcntl  # here, since Windows has none

            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        if error.errno in (errno.ENOLCK, errno.ENOSYS, errno.EOPNOTSUPP):
            raise RecordError(
                message=f"the file system does not support locks: {error.strerror or error}",
                at=str(file.name),
                hint="point `--out` to another file system, or mount Lustre with the option "
                "`flock`",
            ) from None
        return False
    return True
