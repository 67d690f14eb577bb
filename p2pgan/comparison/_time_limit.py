"""Ends a run of a comparison when it has used its processor time."""

from typing import Final

from p2pgan.sim.lockstep.simulation import Simulation

_SLACK: Final = 0.1
"""A run keeps its planned length while what is left of it is off by less than this share."""


class TimeLimit:
    """Fits a run's iterations to `minutes` of training and exchanging; 0 sets no limit."""

    def __init__(self, minutes: float) -> None:
        self._limit_s = 60 * minutes
        self._progress = [(0, 0.0)]
        """The iterations done and the processor seconds used, after each round."""

    def after_round(self, simulation: Simulation) -> None:
        done, used_s = simulation.iterations, simulation.costs.processor_s
        left = simulation.experiment.config.iterations - done
        if not self._limit_s or left <= 0:
            return
        # The later half of the rounds sets the pace, since a model's first steps may be unusual.
        before, before_s = self._progress[len(self._progress) // 2]
        self._progress.append((done, used_s))
        if used_s > before_s:
            per_s = (done - before) / (used_s - before_s)
            fitting = max(1, round((self._limit_s - used_s) * per_s))
            if abs(fitting - left) > _SLACK * left:
                total = done + fitting
                simulation.replan(-(-total // simulation.experiment.exchange_every), total)
