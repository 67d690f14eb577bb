"""Takes back the large batch of a long run if a time limit leaves too few iterations for it."""

from collections.abc import Collection

from p2pgan.config.run import RunConfig
from p2pgan.library.briefing import Forecast, survey_run
from p2pgan.run._situation import LONG_ITERATIONS, LONG_MINUTES
from p2pgan.run.defaults import is_built_in, with_settings
from p2pgan.run.images import unheard


def with_batch_in_time(config: RunConfig, given: Collection[str]) -> RunConfig:
    """Applies `smaller_batch` to the settings of daemons that share this machine's cores."""
    if not config.minutes or config.minutes < LONG_MINUTES or is_built_in(config):
        return config
    batch = smaller_batch(survey_run(config, unheard), 60 * config.minutes, given)
    return with_settings(config, batch)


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
