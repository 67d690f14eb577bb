"""Formats numbers, sizes, names and times."""

import math
from collections.abc import Iterable

from p2pgan.files import natural
from p2pgan.text.escaping import printable


def bytes_text(size_bytes: float) -> str:
    """Formats a number of bytes in B, kB, MB or GB, such as `1.5 MB`. A kB is 1000 B."""
    for unit, decimals in (("B", 0), ("kB", 1), ("MB", 1)):
        if abs(round(size_bytes, decimals)) < 1000:
            return f"{size_bytes:.{decimals}f} {unit}"
        size_bytes /= 1000
    return f"{size_bytes:.1f} GB"


def count_text(count: int, noun: str) -> str:
    """Formats a count with its noun, such as `1 node` or `2 nodes`."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def number_text(value: float | None) -> str:
    """Formats a number with four significant digits, or as a dash if it is missing or not
    finite."""
    if value is None or not math.isfinite(value):
        return "-"
    return f"{value:.4g}"


def figure_text(value: float | None) -> str:
    """Formats a number for a table: `0.421`, `5.91`, `1,303`, or a dash if missing or not finite.

    It shows about three significant digits, but never drops digits before the decimal point.
    """
    if value is None or not math.isfinite(value):
        return "–"
    if abs(value) >= 10:
        return f"{value:,.{0 if abs(value) >= 100 else 1}f}"
    if abs(value) >= 1:
        return f"{value:.2f}"
    return f"{value:.3f}" if abs(value) >= 0.01 else f"{value:.3g}"


def like(value: float, told: str) -> str:
    """Formats `value` with as many decimals as `told`, which is an already formatted number."""
    return f"{value:,.{len(told.partition('.')[2])}f}"


def duration_text(duration_s: float) -> str:
    """Formats a duration in its two largest units: `8.2 s`, `3 min 20 s`, `2 h 5 min`."""
    if duration_s < 100:
        return f"{duration_s:.1f} s"
    for unit_s, unit, below_s, below in ((86400, "d", 3600, "h"), (3600, "h", 60, "min")):
        if duration_s >= unit_s:
            return f"{duration_s // unit_s:.0f} {unit} {duration_s % unit_s // below_s:.0f} {below}"
    return f"{duration_s // 60:.0f} min {duration_s % 60 // 1:.0f} s"


def names_text(names: Iterable[str], most: int = 6) -> str:
    """Formats names as a sorted list, such as "`a`, `b` and 3 more", showing at most `most`."""
    ordered = sorted(names, key=natural)
    shown = [f"`{printable(name)}`" for name in ordered[:most]]
    if len(ordered) > most:
        return f"{', '.join(shown)} and {len(ordered) - most} more"
    return " and ".join([", ".join(shown[:-1]), shown[-1]] if len(shown) > 1 else shown)


def time_left_s(done: float, total: float, spent_s: float) -> float | None:
    """Estimates the seconds remaining, given that `done` of `total` steps took `spent_s` seconds.

    Returns `None` if nothing is done yet.
    """
    return max(total - done, 0) * spent_s / done if done > 0 else None


def left_text(left_s: float) -> str:
    """Formats a remaining time coarsely, such as `8 s`, `12 min` or `2 h 5 min`."""
    if left_s < 100:
        return f"{math.ceil(left_s)} s"
    minutes = round(left_s / 60)
    return f"{minutes} min" if minutes < 60 else duration_text(60 * minutes)
