"""Takes back the large batch and the scores of a long run if a time limit is too short for them."""

from collections.abc import Collection

from p2pgan.config.run import RunConfig
from p2pgan.library.briefing import Forecast, survey_run
from p2pgan.run._scoring_time import fewer_scorings
from p2pgan.run._situation import LONG_ITERATIONS
from p2pgan.run.defaults import is_built_in, with_settings
from p2pgan.run.images import unheard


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
    return {"batch_size": usual} if forecast._fitting(seconds) < LONG_ITERATIONS else {}
