"""What a coordinator knows of each worker's speed, and how it plans a round by that.

A slow worker is told from a hung one by its own earlier response times. Under a time limit, the
fastest workers set the length of a round. A slower machine gets fewer iterations, and a *laggard*,
which cannot answer in that time or would spend most of it on its link, is not waited for.
"""

import math
from collections import deque
from collections.abc import Mapping
from statistics import median_low
from typing import Final, NamedTuple

from p2pgan.protocol.timers import FORBEARANCE, SLACK

_REMEMBERED: Final = 3
"""The answers by which a worker is judged. Their median ignores a single hiccup."""

_ALIKE: Final = 1.15
"""Workers within this factor of the fastest count as equally fast."""

_FIRST_ROUNDS: Final = 6
"""The rounds for which a worker of unknown speed may train. It is then measured by one iteration,
since a whole round of a very slow machine could outlast the run."""


class WorkerPace:
    """The times of one worker's latest answers."""

    __slots__ = ("_answers", "_missed", "iterations", "train_s")

    def __init__(self) -> None:
        self.iterations = 1
        """How many iterations the latest request has asked for."""
        self.train_s = math.inf
        """How long the worker says that it has trained for its next answer."""
        self._answers = deque[tuple[float, float]](maxlen=_REMEMBERED)
        """For each answer, the seconds on the link and those of an iteration."""
        self._missed = 0
        """The rounds that have ended while the worker trained for its first answer."""

    def miss_round(self) -> bool:
        """Notes that a round has ended without the worker. Returns whether to ask it for less."""
        if self._answers or self.train_s < math.inf or self.iterations == 1:
            return False
        self._missed += 1
        return self._missed >= _FIRST_ROUNDS

    def observe(self, time_s: float) -> None:
        """Records how long the answer to the latest request has taken."""
        link_s, self.train_s = max(0.0, time_s - self.train_s), math.inf
        self._answers.append((link_s, (time_s - link_s) / self.iterations))

    def expected_s(self, iterations: int) -> float:
        """Returns the usual time for so many iterations; infinite before the first answer."""
        return median_low(self._times_s(iterations))

    @property
    def limit_s(self) -> float:
        """The time after which the latest request has taken unusually long for this worker."""
        return FORBEARANCE * max(self._times_s(self.iterations))

    def fitting(self, time_s: float, most: int) -> int:
        """Returns how many iterations, from 1 to `most`, allow an answer within `time_s`."""
        if not self._answers:
            return most if self._missed < _FIRST_ROUNDS else 1
        if self.expected_s(most) <= time_s:
            return most
        link_s = self.expected_s(0)
        if time_s <= link_s:
            return 1
        return max(1, int(most * (time_s - link_s) / (self.expected_s(most) - link_s)))

    def _times_s(self, iterations: int) -> list[float]:
        return [link_s + iterations * each_s for link_s, each_s in self._answers] or [math.inf]


class RoundPlan(NamedTuple):
    """The iterations that each worker is asked for, and who is not waited for."""

    iterations: dict[str, int]
    laggards: frozenset[str]


def round_plan(
    paces: Mapping[str, WorkerPace], iterations: int, quorum: int, *, uses_late: bool
) -> RoundPlan:
    """Plans a round in which the fastest `quorum` workers make all `iterations`."""
    times_s = sorted(pace.expected_s(iterations) for pace in paces.values())
    round_s = max(times_s[:quorum], default=math.inf)
    laggards = {
        worker for worker, pace in paces.items() if SLACK * round_s < pace.expected_s(1) < math.inf
    }
    if uses_late and round_s < math.inf:
        links_s = {worker: pace.expected_s(0) for worker, pace in paces.items()}
        timely_s = [
            links_s[w] for w, pace in paces.items() if pace.expected_s(iterations) <= round_s
        ]
        # A longer transfer leaves less than half the time for which the fastest workers train.
        longest_s = _ALIKE * round_s - (round_s - max(timely_s, default=0.0)) / 2
        laggards |= {worker for worker in paces if longest_s < links_s[worker] < math.inf}
    shares = {}
    for worker, pace in paces.items():
        # A laggard has two rounds, or trains for as long as its transfers take.
        time_s = 2 * max(round_s, pace.expected_s(0)) if worker in laggards else _ALIKE * round_s
        shares[worker] = pace.fitting(time_s, iterations)
    return RoundPlan(shares, frozenset(laggards))
