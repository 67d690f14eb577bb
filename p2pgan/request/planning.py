"""Turns the sources of a run's settings, and its images, into its plan.

    Sources ──Request.of──▶ Request ──choose_settings──▶ settings ──prepared──▶ plan

`plan_run` takes these steps for a new run of all nodes, and for one daemon. Simulators and daemons
run the plan as it is. A resumed simulation takes only the last step, and `data check` and
`overlay new`, which start no run, only the first two. A comparison aligns the scorers of its runs
after the second step, and then hands each to `plan_run` if it has a time limit.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from p2pgan.config.model_kind import model_kind
from p2pgan.config.presets import overruling
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, with_settings
from p2pgan.data.datasets import has_own, is_public
from p2pgan.data.surveys import Survey
from p2pgan.gan.scoring import hub
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.group_file import is_group, listed_in
from p2pgan.paths import data_dir
from p2pgan.plan import compatibility
from p2pgan.plan.components import Clock
from p2pgan.plan.defaults import on_one_machine, overlay_properties
from p2pgan.plan.facts import with_worker
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.prepare import prepare, prepare_all
from p2pgan.plan.resolver import Resolved, fetch_model_weights, resolve
from p2pgan.plan.settling import after_trial
from p2pgan.plan.situation import Situation, Way
from p2pgan.plan.validation import failure_warning
from p2pgan.request.briefing import Forecast, brief, is_instant, tell_counts
from p2pgan.request.sources import Layer, Sources, check_clock
from p2pgan.request.time_limit import (
    check_open_length,
    length_in_processor_time,
    length_in_time,
    no_common_clock,
    smaller_batch,
)
from p2pgan.results.scoring_time import fewer_scorings
from p2pgan.text.escaping import printable
from p2pgan.text.notes import Say, only_warnings, reading_progress, unheard
from p2pgan.types import COORDINATOR


class Daemon(NamedTuple):
    """The one node that a process runs, and what it has learned from the others."""

    node: str
    sites: Sequence[Survey] = ()
    """The images of all nodes, if they have met."""
    agreed: Callable[[RunConfig], RunConfig] = lambda config: config
    """Checks the chosen settings against the group's, and adds the classes of running nodes."""
    joins: bool = False
    """Whether it enters a run in progress for the first time."""
    since: int = 0
    """1 for the first worker that joins late, 2 for the second, and so on."""


@dataclass(frozen=True, kw_only=True)
class Request:
    """The run that a user asks for, before any default is chosen or any image is read."""

    sources: Sources
    clock: Clock
    config: RunConfig
    given: Collection[str]
    """The keys that get no default."""
    is_new: bool
    """Whether it gets tuned defaults. Settings from a stored or a running run get none."""
    minutes: float | None = None
    """The time limit of a run in lockstep, whose settings get the iterations that should fit."""
    daemon: Daemon | None = None
    """`None` if the command starts all nodes."""
    is_processor_time: bool = False
    """Whether `minutes` count the time of all cores, as in a comparison."""
    will_start: bool = True
    """Whether the plan is to be run, so that its scorer is needed."""
    title: str = "this run"
    """What warnings call it."""

    @property
    def chosen_keys(self) -> Collection[str]:
        """The `given` keys, without those that a stored run lists whether or not it chose them."""
        if not self.sources.is_stored:
            return self.given
        stored = flat(self.sources.given()).keys() - flat(replace(self.sources, file=None).given())
        return {*self.given} - stored

    @classmethod
    def of(cls, sources: Sources, clock: Clock, *beneath: Layer) -> Request:
        """Returns the request for all nodes. Settings `beneath` override only the defaults."""
        config, given, minutes = sources.config(*beneath), {*flat(sources.given())}, None
        if config.minutes and clock == "torchrun":
            raise no_common_clock()
        if config.minutes and clock == "lockstep":
            config, minutes = with_settings(config, {"minutes": None}), config.minutes
        if sources.is_stored:
            typed = flat(replace(sources, file=None).given())
            config = _without_unfit_pairs(config, typed)
            # It lists every key, but its plain values are no choice on another overlay.
            given = {*typed} if "overlay" in typed else given
        return cls(
            sources=sources,
            clock=clock,
            config=config,
            given=given,
            is_new=not sources.is_stored,
            minutes=minutes,
        )


class PlannedStart(NamedTuple):
    """A plan, and how it is to be run."""

    plan: Plan
    clock: Clock
    minutes: float | None = None
    """The time limit of a run in lockstep."""
    defaults: Mapping[str, str] = {}
    """The keys that got a default, with the reason for each."""
    fitted: Collection[str] = ()
    """The keys whose values follow from the time limit and this machine's speed."""
    start_s: float | None = None
    """When the time limit began; `None`: with the first round."""
    name: str | None = None
    """The name of the run that a replay repeats."""


def plan_run(
    request: Request, say: Say, briefing: Say | None = None, start_s: float | None = None
) -> PlannedStart:
    """Chooses a run's open settings, reads its images, and fits it to its time limit.

    Args:
        say: is told of settings that have no effect or are known to fail.
        briefing: is told of the images, the model, and the expected time and traffic. Without it,
            the speed is measured only if a time limit needs it.
        start_s: when the command began, if its time limit covers all of it and not only the
            rounds. A model that is fitted in seconds has no rounds to limit, but meets that limit.
    Raises:
        P2PGanError: if the run cannot start.
    """
    clock, daemon, minutes = request.clock, request.daemon, request.minutes
    if clock != "daemons":
        check_clock(request.config, "lockstep" if clock == "torchrun" else clock)
    chosen = choose_settings(request, say)
    config = daemon.agreed(chosen.config) if daemon else chosen.config
    if (start_s is not None or request.is_processor_time) and is_instant(config):
        minutes = None
    if minutes:
        check_open_length(config)
    tell = say if daemon else _of_images(config, briefing, is_timed=bool(minutes))
    with reading_progress(briefing or unheard):
        plan = prepared(config, clock, tell, daemon, given=chosen.values)
    if line := request.sources.unread(config, clock):  # a refusal of the settings comes first
        say(line)
    if not isinstance(plan, LoadedPlan):
        return PlannedStart(plan, clock, None, chosen.reasons)
    is_warned = request.is_new or not daemon
    if is_warned and (line := failure_warning(plan, request.config, clock, request.title)):
        say(line)
    if not daemon:
        tell_counts(plan, tell)
    plan, forecast, fitted = _in_time(plan, replace(request, minutes=minutes), tell)
    if request.will_start:
        plan.load_scorer()
    if request.is_processor_time:  # a comparison tells the time of all its runs at once
        return PlannedStart(plan, clock, minutes, chosen.reasons, fitted)
    if forecast and minutes:
        for line in forecast.lines_in(minutes, start_s=start_s):
            tell(line)
    elif briefing:
        brief(plan, briefing, is_virtual=clock == "virtual")
    return PlannedStart(plan, clock, minutes, chosen.reasons, fitted, start_s)


def choose_settings(request: Request, say: Say, *, fetches: bool = True) -> Resolved:
    """Returns a run's settings with its defaults, and gets the pretrained weights that they need.

    `say` is told if the run does without its classes or the best scorer. Unless it `fetches` the
    weights, it takes them for granted.
    """
    config, daemon = request.config, request.daemon
    way: Way = "daemon" if daemon else "all nodes"
    sites = daemon.sites if daemon else ()
    run = Situation(
        config=config,
        given=request.given,
        way=way,
        data_dir=data_dir(),
        sites=sites,
        has_met=bool(sites),
    )
    chosen = Resolved(run)
    # A daemon builds its networks only once it has joined the others and changed its log.
    is_needed = request.is_new or (daemon is not None and daemon.node != COORDINATOR)
    if fetches and is_needed and model_kind(config.model).is_pretrained:
        fetch_model_weights(config)
    if request.is_new:
        if not daemon and (overlay := listed_in(config.overlay)) and is_group(overlay):
            say(f"warning: only `p2pgan node start` reads the settings in {config.overlay}")
        with reading_progress(say):
            chosen = resolve(run, hub.fetched if fetches else None)
        for line in (*chosen.warnings(request.title), *chosen.notes):
            say(line)
    if request.clock == "virtual":
        chosen.override(
            overlay_properties(chosen.config, request.given, say), "the overlay states it"
        )
        chosen.override(overruling(config.virtual, request.chosen_keys), "you have set it")
    if request.clock == "daemons" and not daemon:
        chosen.override(on_one_machine(config), "all nodes are on this machine")
    return chosen


def prepared(
    config: RunConfig,
    clock: Clock,
    say: Say = unheard,
    daemon: Daemon | None = None,
    *,
    given: Collection[str] = (),
) -> Plan:
    """Reads the images of a run whose settings are chosen, and checks it against its clock.

    `virtual.preset` leaves the keys in `given` as they are.
    """
    if daemon is not None:
        is_hub = daemon.node == COORDINATOR
        plan = prepare(config, data_dir(), say, is_coordinator=is_hub, clock=clock, _training=1)
        return with_worker(plan, daemon.node, daemon.since) if daemon.since else plan
    if clock == "daemons":
        return prepare_all(config, data_dir(), say, clock)
    if clock == "virtual":
        from p2pgan.sim.virtual import run as virtual  # a run imports only its own simulator

        return virtual.prepared(config, data_dir(), say, given)
    from p2pgan.sim.lockstep import run as lockstep

    return lockstep.prepared(config, data_dir(), clock, say)


def _of_images(config: RunConfig, briefing: Say | None, *, is_timed: bool) -> Say:
    """Returns who hears how a run's images are read. Built-in data sets need no word."""
    if is_public(config):
        return unheard
    if briefing is None:
        return only_warnings if has_own(config) or is_timed else unheard
    return lambda line: briefing(printable(line))


def _in_time(
    plan: LoadedPlan, request: Request, say: Say
) -> tuple[LoadedPlan, Forecast | None, Collection[str]]:
    """Chooses what fits a run's time limit, by the speed of `plan` on this machine.

    Returns the plan to run, its speed if all nodes train here in lockstep, and the chosen keys.
    """
    daemon, given = request.daemon, {*request.given, *flat(request.sources.given())}
    config, values = plan.config, dict[str, int]()
    if daemon is not None:  # sites must agree on the batch, so it does not depend on their speed
        is_fresh = request.is_new or daemon.joins
        if config.minutes and is_fresh and plan.system.is_owner(daemon.node):
            values = fewer_scorings(plan, plan.limit_s, given)
        return after_trial(plan, values), None, values
    # `up` keeps its time limit in the settings, and its daemons share this machine's cores.
    is_up = request.clock == "daemons" and not is_public(config)
    if not (minutes := config.minutes if is_up else request.minutes):
        return plan, None, ()
    forecast = Forecast.of(plan)
    limit_s = 60 * minutes / (forecast.cores if request.is_processor_time else 1)
    if batch := smaller_batch(forecast, limit_s, given):
        plan = after_trial(plan, batch)
        forecast = Forecast.of(plan)
    if is_up:
        values = fewer_scorings(plan, plan.limit_s, given, is_one_node=False)
    elif request.is_processor_time:
        values = length_in_processor_time(forecast, minutes, given)
    else:
        values = length_in_time(forecast, minutes, given, say)
    plan = after_trial(plan, values)
    return plan, replace(forecast, plan=plan), {*batch, *values}


def _without_unfit_pairs(config: RunConfig, typed: Mapping[str, Any]) -> RunConfig:
    """Drops a stored run's pairs and their last mean, if the `typed` changes rule pairs out."""
    if config.exchange.draw != "pairs" or "exchange.draw" in typed:
        return config
    chosen = algorithm(config.algorithm)
    if chosen.family == "average" and not compatibility.conflicts(config, None, chosen):
        return config
    return with_settings(config, {"exchange.draw": "auto", "final": typed.get("final", "none")})
