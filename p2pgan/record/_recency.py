"""Tells whether a run's summary is as recent as its logs."""

from pathlib import Path
from typing import Final

from p2pgan.record.rundir import Log, RunDirectory, event_files

LAST_WORDS_S: Final = 10.0
"""Records may follow the summary for this long; later ones mean that the run was resumed."""


def is_summed_up(log: Log) -> bool:
    """Returns whether a run has ended by writing `summary.json`, and has not been resumed since."""
    if not isinstance(log, RunDirectory) or not log.summary.is_file():
        return False
    return last_written_s(log) <= log.summary.stat().st_mtime + LAST_WORDS_S


def last_written_s(log: Log) -> float:
    """Returns when a run last wrote to its log or, while it has none, to its folder."""
    return max(map(_written_s, event_files(log) or [Path(str(log))]))


def _written_s(log: Path) -> float:
    """Returns a log file's modification time, or its folder's if the file is just being rotated."""
    try:
        return log.stat().st_mtime
    except FileNotFoundError:
        return log.parent.stat().st_mtime
