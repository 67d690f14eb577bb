"""When training ends: at a time limit, or once the FID has stopped improving.

A time limit needs no synchronized clocks, since nodes tell only durations.
"""

import math
from typing import ClassVar, Final

SAVING_SHARE: Final = 0.05
"""The share of the time that checkpoints may take."""


class TimeLimit:
    """Measures for how long a run has trained. Without a limit, `limit_s` is infinite."""

    __slots__ = ("_before_s", "_began_s", "is_held", "limit_s")

    def __init__(self, limit_s: float, before_s: float = 0.0) -> None:
        """`before_s` is the time that the run had used at the node's checkpoint."""
        self.limit_s, self._before_s = limit_s, before_s
        self._began_s, self.is_held = math.inf, False

    @property
    def is_set(self) -> bool:
        return self.limit_s < math.inf

    @property
    def is_running(self) -> bool:
        """Whether there is a limit, and its clock has started."""
        return self.is_set and self._began_s < math.inf

    def start(self, now: float) -> None:
        """Starts the clock, unless it runs already."""
        self._began_s, self.is_held = min(self._began_s, now - self._before_s), False

    def hold(self, now: float) -> None:
        """Stops the clock until it is started again."""
        self._before_s, self._began_s, self.is_held = self.used_s(now), math.inf, True

    def skip(self, lost_s: float, now: float) -> None:
        """Leaves out the last `lost_s` seconds."""
        self._began_s = min(self._began_s + lost_s, max(now, self._began_s))

    def hear(self, used_s: float, now: float) -> None:
        """Takes the time of a node that began earlier, so that both end together."""
        if not self.is_held:
            self._began_s = min(self._began_s, now - max(used_s, self._before_s))

    def used_s(self, now: float) -> float:
        return max(self._before_s, now - self._began_s)

    def left_s(self, now: float) -> float:
        """Returns the time that remains, which is negative after the end."""
        return self.limit_s - self.used_s(now)

    def is_over(self, now: float) -> bool:
        return self.used_s(now) >= self.limit_s

    def parts_over(self, parts: int, now: float) -> int:
        """Returns how many of so many equal parts of the time have passed."""
        return int(parts * self.used_s(now) / self.limit_s)


class Chore:
    """Spaces recurring work `every_s` apart, or further if it would exceed a `share` of the time.

    With an `every_s` of 0, the work is never due.
    """

    __slots__ = ("_every_s", "_share", "_took_s", "_wait_s", "since_s")

    def __init__(self, every_s: float, share: float, since_s: float = -math.inf) -> None:
        self._every_s, self._share = every_s, share
        self._wait_s, self._took_s = every_s, 0.0
        self.since_s = since_s
        """When the wait began."""

    def is_due(self, now: float) -> bool:
        return self._every_s > 0 and now - self.since_s >= self._wait_s

    def done(self, began_s: float, now: float) -> None:
        # The shorter of two times counts, so that one stall does not put the work off for hours.
        usual_s = min(self._took_s, now - began_s)
        self._wait_s = max(self._every_s, usual_s / self._share - usual_s)
        self.since_s, self._took_s = now, now - began_s


class Patience:
    """Early stopping: ends training after `limit` scores in a row without a new lowest FID.

    A limit of 0 turns it off.
    """

    STATE: ClassVar = {"lowest": "lowest", "waited": "waited"}

    def __init__(self, limit: int) -> None:
        self.limit, self.lowest, self.waited = limit, math.inf, 0

    def note(self, fid: float | None) -> None:
        """Records an FID score. `None` means a diverged generator, and counts as no improvement."""
        self.waited += 1
        if fid is not None and fid < self.lowest:
            self.lowest, self.waited = fid, 0

    @property
    def is_over(self) -> bool:
        """Whether the FID has not improved for `limit` scores in a row, so that training should
        end."""
        return 0 < self.limit <= self.waited
