"""`p2pgan.train`: one generator of the images of some sites, simulated on this machine."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, Unpack

from p2pgan.api.arguments import read_arguments, with_settings
from p2pgan.api.paths import PathLike, absolute, temporary
from p2pgan.api.planning import Request, plan_run
from p2pgan.api.progress import stderr_lines
from p2pgan.api.resuming import resumed
from p2pgan.api.run import Run
from p2pgan.api.settings import Settings
from p2pgan.api.simulation import simulated, with_warnings
from p2pgan.api.sources import Sources
from p2pgan.api.tracking import Tracking
from p2pgan.config.run import RunConfig
from p2pgan.config.values import check
from p2pgan.data.types import Say
from p2pgan.errors import ConfigError
from p2pgan.gan.models import is_single
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.protocol.stopping import Chore
from p2pgan.record.rundir import RunDirectory
from p2pgan.results import saved, sheets
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.system.signals import deferred_sigterm
from p2pgan.text.notes import only_warnings, warn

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
    tracking: Tracking | None = None,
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
        if is_first or (self._chore.is_due(start_s) and simulation.round < plan.rounds):
            path = self.draw()
            if is_first:
                self._say(f"samples so far, updated now and then: {path}")
            self._chore.done(start_s, time.monotonic())
