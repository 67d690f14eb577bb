"""Learning trend and time left, as the dashboard, the report and the terminal show them."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, Literal

from p2pgan.inspect.text import duration_text

Trend = Literal["unknown", "learning", "plateau", "far", "flat", "worse", "diverged"]
"""`plateau`: FID has fallen and falls no more; `far`: likewise, but far above that of real images;
`flat`: it has not fallen."""

NOISE: Final = 0.1
"""Share of an FID by which another must differ to count as lower or higher."""

NEAR_REAL: Final = 3
"""A level FID within this factor of that of real images has fallen before the first score."""

FAR_FROM_REAL: Final = 5
"""A level FID beyond this factor of that of real images is no success; good runs end near 2."""

STEPS: Final = 10
"""Segments of the run whose mean FIDs give its trend."""

VERDICTS: Final[Mapping[Trend, tuple[str, str]]] = {
    "unknown": ("Too early to say", "Too few scores to say"),
    "learning": ("It is learning", "It kept learning"),
    "plateau": ("Learned, now level", "Learned, then level"),
    "far": ("Stalled, far from real images", "Stalled, far from real images"),
    "flat": ("Not improving", "It did not improve"),
    "worse": ("Getting worse", "It got worse"),
    "diverged": ("It has diverged", "It has diverged"),
}
"""The wording of each trend during the run and after it."""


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
    if not is_level:
        return "learning"
    return "far" if real_fid and last > FAR_FROM_REAL * real_fid else "plateau"


def trend_text(tendency: Trend, *, is_over: bool, has_sound: bool) -> str:
    """A trend in words; `has_sound`: some generator has a finite score."""
    is_partly = tendency == "diverged" and has_sound
    return "Partly diverged" if is_partly else VERDICTS[tendency][is_over]


def in_steps(curve: Sequence[tuple[int, float]]) -> list[float]:
    """Of `(iterations, FID)`: the first FID, the mean of each of `STEPS` segments, and the last."""
    if len(curve) < 2:
        return [fid for _, fid in curve]
    (_, first), *between, (total, last) = curve
    steps: dict[int, list[float]] = {}
    for iterations, fid in between:
        steps.setdefault(iterations * STEPS // max(total, 1), []).append(fid)
    return [first, *(sum(fids) / len(fids) for fids in steps.values()), last]
