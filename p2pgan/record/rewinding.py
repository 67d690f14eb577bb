"""Setting a simulation's log back to where it stood, while no other process writes it."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from p2pgan.errors import RecordError
from p2pgan.files import made_whole
from p2pgan.record.parts import Lines, latest_part, old_parts


def rewind(log: Path, records: int) -> None:
    """Truncates a log to its first `records` records.

    Raises:
        RecordError: if it has fewer, or the disk refuses.
    """
    latest = latest_part(log)
    with made_whole(log, RecordError) as new, new.open("wb") as file:
        part, size = _end_of(log, records)
        lines = Lines(log, after=part)
        while (left := size - file.tell()) and (chunk := lines.take()):
            file.write(chunk.lines[:left])
    while later := [path for number, path in old_parts(log).items() if number > part]:
        later[-1].unlink()
    if latest != log:
        latest.unlink()


def _end_of(log: Path, records: int) -> tuple[int, int]:
    """The position after that many records: the last complete part, and the offset in the next."""
    lines, left = Lines(log), records
    numbers = {path: number for number, path in old_parts(log).items()}
    for chunk in iter(lines.take, None):
        if left <= chunk.number:
            part = numbers.get(chunk.path, max(numbers.values(), default=0) + 1) - 1
            return part, lines.offset - len(chunk.lines.split(b"\n", left)[-1])
        left -= chunk.number
    raise RecordError(
        expected=f"the log as the run left it, with {records:,} records or more",
        got=f"{records - left:,}",
        at=str(log),
        hint="begin a new run with its networks: `--from CHECKPOINT`",
    )


@contextmanager
def exclusive(run: Path) -> Iterator[None]:
    """Locks a run directory for one simulation, if the system has locks.

    Raises:
        RecordError: if another holds it.
    """
    with ExitStack() as stack:
        if sys.platform != "win32":
            import fcntl

            try:
                folder = os.open(run, os.O_RDONLY)
                stack.callback(os.close, folder)
                fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                stack.callback(fcntl.flock, folder, fcntl.LOCK_UN)  # forks share the lock
            except BlockingIOError:
                raise RecordError(
                    expected="a simulation that has stopped",
                    got="one that is running",
                    at=str(run),
                    hint="stop it first, with Ctrl-C or SIGTERM",
                ) from None
            except OSError:  # a file system without locks
                pass
        yield
