"""Fits a new run's iterations, batch and scores to its time limit.

In lockstep all nodes make the same iterations, so such a run stores those and not the time.
"""

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any

from p2pgan.api.briefing import Forecast, survey_run
from p2pgan.config.run import RunConfig
from p2pgan.data.types import Say
from p2pgan.errors import ConfigError
from p2pgan.plan.defaults import is_built_in, with_settings
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.images import unheard
from p2pgan.plan.scoring_time import fewer_scorings, sample_s, scores_in_time
from p2pgan.plan.situation import LONG_ITERATIONS
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.lockstep.time_limit import WallLimit
from p2pgan.text.escaping import printable


def no_common_clock() -> ConfigError:
    """Returns the error for a time limit under `torchrun`."""
    message = "the processes of `torchrun` must agree on the number of iterations in advance"
    return ConfigError(message=message, at="--minutes", hint="use `--iterations` instead")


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


def _fitted(config: RunConfig, minutes: float, given: Collection[str], say: Say) -> Forecast:
    """Prepares a new run with the batch, scores and iterations that should fit into `minutes`.

    `given` has the keys that the user has set, and `say` is told of the images.
    """
    check_open_length(config)
    forecast = survey_run(config, say)
    if batch := smaller_batch(forecast, 60 * minutes, given):
        forecast = survey_run(with_settings(config, batch), unheard)
    every = forecast.experiment.exchange_every
    rounds = max(2, round(forecast.fitting(60 * minutes) / every))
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
    config: RunConfig, minutes: float, given: Collection[str], say: Say, start_s: float | None
) -> RunConfig | Experiment:
    """Does what `brief` does, for a run that ends `minutes` after `start_s`, or after now."""
    say = unheard if is_built_in(config) else say
    forecast = _fitted(config, minutes, given, lambda line: say(printable(line)))
    spent_s = 0.0 if start_s is None else time.monotonic() - start_s
    for line in forecast.lines_in(minutes, spent_s=spent_s):
        say(line)
    experiment = forecast.experiment
    if experiment.streams:  # the trial has read from them, so the run must open them anew
        return with_settings(config, {"iterations": experiment.config.iterations})
    return experiment


def _changed(forecast: Forecast, values: Mapping[str, Any]) -> Forecast:
    """Returns a forecast whose prepared run has other values for some keys of its length."""
    config = with_settings(forecast.experiment.config, values)
    return forecast._replace(experiment=replace(forecast.experiment, config=config))


def daemons_in_time(config: RunConfig, given: Collection[str]) -> RunConfig:
    """Fits the batch and the scores of daemons that share this machine's cores to their time."""
    if not config.minutes or is_built_in(config):
        return config
    forecast, limit_s = survey_run(config, unheard), 60 * config.minutes
    scores = fewer_scorings(forecast.experiment, limit_s, given, is_one_node=False)
    return with_settings(config, scores | smaller_batch(forecast, limit_s, given))


def smaller_batch(forecast: Forecast, seconds: float, given: Collection[str]) -> dict[str, int]:
    """Returns the small `batch_size` if too few large batches fit into `seconds`, else nothing.

    The defaults are chosen before the run's speed is known, so they assume a long run.

    Args:
        forecast: the run with these defaults.
        given: the keys that the user has set.
    """
    experiment = forecast.experiment
    usual = experiment.model.batch_size
    is_enlarged = "batch_size" not in given and experiment.config.batch_size != usual
    is_enlarged &= experiment.model.kind.traits.has_large_batch
    if not is_enlarged or experiment.device.type != "cpu":
        return {}
    return {"batch_size": usual} if forecast.fitting(seconds) < LONG_ITERATIONS else {}
