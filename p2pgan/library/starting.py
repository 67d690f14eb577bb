"""Starts a run of all nodes, for commands and functions alike: its settings and simulator."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from p2pgan import optional
from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.library.defaults import fresh
from p2pgan.library.paths import data_dir
from p2pgan.library.progress import round_progress, virtual_progress
from p2pgan.library.sources import Sources, check_clock
from p2pgan.library.tracking import Tracking
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.compatibility import check
from p2pgan.run.components import Clock
from p2pgan.run.defaults import with_settings
from p2pgan.run.images import Say, unheard
from p2pgan.run.prepare import prepare_all, with_model

if TYPE_CHECKING:
    from p2pgan.sim.lockstep.simulation import Simulation
    from p2pgan.sim.output import Finished
    from p2pgan.sim.parallel.ranks import Ranks

_ROTATION: Final = "gossip-swap"


def new_config(config: RunConfig, sources: Sources, clock: Clock, say: Say) -> RunConfig:
    """Returns a new run's checked settings, with tuned defaults filled in.

    `say` is told which of the user's settings have no effect. `clock` says how the nodes are run.

    Raises:
        ConfigError: if the settings are incompatible.
    """
    if clock != "daemons":
        check_clock(config, "lockstep" if clock == "torchrun" else clock)
    tuned = fresh(config, sources, "all nodes", say)
    check(with_model(tuned), clock)
    is_open = config.algorithm == RunConfig().algorithm and "algorithm" not in sources.given()
    if is_open and _gains_from_rotation(tuned):
        swapping = replace(sources, options={**sources.options, "algorithm": _ROTATION})
        rotation = fresh(
            with_settings(config, {"algorithm": _ROTATION}), swapping, "all nodes", unheard
        )
        with suppress(ConfigError):  # one of the user's settings rules swaps out
            check(with_model(rotation), clock)
            tuned = rotation if rotation.model == tuned.model else tuned
    if line := sources.unread(tuned, clock):
        say(line)
    return tuned


def _gains_from_rotation(config: RunConfig) -> bool:
    """Returns whether a run's model suits a rotation, and some of its sites have alike images."""
    if not (model_kind(config.model).suits_rotation and config.algorithm == "gossip-sites"):
        return False
    try:
        plan = prepare_all(config, data_dir())
    except P2PGanError:  # starting the run reports it, with the notes that lead up to it
        return False
    # The rotation waits for a site in every slot.
    if len(plan.shards) == 1 or len(plan.shards) != plan.model.sites[1]:
        return False
    lessons = optional.site_steps.Lessons(plan.lessons.images, plan.lessons.labels, plan.shards)
    return bool(optional.site_steps.has_alike_sites(plan.config, plan.model, lessons))


def run_lockstep(
    config: RunConfig,
    out: Path | RunDirectory | None,
    tracking: Tracking | None,
    is_shown: bool = True,
    ranks: "Ranks | None" = None,
    watch: "Callable[[Simulation], None]" = lambda simulation: None,
) -> "Finished":
    """Runs a simulation in which all nodes train in lockstep, with a progress bar.

    `out` is the path for a new run, or a `RunDirectory` to resume. `watch` is called after every
    round.
    """
    from p2pgan.sim.lockstep.run import simulate

    with round_progress(is_shown=is_shown, tracking=tracking) as (on_round, on_interrupt):

        def after_round(simulation: "Simulation") -> None:
            watch(simulation)
            on_round(simulation)

        return simulate(config, data_dir(), out, after_round, on_interrupt, ranks)


def run_virtual(
    config: RunConfig,
    out: Path | RunDirectory | None,
    tracking: Tracking | None,
    is_shown: bool = True,
    name: str | None = None,
) -> "Finished":
    """Runs a simulation with modeled speeds, delays and faults, with a progress bar.

    `out` is the path for a new run, or a `RunDirectory` to resume.
    """
    from p2pgan.sim.virtual import replay, run

    with virtual_progress(is_shown=is_shown, tracking=tracking) as (on_progress, on_interrupt):
        if isinstance(out, RunDirectory):
            return replay.resume(config, data_dir(), out, on_progress, on_interrupt)
        return run.simulate(config, data_dir(), out, on_progress, on_interrupt, name)
