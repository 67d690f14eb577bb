"""Turns the FIDs of nodes that score at different times into one evenly spaced series."""

import math
from collections.abc import Iterable, Sequence

import numpy as np

from p2pgan.record.verdict import STEPS, in_steps


def mean_course(curves: Iterable[Sequence[tuple[int, float]]]) -> list[float]:
    """Returns the mean of these curves of (iteration, FID) at up to `STEPS` equal intervals.

    The series runs from the first score to the last. A resumed run has scored its beginning more
    often than its end, and a slow node scores less often than a fast one. Each curve is therefore
    interpolated first, so that a third of the series is a third of every node's training.
    """
    finite = [[point for point in curve if math.isfinite(point[1])] for curve in curves]
    if not (finite := [curve for curve in finite if curve]):
        return []
    shares = [_shares_of_training([iterations for iterations, _ in curve]) for curve in finite]
    begin = min(one[0] for one in shares)
    count = min(STEPS, max(*map(len, finite), round(1 / max(begin, 1 / STEPS))))
    grid = np.linspace(begin, 1, count)
    series = [np.interp(grid, at, in_steps(one)) for at, one in zip(shares, finite, strict=True)]
    return [float(fid) for fid in np.mean(series, axis=0)]


def _shares_of_training(iterations: Sequence[int]) -> list[float]:
    """Returns how far a node had trained at each FID that `in_steps` makes of its scores."""
    total = iterations[-1]
    return in_steps([(made, made / total if total else 1.0) for made in iterations])
