"""Finds out where a run will compute, to tell the user before it starts."""

from p2pgan.config.run import RunConfig
from p2pgan.library.paths import data_dir
from p2pgan.run._placement import is_tried_for_room, placement_of
from p2pgan.run.components import Clock
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare, with_model


def device_lines(run: RunConfig | Experiment, clock: Clock) -> list[str]:
    """Returns the lines on a run's device. The run is prepared only if a GPU may lack room for it.

    Raises:
        ConfigError: if it names a GPU that it cannot use.
    """
    if isinstance(run, RunConfig):
        config = with_model(run)
        placement = placement_of(config)
        if not is_tried_for_room(config, placement.device):
            return placement.lines()
        run = prepare(run, data_dir(), clock=clock)
    return run._place.lines()
