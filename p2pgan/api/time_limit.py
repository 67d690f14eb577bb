"""Fits a new run's iterations, batch and scores to its time limit.

In lockstep all nodes make the same iterations, so such a run stores those and not the time.
"""

from collections.abc import Collection

from p2pgan.api.briefing import Forecast
from p2pgan.config.run import RunConfig
from p2pgan.data.types import Say
from p2pgan.errors import ConfigError
from p2pgan.plan.defaults import is_built_in
from p2pgan.plan.scoring_time import sample_s, scores_in_time
from p2pgan.plan.situation import LONG_ITERATIONS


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


def length_in_time(
    forecast: Forecast, minutes: float, given: Collection[str], say: Say
) -> dict[str, int]:
    """Returns the iterations and scores of a run in lockstep that should fit into `minutes`.

    `given` has the keys that the user has set.
    """
    plan, score = forecast.experiment, forecast.experiment.config.score
    rounds = max(2, round(forecast.fitting(60 * minutes) / plan.exchange_every))
    values = {"iterations": rounds * plan.exchange_every}
    values |= scores_in_time(score, sample_s(plan), 60 * minutes, given)
    if samples := values.get("score.samples"):
        say(f"scores: {samples} images each, to leave the time to training (`score.samples`)")
    # The small networks of built-in data train much faster together than the forecast says.
    if score.every is None and not is_built_in(plan.config):
        values["score.every"] = max(1, round(rounds / values.get("score.times", score.times)))
    return values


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
    return {"batch_size": usual} if seconds / forecast.iteration_s < LONG_ITERATIONS else {}
