"""`p2pgan.simulate`, its preset `p2pgan.train`, and how a planned simulation is run."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, Unpack

from p2pgan.api.argument_types import AlgorithmLike, Data, ModelLike, OverlayLike
from p2pgan.api.arguments import read_arguments, with_settings
from p2pgan.api.progress import round_progress, stderr_lines, virtual_progress
from p2pgan.api.resuming import resumed
from p2pgan.api.run import Run
from p2pgan.api.settings import Settings
from p2pgan.api.tracking import Track, Trackers
from p2pgan.comparison.grids import recipe_layers
from p2pgan.config.run import RunConfig
from p2pgan.config.values import check
from p2pgan.errors import ConfigError
from p2pgan.gan.models import is_single
from p2pgan.paths import PathLike, absolute, data_dir, temporary
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.protocol.stopping import Chore
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.planning import PlannedStart, Request, plan_run
from p2pgan.request.sources import Sources
from p2pgan.results import saved, sheets
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.system.signals import deferred_sigterm
from p2pgan.text.notes import Say, only_warnings, unheard, warn

if TYPE_CHECKING:
    from p2pgan.sim.output import Finished
    from p2pgan.sim.parallel.ranks import Ranks


@with_settings
def simulate(
    recipe: PathLike | None = None,
    *,
    nodes: int | None = None,
    algorithm: AlgorithmLike | None = None,
    overlay: OverlayLike | None = None,
    data: Data | None = None,
    model: ModelLike | None = None,
    minutes: float | None = None,
    clock: Literal["lockstep", "virtual"] = "lockstep",
    out: PathLike | None = None,
    resume: PathLike | None = None,
    config: PathLike | None = None,
    progress: bool = True,
    track: Track = None,
    **settings: Unpack[Settings],
) -> Run:
    """Trains an overlay of nodes on this machine, as `p2pgan simulate` does.

    Ctrl-C, or a notebook's stop button, ends training after the current round. The run so far is
    saved and returned with a warning, and `run.interrupted` is true.

    >>> import p2pgan
    >>> run = p2pgan.simulate(nodes=3, overlay="ring", iterations=20, train={"ema": 0.9})
    >>> run.sample(4).shape
    torch.Size([4, 1, 8, 8])

    Args:
        recipe: the name or file of a recipe, whose settings the other arguments override.
        nodes: the number of nodes. By default that of `overlay` or `data`, or else 10.
        algorithm: a name such as `gossip`, the default, or `fl-gan`; or your own.
        overlay: a family such as `watts-strogatz:4,0.2`, a file, a networkx graph, or one for
            each round of a schedule.
        data: an array, a tensor, `(images, labels)`, a torch `Dataset`, a path, or a name such as
            `mnist`, which is cut into shards; or a list with the images of each node.
        model: a name, `(generator, discriminator)`, a `Model`, or a function that returns either.
            Left out: a built-in one that fits the images.
        minutes: the time to train for, instead of `iterations`; virtual time under that clock.
        clock: `lockstep`: all nodes step together. `virtual`: each at its own pace, with the
            machines, links and faults of `virtual={...}`.
        out: the run directory, new or empty. Left out: one that is removed when Python ends.
        resume: the directory of a simulation to resume with its stored settings. `iterations` is
            the new total; pass `data` in memory and your own code again.
        config: a TOML file of settings; arguments win over it.
        progress: whether to show progress on stderr or in a notebook.
        track: where to log while it runs: `tensorboard[:FOLDER]`, `wandb[:PROJECT]`,
            `mlflow[:EXPERIMENT]`, or a list of them.
        settings: any other key of the configuration, tables as dictionaries.
    Raises:
        P2PGanError: for settings that cannot be run, and files that cannot be read or written.
    """
    named = {"nodes": nodes, "algorithm": algorithm, "overlay": overlay, "model": model}
    given = read_arguments({**settings, **named, "data": data, "minutes": minutes}, config)
    target: Path | RunDirectory
    if resume is None:
        tracking = Trackers(track)
        layers = recipe_layers(None if recipe is None else str(recipe))
        request = Request.of(given.sources, clock, *layers)
        start = plan_run(request, warn, stderr_lines() if progress else None)
        if given.images is not None and isinstance(start.plan, LoadedPlan):
            given.warn_of_fitting(start.plan.config)
        path = target = temporary(start.plan.config.algorithm) if out is None else absolute(out)
    else:
        check(not isinstance(resume, bool), "resume", "the directory of the run to resume", resume)
        path = absolute(resume)
        old = resumed(path, given.sources.given(), out=out, recipe=recipe, wanted_clock=clock)
        warn("; ".join(old.notes))
        if old.is_over:
            return with_warnings(Run(saved.Run.open(path), given.images))
        tracking, start, target = Trackers(track, resumed=path), old.start(old.clock), old.directory
    with tracking, deferred_sigterm():
        simulated(start, target, tracking, progress)
    return with_warnings(Run(saved.Run.open(path), given.images))


def simulated(
    start: PlannedStart,
    out: Path | RunDirectory | None,
    tracking: Trackers | None = None,
    is_shown: bool = True,
    ranks: Ranks | None = None,
    watch: Callable[[Simulation], None] = lambda simulation: None,
) -> Finished:
    """Runs a plan in lockstep or in virtual time, with a progress bar if it `is_shown`.

    Args:
        out: the path for a new run, or a `RunDirectory` to resume.
        watch: is called after every round in lockstep.
    """
    plan = start.plan
    if isinstance(plan, LoadedPlan) and (ranks is None or ranks.is_first):
        say = stderr_lines() if is_shown else only_warnings
        for line in plan.placement.lines():
            say(line)
    if start.clock == "virtual":
        return _in_virtual_time(start, out, tracking, is_shown)
    from p2pgan.sim.lockstep.run import simulate  # a run imports only its own simulator
    from p2pgan.sim.lockstep.time_limit import WallLimit

    assert isinstance(plan, LoadedPlan), "only virtual time has stand-ins"
    limit = WallLimit(start.minutes or 0, start.start_s)
    with round_progress(is_shown=is_shown, tracking=tracking) as (on_round, on_interrupt):

        def after_round(simulation: Simulation) -> None:
            watch(simulation)
            limit.after_round(simulation)
            on_round(simulation)

        return simulate(plan, data_dir(), out, after_round, on_interrupt, ranks)


def _in_virtual_time(
    start: PlannedStart, out: Path | RunDirectory | None, tracking: Trackers | None, is_shown: bool
) -> Finished:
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


LENGTH: Final = ({"minutes": 10.0}, "train")
"""How long it trains, unless the user gives a length."""

_PREVIEW_EVERY_S: Final = 30.0
_PREVIEW_SHARE: Final = 0.02
"""Previews come less often if they would take more than this share of the time."""


@with_settings
def train(
    *paths: PathLike,
    minutes: float | None = None,
    out: PathLike | None = None,
    resume: PathLike | None = None,
    config: PathLike | None = None,
    progress: bool = True,
    **settings: Unpack[Settings],
) -> Run:
    """Trains one GAN on the images at all `paths`, simulating one node per path.

    Args:
        paths: the images of each site; one path trains alone.
        minutes: the wall-clock time to train for. By default 10, unless `iterations` is given.
        out: the run directory, new or empty. Left out: one that is removed when Python ends.
        resume: the directory of a run to continue, for `minutes` more if they are given.
        config: a TOML file of settings; arguments win over it.
        progress: whether to show the images found and the progress, on stderr or in a notebook.
        settings: any other key of the configuration, such as `size` or `seed`.
    Raises:
        P2PGanError: for settings that cannot be run, and files that cannot be read or written.
    """
    sources = read_arguments({**settings, "minutes": minutes}, config).sources.with_sites(paths)
    new, old = (None if path is None else absolute(path) for path in (out, resume))
    with deferred_sigterm():
        place = new or (None if old else temporary("train"))
        directory = train_sites(sources, place, old, is_shown=progress)
    return with_warnings(Run(saved.Run.open(directory.path)), stderr_lines() if progress else warn)


def train_sites(
    sources: Sources,
    out: Path | None,
    resume: Path | None,
    tracking: Trackers | None = None,
    *,
    is_shown: bool = True,
) -> RunDirectory:
    """Runs `p2pgan train`: simulates one node per site, and returns the run directory.

    `resume` is a run to continue. At the end, a picture of real and generated images is saved.
    """
    start_s = time.monotonic()
    say = stderr_lines() if is_shown else only_warnings
    place: Path | RunDirectory | None = out
    if resume:
        old = resumed(resume, sources.given(), out=out, recipe=None, wanted_clock="lockstep")
        check(old.clock == "lockstep", "--resume", "a run in lockstep", old.clock)
        if old.is_over:
            say("the run has finished; `--minutes M` trains it for M minutes more")
            return old.directory
        _check_generates(old.config)
        start, place = old.start("lockstep", say, start_s), old.directory
    else:
        request = Request.of(sources, "lockstep", LENGTH)
        _check_trains_images(request.config)
        start = plan_run(request, say if is_shown else warn, say, start_s)
    assert isinstance(start.plan, LoadedPlan)
    previews = _Previews(say)
    finished = simulated(start, place, tracking, is_shown, watch=previews.after_round)
    previews.draw()
    sheets.draw_comparison(start.plan, finished.directory)
    return finished.directory


def _check_trains_images(config: RunConfig) -> None:
    if not config.dataset.startswith("sites:"):
        hint = "give the folder of each site, such as `p2pgan train ./scans`, or `--resume RUN`"
        raise ConfigError(message="no images to train on were given", at="PATH", hint=hint)
    _check_generates(config)


def _check_generates(config: RunConfig) -> None:
    if is_single(config.model):
        hint = "use `p2pgan simulate` to train a model that generates no images"
        raise ConfigError(expected="a GAN", got=f"`{config.model}`", at="model", hint=hint)


class _Previews:
    """Saves a picture of samples now and then."""

    def __init__(self, say: Say) -> None:
        self._say, self._is_first = say, True
        self._chore = Chore(_PREVIEW_EVERY_S, _PREVIEW_SHARE)
        self.draw: Callable[[], Path | None] = lambda: None
        """Saves the picture of the latest generator."""

    def after_round(self, simulation: Simulation) -> None:
        plan, start_s = simulation.plan, time.monotonic()
        self.draw = lambda: sheets.draw_preview(plan, simulation.directory, simulation.generator)
        is_first, self._is_first = self._is_first, False
        is_last = simulation.round >= simulation.length.rounds
        if is_first or (self._chore.is_due(start_s) and not is_last):
            path = self.draw()
            if is_first:
                self._say(f"samples so far, updated now and then: {path}")
            self._chore.done(start_s, time.monotonic())
