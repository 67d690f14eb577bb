"""Runs a planned simulation with a progress bar, for commands and functions alike."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from p2pgan.api.paths import data_dir
from p2pgan.api.planning import Start
from p2pgan.api.progress import round_progress, stderr_lines, virtual_progress
from p2pgan.api.remarks import only_warnings, warn
from p2pgan.api.run import Run
from p2pgan.api.tracking import Tracking
from p2pgan.data.types import Say
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.images import unheard
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import RunDirectory

if TYPE_CHECKING:
    from p2pgan.sim.lockstep.simulation import Simulation
    from p2pgan.sim.output import Finished
    from p2pgan.sim.parallel.ranks import Ranks


def simulated(
    start: Start,
    out: Path | RunDirectory | None,
    tracking: Tracking | None = None,
    is_shown: bool = True,
    ranks: "Ranks | None" = None,
    watch: "Callable[[Simulation], None]" = lambda simulation: None,
) -> "Finished":
    """Runs a plan in lockstep or in virtual time, with a progress bar if it `is_shown`.

    Args:
        out: the path for a new run, or a `RunDirectory` to resume.
        watch: is called after every round in lockstep.
    """
    plan = start.plan
    if isinstance(plan, Experiment) and (ranks is None or ranks.is_first):
        say = stderr_lines() if is_shown else only_warnings
        for line in plan._place.lines():
            say(line)
    if start.clock == "virtual":
        return _in_virtual_time(start, out, tracking, is_shown)
    from p2pgan.sim.lockstep.run import simulate  # a run imports only its own simulator
    from p2pgan.sim.lockstep.time_limit import WallLimit

    assert isinstance(plan, Experiment), "only virtual time has stand-ins"
    limit = WallLimit(start.minutes or 0, start.start_s)
    with round_progress(is_shown=is_shown, tracking=tracking) as (on_round, on_interrupt):

        def after_round(simulation: "Simulation") -> None:
            watch(simulation)
            limit.after_round(simulation)
            on_round(simulation)

        return simulate(plan, data_dir(), out, after_round, on_interrupt, ranks)


def _in_virtual_time(
    start: Start, out: Path | RunDirectory | None, tracking: Tracking | None, is_shown: bool
) -> "Finished":
    from p2pgan.sim.virtual import replay
    from p2pgan.sim.virtual.run import simulate

    with virtual_progress(is_shown=is_shown, tracking=tracking) as (on_progress, on_interrupt):
        if isinstance(out, RunDirectory):
            return replay.resume(start.plan, data_dir(), out, on_progress, on_interrupt)
        return simulate(start.plan, data_dir(), out, on_progress, on_interrupt, start.name)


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
