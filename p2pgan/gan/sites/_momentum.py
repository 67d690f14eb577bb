"""Momentum from round to round, by which sites that average a `joint-` generator learn faster.

The mean of several sites' steps is less noisy than each, so the generator may move further than one
site would take it. A round therefore begins with a leap in the direction of the last rounds, as in
Nesterov's method. The round's own steps then correct what the leap has overshot.

Shape letter: P trained values of the generator.
"""

from typing import Final

import torch
from torch import Tensor

_SHARE_MAX: Final = 0.65
"""The greatest share of the velocity that a leap repeats."""

_ROUND_MAX: Final = 16
"""The most iterations that a leap stands for. Over longer times, sites change the generator in the
same way, and their mean is hardly less noisy than each."""

_SMOOTHING: Final = 0.5
"""The weight of the latest round in the velocity. At 1, late networks make two sites oscillate."""

_MERGE_WEIGHT: Final = 0.5
"""How much the change that a merge makes counts as movement. At 0, unlike sites leap apart. At 1,
the setback from each late network cancels most of the momentum."""


def leap_share(sites: int, period: int) -> float:
    """Returns the share of the velocity to repeat, if `sites` average every `period` iterations."""
    return min(_SHARE_MAX, 1 - 1 / sites) * min(1, _ROUND_MAX / period)


class Momentum:
    """Follows how one site's generator moves from round to round."""

    STATE = ("_start_P", "_velocity_P", "_share")

    def __init__(self) -> None:
        self._start_P: Tensor | None = None
        """The weights after the last leap."""
        self._velocity_P: Tensor | None = None
        self._share = 0.0

    def leap(self, weights_P: Tensor, drift_P: Tensor, share: float) -> Tensor:
        """Returns the change with which a round begins at these weights.

        `drift_P` is the sum of the site's own steps in the last round. No leap is longer than that,
        whatever a peer has sent or a newcomer has adopted.
        """
        velocity_P = torch.zeros_like(weights_P)
        if self._start_P is not None and self._velocity_P is not None:
            moved_P = drift_P.lerp(weights_P - self._start_P, _MERGE_WEIGHT)
            moved_P += self._share * self._velocity_P
            velocity_P = self._velocity_P.lerp(moved_P, _SMOOTHING)
            velocity_P *= (drift_P.norm() / (_SHARE_MAX * velocity_P.norm())).clamp(max=1)
            velocity_P.nan_to_num_(0, 0, 0)  # a diverged generator may get sound weights again
        leap_P = share * velocity_P
        self._start_P, self._velocity_P, self._share = weights_P + leap_P, velocity_P, share
        return leap_P
