"""Tells a program what went wrong in a run that it has started."""

from typing import Final

from p2pgan.data.types import Say
from p2pgan.library.remarks import warn
from p2pgan.library.run import Run
from p2pgan.record._problems import warnings_of
from p2pgan.run.images import unheard

_REMARKS: Final = ("young", "lagging", "unknown_classes", "small_share")
"""The problems of many a short trial run. Sampling from such a run warns of what it lacks."""


def with_warnings(run: Run, remark: Say = unheard) -> Run:
    """Issues the warnings of a run that has just ended, and returns the run.

    Mere remarks go to `remark` instead.
    """
    problems = run.outcome.problems if run.outcome else []
    remarks = warnings_of(one for one in problems if one.code in _REMARKS)
    for line in run.summary["warnings"]:
        (remark if line in remarks else warn)(f"warning: {line}")
    if run.interrupted:
        warn(f"interrupted; what was trained so far is in {run.path}")
    return run
