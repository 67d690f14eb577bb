"""Outer momentum, by which sites that average a `joint-` generator learn faster.

The mean of several sites' steps is less noisy than each, so the generator may move further than one
site would take it. A round therefore begins with an outer step in the direction of the last rounds,
as in Nesterov's method. The round's own steps then correct what the outer step has overshot.

Shape letter: P trained values of the generator.
"""

import math
from typing import ClassVar, Final

import torch
from torch import Tensor

SHARE_MAX: Final = 0.65
"""The greatest share of the velocity that an outer step repeats, unless many sites meet often."""

_FEW_SITES, _MANY_SITES, _SHARE_OF_MANY = 4, 16, 0.8
"""The numbers of paired sites between which that share rises, and where it ends."""

_SHORT_ROUND: Final = 4
"""The iterations of a round beyond which the rise shrinks."""

_ROUND_MAX: Final = 16
"""The most iterations that an outer step stands for. Over longer times, sites change the
generator in the same way, and their mean is hardly less noisy than each."""

_SMOOTHING: Final = 0.5
"""The weight of the latest round in the velocity. At 1, late networks make two sites oscillate."""

_MERGE_WEIGHT: Final = 0.5
"""How much the change that a merge makes counts as movement. At 0, unlike sites move apart. At 1,
the setback from each late network cancels most of the momentum."""

_MERGE_MIN: Final = 0.01
"""The least change, relative to a round's own steps, that is a merge and not a rounding error."""

_UNMERGED_ROUNDS: Final = 2
"""Outer steps end after so many rounds without a merge. Random pushes often skip one."""


def paired_share_max(sites: int, period: int) -> float:
    """Returns the greatest share for sites that merge fresh networks.

    The mean of more sites is less noisy. With late networks, a larger share would oscillate.
    """
    rise = min(1, max(0, math.log(sites / _FEW_SITES, _MANY_SITES / _FEW_SITES)))
    return SHARE_MAX + (_SHARE_OF_MANY - SHARE_MAX) * rise * min(1, _SHORT_ROUND / period)


def outer_share(sites: int, period: int, most: float = SHARE_MAX) -> float:
    """Returns the share of the velocity to repeat, if `sites` average every `period` iterations."""
    return min(most, 1 - 1 / sites) * min(1, _ROUND_MAX / period)


class OuterMomentum:
    """Follows how one site's generator moves from round to round."""

    STATE: ClassVar = {
        "start": "_start_P",
        "velocity": "_velocity_P",
        "share": "_share",
        "period": "_period",
        "unmerged": "_unmerged",
    }

    def __init__(self) -> None:
        self._start_P: Tensor | None = None
        """The weights after the last outer step."""
        self._velocity_P: Tensor | None = None
        self._share, self._period = 0.0, 1
        self._unmerged = 0
        """How many rounds in a row have ended without a merge."""

    def outer_step(
        self, weights_P: Tensor, drift_P: Tensor, sites: int, period: int, most: float = SHARE_MAX
    ) -> Tensor:
        """Returns the change with which a round of `period` iterations begins at these weights.

        `drift_P` is the sum of the site's own steps in the last round. No outer step is longer than
        that, whatever a peer has sent or a newcomer has adopted.
        """
        velocity_P, reach = torch.zeros_like(weights_P), drift_P.norm()
        if self._start_P is not None and self._velocity_P is not None:
            merge_P = weights_P - self._start_P - drift_P
            self._unmerged = 0 if merge_P.norm() > _MERGE_MIN * reach else self._unmerged + 1
            moved_P = self._share * self._velocity_P + drift_P + _MERGE_WEIGHT * merge_P
            velocity_P = self._velocity_P.lerp(moved_P, _SMOOTHING)
            velocity_P *= (reach / (most * velocity_P.norm())).clamp(max=1)
            velocity_P *= min(1, period / self._period)  # fewer steps can correct less
            velocity_P.nan_to_num_(0, 0, 0)  # a diverged generator may get sound weights again
        self._share = outer_share(sites, period, most) if self._unmerged < _UNMERGED_ROUNDS else 0.0
        step_P = self._share * velocity_P
        self._start_P, self._velocity_P, self._period = weights_P + step_P, velocity_P, period
        return step_P
