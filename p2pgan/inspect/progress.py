"""Estimates and formats a run's remaining time, for the dashboard, report and terminal."""

import math

from p2pgan.text.wording import duration_text


def time_left_s(done: float, total: float, spent_s: float) -> float | None:
    """Estimates the seconds remaining, given that `done` of `total` steps took `spent_s` seconds.

    Returns `None` if nothing is done yet.
    """
    return max(total - done, 0) * spent_s / done if done > 0 else None


def left_text(left_s: float) -> str:
    """Formats a remaining time coarsely, such as `8 s`, `12 min` or `2 h 5 min`."""
    if left_s < 100:
        return f"{math.ceil(left_s)} s"
    return f"{left_s / 60:.0f} min" if left_s < 3600 else duration_text(left_s)
