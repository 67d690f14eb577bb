"""Converts between a run's iterations and its time, so that every chart has both axes."""

from collections.abc import Sequence
from functools import cached_property

import numpy as np
import numpy.typing as npt
from markupsafe import Markup

from p2pgan.record.schema import Record, RoundFinished, Scores
from p2pgan.types import COORDINATOR


class Pace:
    """Converts between a run's iteration counts and its elapsed time, by interpolation.

    Add all log records, in time order, before converting.
    """

    def __init__(self) -> None:
        self.is_virtual = False
        self.dead: set[str] = set()
        """Dead nodes. They are left out of the mean, which would otherwise never reach the end."""
        self.rounds: dict[int, int] = {0: 0}
        """Iterations at the end of each round."""
        self._reached: dict[int, tuple[float, int]] = {}
        """By iterations: the sum of the times at which nodes reached them, and how many did."""
        self._made: dict[str, int] = {}
        self._steps: list[tuple[str, float, int]] = []
        """(node, time, further iterations) of each advance."""

    def add(self, record: Record, at_s: float) -> None:
        """Processes the next log record, which was written `at_s` seconds after the run began."""
        body = record.body
        if not isinstance(body, RoundFinished | Scores):
            return
        self.rounds.setdefault(body.round, body.iterations)
        more = body.iterations - self._made.get(record.node, 0)
        if more > 0:
            self._made[record.node] = body.iterations
            sum_s, count = self._reached.get(body.iterations, (0.0, 0))
            self._reached[body.iterations] = sum_s + at_s, count + 1
            self._steps.append((record.node, at_s, more))

    @property
    def is_known(self) -> bool:
        """Whether any node has logged training progress, without which nothing can be converted."""
        return bool(self._made)

    @property
    def time_name(self) -> str:
        """The label of a time axis."""
        return "virtual time, s" if self.is_virtual else "time, s"

    def times_s(self, iterations: Sequence[float]) -> list[float]:
        """Returns the mean times at which the nodes reached these iterations."""
        reached = sorted({0: (0.0, 1), **self._reached}.items())
        means_s = np.maximum.accumulate([sum_s / count for _, (sum_s, count) in reached])
        return list(map(float, np.interp(iterations, [made for made, _ in reached], means_s)))

    def iterations_at(self, at_s: float) -> float:
        """Returns how many iterations were done `at_s` seconds after the run began.

        This is the coordinator's count if there is one, and otherwise the mean of the surviving
        nodes.
        """
        return float(np.interp(at_s, *self._course))

    @cached_property
    def _course(self) -> tuple[npt.NDArray[np.float64], npt.NDArray[np.float64]]:
        nodes = set(self._made)
        nodes = nodes & {COORDINATOR} or nodes - self.dead or nodes
        steps = [(at_s, more) for node, at_s, more in self._steps if node in nodes]
        times_s, more = np.array([(0.0, 0), *steps]).T
        return np.maximum.accumulate(times_s), np.cumsum(more) / max(1, len(nodes))


def either(by_iterations: Markup, by_time: Markup) -> Markup:
    """Returns HTML with both versions of a chart; a CSS-only switch shows one of them."""
    both = Markup('<div class="by-iterations">{}</div><div class="by-time">{}</div>')
    return both.format(by_iterations, by_time)
