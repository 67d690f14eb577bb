"""Words a daemon's plan, and its progress toward the run's total."""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from p2pgan.config.run import RunConfig
from p2pgan.inspect.progress import left_text, time_left_s
from p2pgan.run.experiment import Experiment
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, names_text

OF_PROGRESS: Final = ("round_finished", "scores", "evaluated")
"""The kinds of record that say how far a node is."""

_STEP: Final = 0.05
_SILENCE_S: Final = 60.0
"""A round is told once the run has advanced by the share `_STEP`, or after this time."""


def plan_line(plan: Experiment, node: str, neighbors: Sequence[str]) -> str:
    """Returns the line that says what a node is about to do."""
    config = plan.config
    if config.minutes:
        length = left_text(60 * config.minutes)
    else:
        length = count_text(config.iterations, "iteration")
    work = f"coordinates {count_text(len(neighbors), 'worker')}"
    if node in plan.shards:
        work = f"trains on {count_text(len(plan.shards[node]), 'image')}"
        work = "trains" if plan.streams else work
        work += f" with {names_text(neighbors)}" if neighbors else " alone"
    how = f"{plan.model.name}, {plan.algorithm.name}"
    return printable(f"plan: `{node}` {work} for {length} ({how})")


class Progress:
    """Follows a node's rounds, and words them as a share of the run's iterations or minutes."""

    def __init__(self, config: RunConfig, clock: Callable[[], float]) -> None:
        self._config, self._clock = config, clock
        self._share = 0.0
        self._first: tuple[float, float] | None = None
        """The time and the share at the first round of this process."""
        self._told = -math.inf, -math.inf
        """The same at the latest line."""

    def note(self, fields: Any) -> None:
        """Takes the fields of a record of a kind in `OF_PROGRESS`."""
        if not self._config.minutes:
            self._share = min(1.0, fields["iterations"] / self._config.iterations)
        elif fields.get("used_s") is not None:
            self._share = min(1.0, fields["used_s"] / (60 * self._config.minutes))
        self._first = self._first or (self._clock(), self._share)

    @property
    def is_due(self) -> bool:
        told_s, told = self._told
        return self._share >= told + _STEP or self._clock() >= told_s + _SILENCE_S

    def line(self, iterations: int, figures: str, *, is_over: bool = False) -> str:
        """Returns a line such as `iteration 60/200: FID 86.5, 14 s left`."""
        if is_over:  # the last step has a round number, but is no round of training
            return f"after the last step: {figures}"
        self._told = self._clock(), self._share
        head = f"iteration {iterations}"
        if not self._config.minutes:
            head += f"/{self._config.iterations}"
        elif self._share:  # a coordinator does not tell its workers the time
            head += f" ({self._share:.0%})"
        left = f"{left_text(left_s)} left" if (left_s := self._left_s()) else ""
        return ": ".join(filter(None, (head, ", ".join(filter(None, (figures, left))))))

    def _left_s(self) -> float | None:
        if self._config.minutes:
            return 60 * self._config.minutes * (1 - self._share) if self._share else None
        first_s, first = self._first or (0.0, self._share)
        return time_left_s(self._share - first, 1 - first, self._clock() - first_s)
