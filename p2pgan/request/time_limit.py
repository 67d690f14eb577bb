"""Chooses the batch, iterations and scores with which a run in lockstep fits its time limit.

All its nodes make the same iterations, so such a run stores those and not the limit. It corrects
them after each round (`p2pgan.sim.lockstep.time_limit`).
"""

import time
from collections.abc import Collection

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import is_public
from p2pgan.errors import ConfigError
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.situation import LONG_ITERATIONS
from p2pgan.request.briefing import Forecast
from p2pgan.results.scoring_time import sample_s, scores_in_time
from p2pgan.text.notes import Say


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
            hint="give `--iterations`, as in `-i 3000`, or only `privacy.epsilon` for a better "
            "model",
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
    plan, score = forecast.plan, forecast.plan.config.score
    rounds = max(2, round(forecast.fitting(60 * minutes) / plan.exchange_every))
    values = {"iterations": rounds * plan.exchange_every}
    values |= scores_in_time(score, sample_s(plan), 60 * minutes, given)
    if samples := values.get("score.samples"):
        say(f"scores: {samples} images each, to leave the time to training (`score.samples`)")
    # The small networks of built-in data train much faster together than the forecast says.
    if score.every is None and not is_public(plan.config):
        values["score.every"] = max(1, round(rounds / values.get("score.times", score.times)))
    return values


def smaller_batch(forecast: Forecast, seconds: float, given: Collection[str]) -> dict[str, int]:
    """Returns the small `batch_size` if too few large batches fit into `seconds`, else nothing.

    The defaults are chosen before the run's speed is known, so they assume a long run.

    Args:
        forecast: the run with these defaults.
        given: the keys that the user has set.
    """
    plan = forecast.plan
    usual = plan.model.batch_size
    is_enlarged = "batch_size" not in given and plan.config.batch_size != usual
    is_enlarged &= plan.model.kind.traits.has_large_batch
    if not is_enlarged or plan.device.type != "cpu":
        return {}
    return {"batch_size": usual} if seconds / forecast.iteration_s < LONG_ITERATIONS else {}


def length_in_processor_time(
    forecast: Forecast, minutes: float, given: Collection[str]
) -> dict[str, int]:
    """Does as `length_in_time` for a comparison's run, whose `minutes` count all its cores.

    All such runs keep their samples, to stay comparable.
    """
    plan, score = forecast.plan, forecast.plan.config.score
    iterations = max(1, round(forecast.fitting(60 * minutes / forecast.cores)))
    if iterations <= plan.exchange_every:
        iterations = _tried(plan, minutes)
    if score.every is not None:
        return {"iterations": iterations}
    times = score.times
    if "score.times" not in given:
        fewer = scores_in_time(score, sample_s(plan), 60 * minutes, given=())
        times = max(2, fewer.get("score.times", times))  # a curve needs two points
    every = max(1, round(iterations / plan.exchange_every / times))
    return {"iterations": iterations, "score.every": every}


def _tried(plan: LoadedPlan, minutes: float) -> int:
    """Trains a copy of one node for its share of `minutes`, and returns how far it came.

    A run of one round cannot correct its length. The trial ends once there is time for a second.
    """
    cohort, count = plan.cohort([next(iter(plan.shards))], threads=1), 0
    end_s = time.thread_time() + 60 * minutes / plan.round_nodes
    while count == 0 or (time.thread_time() < end_s and count <= plan.exchange_every):
        cohort.train(1)
        count += 1
    return count
