"""How many iterations a peer makes in a round, so that unequal machines train together.

With a number of iterations, all rounds have the same length and fast nodes wait for slow ones. With
a time limit, a round lasts as long as the fastest machine needs for `exchange_every` iterations,
and every other node makes as many as fit.
"""

import math
from statistics import median_low
from typing import Final

from p2pgan.protocol._time_limit import TimeLimit
from p2pgan.protocol.settings import PeerSettings

SLACK: Final = 1.1
"""The factor by which a node's round may outlast that of the fastest machine."""

_RECOVERY: Final = 1.05
"""A node lengthens its rounds by this factor until it hears of a faster machine again."""

CATCH_UP_MAX: Final = 4
"""The longest round, in usual ones, of a node that makes up for the rounds that it has missed."""

_SPEED_MIN: Final = 0.01
_TIMED_ROUNDS: Final = 3


class Pace:
    """Decides how long a node's rounds are, when it scores, and when its time is over."""

    __slots__ = ("_iterations_s", "_scores", "_settings", "_speed", "is_regular", "is_scored",
                 "limit", "used_s", "work")  # fmt: skip

    def __init__(self, settings: PeerSettings) -> None:
        self._settings, self.limit = settings, TimeLimit(settings.limit_s)
        self.used_s = 0.0
        """For how long the run had trained at the end of the node's last round."""
        self._scores = 0
        self.is_scored = False
        """Whether the generator is scored after that round."""
        self.is_regular = not (self.limit.is_set and settings.pairing)
        """Whether all rounds have ended at multiples of `exchange_every`."""
        self._iterations_s: tuple[float, ...] = ()
        self._speed = 1.0
        """This machine's speed as a share of the fastest one's."""
        self.work = 1.0
        """The iterations of the latest round, as a share of those that the fastest node makes."""

    @property
    def iteration_s(self) -> float:
        """The recent time of an iteration; 0 until it is known."""
        return median_low(self._iterations_s or [0.0])

    @property
    def round_s(self) -> float:
        """The time for which a round should train; 0 until it is known."""
        return self._speed * self._settings.exchange_every * self.iteration_s

    @property
    def is_out_of_time(self) -> bool:
        return self.used_s >= self.limit.limit_s

    def restore(self, used_s: float) -> None:
        self.limit, self.used_s = TimeLimit(self._settings.limit_s, used_s), used_s

    def begin(self, now: float) -> None:
        self.limit.start(now)
        self.used_s = self.limit.used_s(now)
        self._scores = self.limit.parts_over(self._settings.timed_scores, now)

    def finish_round(self, rounds: int, now: float) -> None:
        """Reads the clock at the end of the round with the number `rounds`."""
        settings, self.used_s = self._settings, self.limit.used_s(now)
        before, self._scores = self._scores, self.limit.parts_over(settings.timed_scores, now)
        by_rounds = rounds <= settings.rounds and settings.is_scored(rounds)
        self.is_scored = by_rounds or self._scores > before

    def trained(self, iterations: int, train_s: float | None) -> None:
        if iterations and train_s:
            self._iterations_s = (*self._iterations_s, train_s / iterations)[-_TIMED_ROUNDS:]
        self._speed = min(1.0, _RECOVERY * self._speed)

    def hear(self, round_s: float) -> None:
        """Takes the `round_s` of a neighbor."""
        if self.limit.is_set and 0 < round_s < self.round_s:
            self._speed = max(_SPEED_MIN, self._speed * round_s / self.round_s)

    def length(self, rounds: int, iterations: int) -> int:
        """Returns the iterations of the next round, after so many `rounds` and `iterations`."""
        settings = self._settings
        usual, left = settings.exchange_every, settings.iterations - iterations
        is_behind = settings.pairing is not None and iterations < rounds * usual
        self.is_regular &= not is_behind
        if self.is_regular and self.limit.is_set:
            length = usual - iterations % usual
        elif self.is_regular:
            length = (rounds + 1) * usual - iterations
        elif self.limit.is_set:
            # A machine may be very slow, so a single iteration measures it first.
            fitting = int(SLACK * self._speed * usual) if self._iterations_s else 1
            length = max(1, min(usual, fitting))
            self.work = length / usual
        else:
            due = math.ceil(left / (settings.rounds - rounds)) if rounds < settings.rounds else 0
            length = min(max(usual, due), CATCH_UP_MAX * usual)
        return min(length, left)
