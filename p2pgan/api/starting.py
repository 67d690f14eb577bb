"""Runs a planned simulation with a progress bar, for commands and functions alike."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from p2pgan.api.paths import data_dir
from p2pgan.api.progress import round_progress, stderr_lines, virtual_progress
from p2pgan.api.remarks import only_warnings, warn
from p2pgan.api.run import Run
from p2pgan.api.tracking import Tracking
from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import missed
from p2pgan.data.types import Say
from p2pgan.plan.components import Clock
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.images import unheard
from p2pgan.plan.placement import is_tried_for_room, placement_of
from p2pgan.plan.prepare import prepare, with_model
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.text.notes import note

if TYPE_CHECKING:
    from p2pgan.sim.lockstep.simulation import Simulation
    from p2pgan.sim.output import Finished
    from p2pgan.sim.parallel.ranks import Ranks


def device_lines(run: RunConfig | Experiment, clock: Clock) -> list[str]:
    """Returns the lines on a run's device. The run is prepared only if a GPU may lack room for it.

    Raises:
        ConfigError: if it names a GPU that it cannot use.
    """
    if isinstance(run, RunConfig):
        config = with_model(run)
        placement = placement_of(config)
        if not is_tried_for_room(config, placement.device):
            return placement.lines()
        run = prepare(run, data_dir(), clock=clock)
    return run._place.lines()


def _tell_device(run: RunConfig | Experiment, clock: Clock, is_shown: bool) -> None:
    say = stderr_lines() if is_shown else only_warnings
    for line in device_lines(run, clock):
        say(line)


def run_lockstep(
    config: RunConfig | Experiment,
    out: Path | RunDirectory | None,
    tracking: Tracking | None,
    is_shown: bool = True,
    ranks: "Ranks | None" = None,
    watch: "Callable[[Simulation], None]" = lambda simulation: None,
) -> "Finished":
    """Runs a simulation in which all nodes train in lockstep, with a progress bar.

    `config` may be a prepared run. `out` is the path for a new run, or a `RunDirectory` to resume.
    `watch` is called after every round.
    """
    from p2pgan.sim.lockstep.run import simulate

    if ranks is None or ranks.is_first:
        _tell_device(
            config, "lockstep" if ranks is None or ranks.is_alone else "torchrun", is_shown
        )
    with round_progress(is_shown=is_shown, tracking=tracking) as (on_round, on_interrupt):

        def after_round(simulation: "Simulation") -> None:
            watch(simulation)
            on_round(simulation)

        return simulate(config, data_dir(), out, after_round, on_interrupt, ranks)


def run_virtual(
    config: RunConfig | Experiment,
    out: Path | RunDirectory | None,
    tracking: Tracking | None,
    is_shown: bool = True,
    name: str | None = None,
) -> "Finished":
    """Runs a simulation with modeled speeds, delays and faults, with a progress bar.

    `out` is the path for a new run, or a `RunDirectory` to resume.
    """
    from p2pgan.sim.virtual import replay
    from p2pgan.sim.virtual.run import simulate

    if isinstance(config, Experiment) or config.virtual.train == "networks":
        _tell_device(config, "virtual", is_shown)
    with virtual_progress(is_shown=is_shown, tracking=tracking) as (on_progress, on_interrupt):
        if isinstance(out, RunDirectory):
            assert isinstance(config, RunConfig), "a stored run is prepared from its directory"
            done = replay.resume(config, data_dir(), out, on_progress, on_interrupt)
        else:
            done = simulate(config, data_dir(), out, on_progress, on_interrupt, name)
    _tell_missed(config.config if isinstance(config, Experiment) else config, done)
    return done


def _tell_missed(config: RunConfig, done: "Finished") -> None:
    """Reports the first entry of a scenario that was due after the run's end."""
    if not config.virtual.scenario or done.summary.get("interrupted"):
        return
    end_s = done.summary["virtual"]["duration_s"]
    if late := missed(config.virtual.scenario, end_s):
        text = f"the scenario's `{late[0]}` never happened, as the run ended after {end_s:.3g} s"
        note(f"{text}; `virtual.iteration_s` sets the seconds of an iteration", str(done.directory))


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
