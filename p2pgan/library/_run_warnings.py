"""Tells a program what went wrong in a run that it has started."""

from p2pgan.library.remarks import warn
from p2pgan.library.run import Run


def with_warnings(run: Run) -> Run:
    """Issues the warnings of a run that has just ended, and returns the run."""
    for line in run.summary["warnings"]:
        warn(line)
    if run.interrupted:
        warn(f"interrupted; what was trained so far is in {run.path}")
    return run
