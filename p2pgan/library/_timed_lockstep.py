"""Turns the `minutes` of a run in lockstep into a planned number of iterations.

All nodes make the same iterations there, so the run stores those and not the time.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any

from p2pgan.config.run import RunConfig
from p2pgan.data.types import Say
from p2pgan.errors import ConfigError
from p2pgan.library._batch_in_time import smaller_batch
from p2pgan.library.briefing import Forecast, survey_run
from p2pgan.run._scoring_time import sample_s, scores_in_time
from p2pgan.run.defaults import is_built_in, with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import unheard
from p2pgan.sim.lockstep._time_limit import WallLimit
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.text.escaping import printable


def without_minutes(config: RunConfig) -> tuple[RunConfig, float | None]:
    """Returns the settings without their time limit, and that limit."""
    return with_settings(config, {"minutes": None}) if config.minutes else config, config.minutes


def check_open_length(config: RunConfig) -> None:
    """Raises `ConfigError` if a run must know its iterations before it begins."""
    if config.privacy.is_on:
        raise ConfigError(
            message="a private run takes no time limit: DP-SGD needs a fixed number of iterations, "
            "so that its ε can be computed, and a mixture is fitted once",
            at="privacy",
            hint="give iterations, such as `-i 3000`, or only `privacy.epsilon` for a better model",
        )
    if config.coordinator.lose_every:
        message = "a run that loses workers on purpose needs a fixed number of iterations"
        raise ConfigError(message=message, at="--minutes", hint="use `--iterations` instead")


def keeping_time(
    config: RunConfig | Experiment, minutes: float | None
) -> Callable[[Simulation], None]:
    """Returns what to call after each round so that a run ends in `minutes`, if they are given."""
    if minutes:
        check_open_length(config if isinstance(config, RunConfig) else config.config)
    return WallLimit(minutes or 0).after_round


def fitted(config: RunConfig, minutes: float, given: Collection[str], say: Say) -> Forecast:
    """Prepares a new run with the batch, scores and iterations that should fit into `minutes`.

    `given` has the keys that the user has set, and `say` is told of the images.
    """
    check_open_length(config)
    forecast = survey_run(config, say)
    if batch := smaller_batch(forecast, 60 * minutes, given):
        forecast = survey_run(with_settings(config, batch), unheard)
    every = forecast.experiment.exchange_every
    rounds = max(2, round(forecast._fitting(60 * minutes) / every))
    planned = {"exchange_every": every, "iterations": rounds * every}
    planned |= scores_in_time(config.score, sample_s(forecast.experiment), 60 * minutes, given)
    if samples := planned.get("score.samples"):
        say(f"scores: {samples} images each, to leave the time to training (`score.samples`)")
    # The small networks of built-in data train much faster together than the forecast says.
    if config.score.every is None and not is_built_in(config):
        times = planned.get("score.times", config.score.times)
        planned["score.every"] = max(1, round(rounds / times))
    return _changed(forecast, planned)


def brief_in_time(
    config: RunConfig, minutes: float, given: Collection[str], say: Say
) -> RunConfig | Experiment:
    """Does what `brief` does, for a new run that is to take `minutes`."""
    say = unheard if is_built_in(config) else say
    forecast = fitted(config, minutes, given, lambda line: say(printable(line)))
    for line in forecast._lines_in(minutes):
        say(line)
    experiment = forecast.experiment
    if experiment.streams:  # the trial has read from them, so the run must open them anew
        return with_settings(config, {"iterations": experiment.config.iterations})
    return experiment


def _changed(forecast: Forecast, values: Mapping[str, Any]) -> Forecast:
    """Returns a forecast whose prepared run has other values for some keys of its length."""
    config = with_settings(forecast.experiment.config, values)
    return forecast._replace(experiment=replace(forecast.experiment, config=config))
