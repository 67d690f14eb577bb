"""Plans a new run: from the sources of its settings to what its simulator starts with."""

from dataclasses import replace
from typing import Any, NamedTuple

from p2pgan.api.briefing import brief, is_instant
from p2pgan.api.paths import data_dir
from p2pgan.api.remarks import only_warnings
from p2pgan.api.sources import Layer, Sources, check_clock
from p2pgan.api.time_limit import brief_in_time, daemons_in_time, no_common_clock
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, flat, read_tables
from p2pgan.data.images.fitting import reading_progress
from p2pgan.data.types import Say
from p2pgan.gan.scoring import resnet
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.group_file import is_group, listed_in
from p2pgan.plan import compatibility
from p2pgan.plan.components import Clock
from p2pgan.plan.defaults import with_settings
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.known_failures import foreseen_failure
from p2pgan.plan.overlay_defaults import with_overlay_properties
from p2pgan.plan.prepare import prepare_all, with_model
from p2pgan.plan.reading import has_own
from p2pgan.plan.resolver import Resolved, resolve
from p2pgan.plan.situation import Situation, Way


class NewRun(NamedTuple):
    """A new run of all nodes, ready for its simulator or its supervisor."""

    start: RunConfig | Experiment
    """Its settings, with its images if they have been read already."""
    minutes: float | None
    """The time limit of a run in lockstep, whose settings hold the iterations that should fit."""


def plan_run(
    sources: Sources,
    clock: Clock,
    say: Say,
    briefing: Say | None,
    *beneath: Layer,
    start_s: float | None = None,
) -> NewRun:
    """Turns the user's settings and images into a new run, for every command that starts all nodes.

    Args:
        say: is told of settings that have no effect or are known to fail.
        briefing: is told of the images, the model, and the expected time and traffic. Without it,
            the speed is measured only if a time limit needs it.
        beneath: more settings, such as a recipe's, which override only the defaults.
        start_s: when the command began, if its time limit covers all of it and not only the
            rounds. A model that is fitted in seconds has no rounds to limit, but meets that limit.
    Raises:
        P2PGanError: if the run cannot start.
    """
    config, minutes = sources.config(*beneath), None
    if config.minutes and clock == "torchrun":
        raise no_common_clock()
    if config.minutes and clock == "lockstep":
        config, minutes = with_settings(config, {"minutes": None}), config.minutes
    config, given = new_config(config, sources, clock, say), flat(sources.given())
    if clock == "daemons":
        config = daemons_in_time(config, given)
    if minutes and (start_s is None or not is_instant(config)):
        tell = briefing or only_warnings
        return NewRun(brief_in_time(config, minutes, given, tell, start_s), minutes)
    if briefing is not None:
        start = brief(config, briefing, is_virtual=clock == "virtual")
        return NewRun(config if clock == "torchrun" else start, None)  # each rank picks its device
    if has_own(config) and config.virtual.train == "networks" and clock != "torchrun":
        return NewRun(prepare_all(config, data_dir(), only_warnings), None)
    return NewRun(config, None)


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
    compatibility.check(with_model(tuned), clock)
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


def resolved(config: RunConfig, sources: Sources, way: Way, say: Say, **facts: Any) -> Resolved:
    """Returns the settings of a new run, and gets the pretrained weights that they need.

    Settings that come from an earlier run's `run.toml` get no defaults.

    Args:
        config: the user's settings, which come from `sources`.
        say: is told if the run does without its classes or the best scorer.
        facts: further fields of the run's `Situation`.
    """
    facts = {"given": flat(sources.given())} | facts
    run = Situation(config=config, way=way, data_dir=data_dir(), **facts)
    if is_stored(sources):
        return Resolved(replace(run, config=_without_unfit_pairs(config, sources)))
    if way != "daemon" and (overlay := listed_in(config.overlay)) and is_group(overlay):
        say(f"warning: only `p2pgan node start` reads the settings in {config.overlay}")
    if model_kind(config.model).is_pretrained:
        resnet.fetched(resnet.WEIGHTS, config.model or "")
    with reading_progress(say):
        result = resolve(run, resnet.fetched)
    for line in (*result.warnings, *result.notes):
        say(line)
    return result


def _without_unfit_pairs(config: RunConfig, sources: Sources) -> RunConfig:
    """Drops a stored run's pairs and their last mean, if the user's changes rule pairs out."""
    typed = flat(replace(sources, file=None).given())
    if config.exchange.draw != "pairs" or "exchange.draw" in typed:
        return config
    chosen = algorithm(config.algorithm)
    if chosen.family == "average" and not compatibility.conflicts(config, None, chosen):
        return config
    return with_settings(config, {"exchange.draw": "auto", "final": typed.get("final", "none")})


def is_stored(sources: Sources) -> bool:
    """Returns whether the settings come from the `run.toml` of an earlier run."""
    return sources.file is not None and RUN_TABLE in read_tables(sources.file)
