"""`p2pgan.train`: one generator of the images of some sites, simulated on this machine."""

import math
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Unpack

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.config.values import check
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.gan.models import is_single
from p2pgan.library._batch_in_time import smaller_batch
from p2pgan.library._resolving import only_warnings
from p2pgan.library._run_warnings import with_warnings
from p2pgan.library._unfinished import warn_if_unfinished
from p2pgan.library.arguments import read_arguments, with_settings
from p2pgan.library.briefing import Forecast, survey_run
from p2pgan.library.paths import PathLike, absolute, temporary
from p2pgan.library.progress import stderr_lines
from p2pgan.library.remarks import warn
from p2pgan.library.resuming import resumed
from p2pgan.library.run import Run
from p2pgan.library.settings import Settings
from p2pgan.library.sources import Sources
from p2pgan.library.starting import new_config, run_lockstep
from p2pgan.library.tracking import Tracking
from p2pgan.record.rundir import RunDirectory
from p2pgan.run import defaults
from p2pgan.run.images import Say, unheard
from p2pgan.run.results import saved, sheets
from p2pgan.run.results.best_node import taken
from p2pgan.run.resume import stored_config
from p2pgan.sim.interrupt import deferred_sigterm
from p2pgan.sim.lockstep.simulation import Simulation

_MINUTES: Final = 10.0
_PREVIEW_EVERY_S: Final = 30.0
_PERIODS: Final = ("exchange_every", "exchange_epochs")
_ROUNDS_MIN: Final = 16
_PACE_ROUNDS: Final = 4
"""The number of recent rounds whose duration predicts that of the next ones."""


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
    sources = read_arguments(settings, config).sources.with_sites(paths)
    new, old = (None if path is None else absolute(path) for path in (out, resume))
    with deferred_sigterm():
        place = new or (None if old else temporary("train"))
        directory = train_sites(sources, minutes, place, old, is_shown=progress)
    return with_warnings(Run(saved.Run.open(directory.path)))


def train_sites(
    sources: Sources,
    minutes: float | None,
    out: Path | None,
    resume: Path | None,
    tracking: Tracking | None = None,
    *,
    is_shown: bool = True,
) -> RunDirectory:
    """Runs `p2pgan train`: simulates one node per site, and returns the run directory.

    With `minutes`, the number of rounds is fitted to that time. `resume` is a run to continue. At
    the end, a picture of real and generated images is saved.
    """
    start_s, given = time.monotonic(), sources.given()
    say = stderr_lines() if is_shown else only_warnings
    if minutes is not None:
        is_time = isinstance(minutes, int | float) and 0 < minutes < math.inf
        check(is_time, "--minutes", "a number of minutes above 0", minutes)
        check(
            "iterations" not in given, "--minutes", "`--minutes` or `iterations`, not both", minutes
        )
    place: Path | RunDirectory | None = out
    if resume:
        old = resumed(
            resume, _longer(given, resume, minutes), out=out, recipe=None, wanted_clock="lockstep"
        )
        check(old.clock == "lockstep", "--resume", "a run in lockstep", old.clock)
        if old.is_over:
            say("the run has finished; `--minutes M` trains it for M minutes more")
            return old.directory
        config, place = old.config, old.directory
    else:
        config = _new_config(sources, say if is_shown else warn)
        minutes = minutes or (None if "iterations" in given else _MINUTES)
    if model_kind(config.model).is_fitted:  # fitting takes seconds, so it needs no time budget
        minutes = None
    hint = "use `p2pgan simulate` to train a model that generates no images"
    if is_single(config.model):
        raise ConfigError(expected="a GAN", got=f"`{config.model}`", at="model", hint=hint)
    if config.privacy.is_on and (minutes or config.model is None):
        raise ConfigError(
            message="these settings select DP-SGD, which needs a fixed number of iterations "
            "instead of a time limit, so that its ε can be computed",
            at="privacy",
            hint="give one, such as `-i 3000`, or set only `privacy.epsilon` for a better model",
        )
    forecast, iterations, rounds = survey_run(config, say), None, 0
    done = config.iterations if resume else 0
    if minutes and not resume and (batch := smaller_batch(forecast, 60 * minutes, flat(given))):
        forecast = survey_run(defaults.with_settings(config, batch), unheard)
    if minutes:
        every = forecast.experiment.exchange_every
        if model_kind(config.model).has_parts and not resume and given.keys().isdisjoint(_PERIODS):
            # Many sites have a long period, but the time limit is checked only between rounds.
            fitting = int(60 * minutes / forecast.iteration_s / _ROUNDS_MIN)
            every = max(4, min(every, fitting // 4 * 4))
            forecast = _changed(forecast, {"exchange_every": every})
        rounds = max(2, round(forecast._fitting(60 * minutes, done) / every))
        iterations = rounds * every
        if not resume:
            scored = config.score.every or max(1, round(rounds / config.score.times))
            planned = {"iterations": iterations, "score.every": scored}
            forecast = _changed(forecast, planned)
    if minutes or not resume:
        for line in forecast.lines(iterations, _done=done):
            say(line)
    watch = _Watch(start_s, minutes, rounds, say)
    finished = run_lockstep(forecast.experiment, place, tracking, is_shown, watch=watch.after_round)
    sheets.draw_comparison(forecast.experiment, finished.directory)
    run = saved.Run.open(finished.directory.path)
    with suppress(CheckpointError, RecordError):  # the summary reports a run without a result
        warn_if_unfinished(run, [taken(run, None).node], say if is_shown else warn)
    return finished.directory


def _changed(forecast: Forecast, values: Mapping[str, Any]) -> Forecast:
    """Returns a forecast whose prepared run has other values for some keys of its length."""
    config = defaults.with_settings(forecast.experiment.config, values)
    return forecast._replace(experiment=replace(forecast.experiment, config=config))


def _new_config(sources: Sources, say: Say) -> RunConfig:
    config = sources.config()
    if not config.dataset.startswith("sites:"):
        hint = "give the folder of each site, such as `p2pgan train ./scans`, or `--resume RUN`"
        raise ConfigError(message="no images to train on were given", at="PATH", hint=hint)
    return new_config(config, sources, "lockstep", say)


def _longer(given: Mapping[str, Any], run: Path, minutes: float | None) -> Mapping[str, Any]:
    """Returns `given` with `iterations` set to one round more than the stored `run` has.

    A finished run then counts as resumable; its real length is set later from `minutes`. Without
    `minutes`, `given` is returned unchanged.
    """
    if minutes is None:
        return given
    stored = stored_config(RunDirectory.open(run))
    return {**given, "iterations": stored.iterations + (stored.exchange_every or 1)}


class _Watch:
    """A callback after each round that keeps training within its time limit and saves previews."""

    def __init__(self, start_s: float, minutes: float | None, rounds: int, say: Say) -> None:
        self._start_s, self._minutes, self._say = start_s, minutes, say
        self._expected_rounds = rounds
        self._busy_s: list[float] = []
        self._previewed_s = -math.inf
        self._score_s = self._scores_s = 0.0

    def after_round(self, simulation: Simulation) -> None:
        now_s = time.monotonic()
        is_last = simulation.round >= simulation.experiment.rounds
        if is_last or now_s >= self._previewed_s + _PREVIEW_EVERY_S:
            path = sheets.draw_preview(
                simulation.experiment, simulation.directory, simulation.generator
            )
            if self._previewed_s < 0:
                self._say(f"samples so far, updated every {_PREVIEW_EVERY_S:g} seconds: {path}")
            self._previewed_s = now_s
        if self._minutes and simulation.round < simulation.experiment.rounds:
            simulation.replan(simulation.round + self._rounds_left(simulation, self._minutes))

    def _rounds_left(self, simulation: Simulation, minutes: float) -> int:
        """Returns how many more rounds fit into the time limit of `minutes`.

        Time for three scorings is reserved for the end of the run, but at most half of the limit.
        """
        self._busy_s = [*self._busy_s[-_PACE_ROUNDS:], simulation.busy_s]
        if len(self._busy_s) == 1:
            self._scores_s = simulation.costs.score_s
            return self._expected_rounds - 1
        self._score_s = simulation.costs.score_s - self._scores_s or self._score_s
        self._scores_s = simulation.costs.score_s
        round_s = (self._busy_s[-1] - self._busy_s[0]) / (len(self._busy_s) - 1)
        training_s = max(60 * minutes - 3 * self._score_s, 30 * minutes)
        return max(1, round((self._start_s + training_s - time.monotonic()) / round_s))
