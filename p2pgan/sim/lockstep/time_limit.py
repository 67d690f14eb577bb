"""Fits the length of a run in lockstep to a time limit, after each round.

Nodes at their own pace simply stop when their time is over. Lockstep must know its last round in
advance, because it saves the state to resume from before that round.
"""

import math
import time
from typing import Final

from p2pgan.protocol.stopping import TimeLimit
from p2pgan.results.scoring_time import CLOSING_SCORINGS, sample_s
from p2pgan.sim.lockstep.simulation import Simulation

_SLACK: Final = 0.1
"""A run keeps its planned length while what is left of it is off by less than this share."""


class ProcessorLimit:
    """Limits the processor time of training and exchanging to `minutes`; 0 sets no limit."""

    def __init__(self, minutes: float, start_s: float = 0.0) -> None:
        self._limit = TimeLimit(60 * minutes or math.inf)
        self._limit.start(start_s)
        self._progress = [(0, 0.0)]
        """The iterations done and the seconds that they took, after each round."""

    def after_round(self, simulation: Simulation) -> None:
        done = simulation.iterations
        left = simulation.length.iterations - done
        if not self._limit.is_set or left <= 0:
            return
        busy_s, left_s = self._times_s(simulation)
        # The later half of the rounds sets the pace, since a model's first steps may be unusual.
        before, before_s = self._progress[len(self._progress) // 2]
        self._progress.append((done, busy_s))
        if busy_s > before_s:
            fitting = max(1, round(left_s * (done - before) / (busy_s - before_s)))
            if abs(fitting - left) > _SLACK * left:
                simulation.end_at(done + fitting)

    def _times_s(self, simulation: Simulation) -> tuple[float, float]:
        """Returns the seconds that the iterations have taken, and those left for more."""
        return simulation.costs.processor_s, self._limit.left_s(simulation.costs.processor_s)


class WallLimit(ProcessorLimit):
    """Ends a run `minutes` after the monotonic time `start_s`, or else from now.

    Time for a few scorings is reserved for the end of the run, but at most half of the limit.
    """

    def __init__(self, minutes: float, start_s: float | None = None) -> None:
        super().__init__(minutes, time.monotonic() if start_s is None else start_s)
        self._score_s = 0.0
        """How long the latest scoring took, or an estimate before the first."""
        self._scores_s: float | None = None

    def _times_s(self, simulation: Simulation) -> tuple[float, float]:
        if self._scores_s is None:
            plan = simulation.plan
            self._score_s = sample_s(plan) * plan.config.score.samples
        else:
            self._score_s = simulation.costs.score_s - self._scores_s or self._score_s
        self._scores_s = simulation.costs.score_s
        reserved_s = min(CLOSING_SCORINGS * self._score_s, self._limit.limit_s / 2)
        return simulation.busy_s, self._limit.left_s(time.monotonic()) - reserved_s
