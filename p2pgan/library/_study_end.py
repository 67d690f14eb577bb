"""Withdraws a request to end a study."""

from pathlib import Path

from p2pgan.library.study import status
from p2pgan.study.folder import StudyFolder


def withdraw_end(path: Path) -> bool:
    """Drops a request of `end` that no process is there to sign; returns whether there was one."""
    folder = StudyFolder.open(path)
    if not folder.read("end.json", bool, False) or status(path)["is_running"]:
        return False
    folder.discard("end.json")
    return True
