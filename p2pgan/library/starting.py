"""Starts a run of all nodes, for commands and functions alike: its settings and simulator."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.data.types import Say
from p2pgan.library._resolving import is_stored, only_warnings, resolved
from p2pgan.library._where import device_lines
from p2pgan.library.paths import data_dir
from p2pgan.library.progress import round_progress, stderr_lines, virtual_progress
from p2pgan.library.sources import Sources, check_clock
from p2pgan.library.tracking import Tracking
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._known_failures import foreseen_failure
from p2pgan.run._overlay_defaults import with_overlay_properties
from p2pgan.run.compatibility import check
from p2pgan.run.components import Clock
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import with_model

if TYPE_CHECKING:
    from p2pgan.sim.lockstep.simulation import Simulation
    from p2pgan.sim.output import Finished
    from p2pgan.sim.parallel.ranks import Ranks


def new_config(config: RunConfig, sources: Sources, clock: Clock, say: Say) -> RunConfig:
    """Returns a new run's checked settings, with tuned defaults filled in.

    `say` is told which of the user's settings have no effect, and if the run is known to fail.
    `clock` says how the nodes are run.

    Raises:
        ConfigError: if the settings are incompatible.
    """
    if clock != "daemons":
        check_clock(config, "lockstep" if clock == "torchrun" else clock)
    tuned = resolved(config, sources, "all nodes", say).config
    if clock == "virtual":
        tuned = with_overlay_properties(tuned, _chosen_keys(sources), say)
    check(with_model(tuned), clock)
    if line := sources.unread(tuned, clock):
        say(line)
    if line := foreseen_failure(tuned, config, clock, data_dir()):
        say(line)
    return tuned


def _chosen_keys(sources: Sources) -> set[str]:
    """Returns the keys that the user has set.

    A stored run lists every key. Its plain values are no choice once it gets another overlay.
    """
    typed = flat(replace(sources, file=None).given())
    return {*typed} if "overlay" in typed and is_stored(sources) else {*flat(sources.given())}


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
    from p2pgan.sim.virtual import replay, run

    if isinstance(config, Experiment) or config.virtual.train == "networks":
        _tell_device(config, "virtual", is_shown)
    with virtual_progress(is_shown=is_shown, tracking=tracking) as (on_progress, on_interrupt):
        if isinstance(out, RunDirectory):
            assert isinstance(config, RunConfig), "a stored run is prepared from its directory"
            return replay.resume(config, data_dir(), out, on_progress, on_interrupt)
        return run.simulate(config, data_dir(), out, on_progress, on_interrupt, name)
