"""Learning trend and time left, as both the dashboard and the terminal show them."""

import math
from collections.abc import Iterable, Sequence
from typing import Final, Literal

from p2pgan.inspect.text import duration_text

Trend = Literal["unknown", "learning", "plateau", "flat", "worse", "diverged"]
"""`plateau`: FID has fallen and falls no more; `flat`: it has not fallen."""

NOISE: Final = 0.1
"""Share of an FID by which another must differ to count as lower or higher."""

NEAR_REAL: Final = 3
"""A level FID within this factor of that of real images has fallen before the first score."""


def time_left_s(done: float, total: float, spent_s: float) -> float | None:
    """Seconds until `total` at the pace at which `done` was reached; `None`: nothing is done."""
    return max(total - done, 0) * spent_s / done if done > 0 else None


def left_text(left_s: float) -> str:
    """An estimate without false precision: `8 s`, `12 min`, `2 h 5 min`."""
    if left_s < 100:
        return f"{math.ceil(left_s)} s"
    return f"{left_s / 60:.0f} min" if left_s < 3600 else duration_text(left_s)


def mean_fid(fids: Iterable[float | None]) -> float | None:
    """The mean over nodes; NaN if one has diverged, since the rest would flatter the run; `None`
    without any."""
    values = [math.nan if fid is None else fid for fid in fids]
    return sum(values) / len(values) if values else None


def trend(fids: Sequence[float], real_fid: float | None = None) -> Trend:
    """Classifies mean FIDs taken at about even steps, earliest first."""
    if fids and not math.isfinite(fids[-1]):
        return "diverged"
    fids = [fid for fid in fids if math.isfinite(fid)]
    if len(fids) < 2:
        return "unknown"
    first, best, last = fids[0], min(fids), fids[-1]
    if last > best * (1 + 2 * NOISE) and last > (first + best) / 2:  # half of the gain is lost
        return "worse"
    if last > first * (1 - NOISE):
        return "plateau" if real_fid and last < NEAR_REAL * real_fid else "flat"
    later = fids[len(fids) // 3 :]
    half = len(later) // 2
    is_level = half > 1 and sum(later[-half:]) > sum(later[:half]) * (1 - NOISE / 2)
    return "plateau" if is_level else "learning"
