"""Takes back the large batch of a long run if a time limit leaves too few iterations for it."""

from collections.abc import Collection

from p2pgan.library.briefing import Forecast
from p2pgan.run._situation import LONG_ITERATIONS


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
