"""Adaptive deadlines, and many alarms on one timer.

No constant deadline suits all hardware. `Deadline` uses the median and the median absolute
deviation, which a few late answers do not move. The thesis (5.2.1) only asks for "a time limit".
"""

import math
from collections import deque
from dataclasses import dataclass
from statistics import median
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import CancelTimer, SetTimer

REMEMBERED: Final = 64
"""The number of response times kept."""

KNOWN_MIN: Final = 8
"""The fewest response times that give an estimate."""

FORBEARANCE: Final = 4
"""How many times slower than the others a node may be before it counts as hung."""

_SLOWEST: Final = 100
"""How many times slower than the others a healthy node may be, and still be waited for."""

SLACK: Final = 1.5
"""The shortest deadline, as a multiple of the median. Without it, very regular answers would make a
slightly slower node always late.
"""

NORMAL_SPREAD: Final = 1.4826
"""Standard deviation of a normal distribution over its median absolute deviation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadlineSettings:
    """The parameters of a `Deadline`, a timeout that adapts to measured response times."""

    first_s: float = 30.0
    """The deadline until there is an estimate."""
    min_s: float = 1.0
    spread: float = 6.0
    """The deadline is the median plus this many estimated standard deviations."""


class Deadline:
    """An adaptive timeout: the median response time plus a multiple of the times' spread.

    With too few measurements, it is `first_s` or a multiple of the longest time so far, whichever
    is larger. Otherwise, if the work takes longer than `first_s`, all but the first response would
    be late.
    """

    __slots__ = ("_limit_s", "_settings", "_times_s")

    def __init__(self, settings: DeadlineSettings) -> None:
        self._settings = settings
        self._times_s: deque[float] = deque(maxlen=REMEMBERED)
        self._limit_s: float | None = None

    def observe(self, time_s: float) -> None:
        """Records a response time in seconds. Late responses count too, so that the timeout can
        grow."""
        self._times_s.append(max(0.0, time_s))
        self._limit_s = None

    @property
    def is_begun(self) -> bool:
        """Whether at least one response time has been recorded."""
        return bool(self._times_s)

    @property
    def is_known(self) -> bool:
        """Whether enough response times have been recorded to estimate the usual one."""
        return len(self._times_s) >= KNOWN_MIN

    @property
    def limit_s(self) -> float:
        """The current timeout in seconds, after which a response counts as late."""
        if self._limit_s is None:
            self._limit_s = self._usual_s() if self.is_known else self._first_s()
        return self._limit_s

    @property
    def patience_s(self) -> float:
        """The seconds after which a response counts as lost rather than late; a multiple of
        `limit_s`."""
        return FORBEARANCE * self.limit_s

    @property
    def longest_s(self) -> float:
        """The seconds after which even a node that may just be slow is not waited for."""
        return max(self._settings.first_s, _SLOWEST * median(self._times_s or [0.0]))

    def _first_s(self) -> float:
        return max(self._settings.first_s, FORBEARANCE * max(self._times_s, default=0.0))

    def _usual_s(self) -> float:
        middle = median(self._times_s)
        deviation = median(abs(time_s - middle) for time_s in self._times_s)
        usual = middle + self._settings.spread * NORMAL_SPREAD * deviation
        return max(self._settings.min_s, SLACK * middle, usual)


class Alarms[Key: (str, int)]:
    """Multiplexes many timeouts (alarms), each identified by a key, onto one named timer.

    Invariant: while any alarm is pending, the timer is set no later than the earliest.
    """

    __slots__ = ("_core", "_due_s", "_name", "_timer_s")

    def __init__(self, core: Core, name: str) -> None:
        self._core = core
        self._name = name
        self._due_s: dict[Key, float] = {}
        self._timer_s: float | None = None

    def put(self, key: Key, delay_s: float) -> None:
        """Sets the alarm `key` to go off in `delay_s` seconds, replacing any earlier
        time for it."""
        self._due_s[key] = self._core.now + delay_s
        self._set_timer(self._due_s[key])

    def drop(self, key: Key) -> None:
        self._due_s.pop(key, None)
        if not self._due_s and self._timer_s is not None:
            self._timer_s = None
            self._core.emit(CancelTimer(name=self._name))

    def clear(self) -> None:
        for key in list(self._due_s):
            self.drop(key)

    def take(self) -> list[Key]:
        """Removes the alarms that are due and returns their keys, earliest first.

        Call it when the shared timer fires.
        """
        self._timer_s = None
        due = sorted((at_s, key) for key, at_s in self._due_s.items() if at_s <= self._core.now)
        for _, key in due:
            del self._due_s[key]
        if self._due_s:
            self._set_timer(min(self._due_s.values()))
        return [key for _, key in due]

    def _set_timer(self, at_s: float) -> None:
        """Sets the shared timer to `at_s`, unless it is already set to fire earlier."""
        if self._timer_s is None or at_s < self._timer_s:
            self._timer_s = at_s
            self._core.emit(SetTimer(name=self._name, at_s=at_s))

    def validate(self, key: Key) -> None:
        if key in self._due_s:
            assert self._timer_s is not None, f"{key} is due without a timer"
            assert self._timer_s <= self._due_s[key], f"{key} is due before the timer"

    def pending(self) -> list[Key]:
        return list(self._due_s)

    def has(self, key: Key) -> bool:
        return key in self._due_s

    def is_due(self, key: Key) -> bool:
        """Returns whether the alarm is due now, even if the timer has not fired yet."""
        return self._due_s.get(key, math.inf) <= self._core.now
