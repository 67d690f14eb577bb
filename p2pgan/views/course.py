"""The one mapping between a run's time, rounds and iterations.

A run's iterations are its coordinator's, or else the most that any node has made. They rise while
a node trains, and stand still while it waits or exchanges.
"""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from p2pgan.record.history import figure_in
from p2pgan.record.schema import RoundFinished
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import traits_of

Line = tuple[npt.NDArray[np.float64], npt.NDArray[np.float64]]


class Course:
    """Follows a run's progress through its `round_finished` records."""

    def __init__(self) -> None:
        self.by_round: dict[int, int] = {}
        """The run's iterations at the end of each round."""
        self.has_coordinator = False
        self._period, self._total = 0, math.inf
        self._is_led = False
        """Whether the coordinator's rounds are in the log."""
        self._most = 0
        self._reached_s: dict[int, float] = {}
        self._left_s: dict[int, float] = {}
        """When the first node had made so many iterations, and when the first went on."""
        self._made: dict[str, int] = {}
        self._line: Line | None = None

    def begin(self, settings: Mapping[str, Any]) -> None:
        self.has_coordinator = traits_of(settings.get("algorithm")).has_coordinator
        self._period = int(figure_in(settings, "exchange_every"))
        self._total = figure_in(settings, "iterations") or math.inf

    def add(self, node: str, body: RoundFinished, at_s: float) -> None:
        made = body.iterations
        if node == COORDINATOR:
            if not self._is_led:
                self._is_led, self._most, self.by_round = True, 0, {}
                self._reached_s, self._left_s = {}, {}
            self.by_round[body.round] = made
            from_s, to_s = at_s - (body.exchange_s or 0.0), at_s
        elif self._is_led:
            return
        else:
            made = self.iterations_of(body)
            self.by_round.setdefault(body.round, made)
            to_s = at_s - (body.exchange_s or 0.0)
            from_s = to_s - (body.train_s or 0.0)
        before, self._made[node] = self._made.get(node, 0), made
        if made >= self._most and made > before:
            self._most, self._line = made, None
            if to_s < self._reached_s.get(made, math.inf):
                self._reached_s[made] = to_s
            if from_s < min(to_s, self._left_s.get(before, math.inf)):
                self._left_s[before] = from_s

    def iterations_of(self, body: RoundFinished) -> int:
        """Returns the run's iterations after a node's round. A worker counts only its own."""
        if not self.has_coordinator:
            return body.iterations
        if self._is_led and body.round in self.by_round:
            return self.by_round[body.round]
        return max(body.iterations, int(min(body.round * self._period, self._total)))

    @property
    def is_known(self) -> bool:
        """Whether any node has trained, so that iterations can be converted to time and back."""
        return bool(self._reached_s)

    def iterations_at(self, at_s: float) -> float:
        """Returns the run's iterations at a moment."""
        return float(np.interp(at_s, *self._points()))

    def time_at(self, iterations: float) -> float:
        """Returns the first moment at which the run had made so many iterations."""
        times_s, made = self._points()
        return float(np.interp(-iterations, -made[::-1], times_s[::-1]))

    def _points(self) -> Line:
        if self._line is None:
            points = sorted([(0, 0.0), *self._reached_s.items(), *self._left_s.items()])
            made, times_s = np.array(points, dtype=float).T
            self._line = np.minimum.accumulate(times_s.clip(0)[::-1])[::-1], made
        return self._line
