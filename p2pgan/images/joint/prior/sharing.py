"""Lets sites that are alike average their profiles, and so the noise in them.

The *shared profile* is a buffer of the discriminator, which exchanges average like the weights and
which no export holds. In every round, a site moves it a little toward its own profile, so it comes
to rest at the weighted mean of those that train. That needs no message of its own, and no site
waits for another. A site that has left fades from it.

A site takes from the shared profile only as much as its own noise can explain (James and Stein
1961). One that is unlike the others keeps its own values, also if the shared ones are forged.

| section | values |
| --- | --- |
| presence | how much of the buffer is from each slot |
| factors | a weight, and the weighted `Factors` |
| each of the first classes | a weight, and the weighted mean and frame of its largest cluster |

Shape letters: V values of the buffer, S slots, D description, F frame, G clusters.
"""

import math
from typing import Final

import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.factors import Factors
from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.profiles import TONE_NOISE, Profile

CLASSES: Final = 32
"""The classes that can be shared. The buffer has a fixed size, so that classes can be added."""

_PULL: Final = 1 / 32
"""The share of the buffer that a site replaces in a round."""

_WEIGHT_MAX, _UNIT = 64.0, 256.0
"""The greatest weight of a site, and the weight that is stored as 1. The buffer then moves far less
than the discriminator's weights, by whose distances the guard judges a partner."""

_MARGIN, _DEVIATIONS = 1.2, 1.5
"""A difference counts as noise up to this factor on its expected size and so many deviations."""

_ALONE, _KEPT_MAX = 0.99, 0.5
"""A site with a greater share of all weight, or of a difference that is real, gains nothing."""


def shared_size(frames: Frames) -> int:
    """Returns the number of values in the shared profile."""
    return sum(_sections(frames))


def _sections(frames: Frames) -> list[int]:
    size = frames.described
    of_factors = 1 + size * (size + 1) // 2 + size + 3
    return [JointGenerator.SLOTS, of_factors, CLASSES * (1 + size + frames.size)]


class ProfileShare:
    """One site's part in the shared profile."""

    def __init__(self, own: Profile, slot: int, frames: Frames) -> None:
        self.own, self._slot, self._frames = own, slot, frames
        self._triangle = tuple(torch.triu_indices(frames.described, frames.described))
        by_error = own.mean_errors_G.argsort(descending=True, stable=True).tolist()
        self._largest = {own.labels[one]: one for one in by_error if own.labels[one] < CLASSES}
        """The cluster of each class that is shared, by label."""
        self._told_V = self._encoded()

    def _encoded(self) -> Tensor:
        own, factors = self.own, self.own.factors
        told_V = torch.zeros(shared_size(self._frames), dtype=torch.float64)
        presence_S, of_factors, rows = self._split(told_V)
        presence_S[self._slot] = 1
        numbers = told_V.new_tensor([factors.number, factors.blur, factors.variance_error])
        scatter = factors.scatter_DD[self._triangle]
        of_factors.copy_(_weighted(factors.weight, scatter, factors.log_variances_D, numbers))
        for label, cluster in self._largest.items():
            weight = 1 / float(own.mean_errors_G[cluster])
            rows[label] = _weighted(weight, own.means_GD[cluster], own.frames_GF[cluster])
        return told_V

    def _split(self, shared_V: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        presence_S, of_factors, rows = torch.split(shared_V, _sections(self._frames))
        return presence_S, of_factors, rows.view(CLASSES, -1)

    def contribute(self, shared_V: Tensor) -> None:
        """Moves the shared profile toward the site's own, in place."""
        shared_V.nan_to_num_(0, 0, 0).lerp_(to_device(self._told_V.float(), shared_V.device), _PULL)

    def combined(self, shared_V: Tensor) -> Profile:
        """Returns the site's profile, improved by those parts of the shared one that are alike."""
        presence_S, of_factors, rows = self._split(shared_V.cpu().double().nan_to_num(0, 0, 0))
        _, own_of_factors, own_rows = self._split(self._told_V)
        presence_S = presence_S.clamp(min=0)
        if presence_S.count_nonzero() == presence_S[self._slot].count_nonzero():  # it is alone
            return self.own
        # The buffer is a mean, of which this site is taken to be at least a usual part.
        usual = presence_S.square().sum() / presence_S.sum()
        presence = float(usual.maximum(presence_S[self._slot]))
        own = self.own
        means_GD, frames_GF = own.means_GD.clone(), own.frames_GF.clone()
        mean_errors_G, frame_errors_G = own.mean_errors_G.clone(), own.frame_errors_G.clone()
        for label, cluster in self._largest.items():
            if (share := _own_share(presence * own_rows[label], rows[label])) < 1:
                mean_D, frame_F = _values(rows[label]).tensor_split([self._frames.described])
                frames_GF[cluster], kept = self._frame(cluster, frame_F, share)
                frame_errors_G[cluster] *= _error_left(share, kept)
                means_GD[cluster], kept = self._mean(cluster, mean_D, frames_GF[cluster], share)
                mean_errors_G[cluster] *= _error_left(share, kept)
        factors = own.factors
        if (share := _own_share(presence * own_of_factors, of_factors)) < 1:
            factors = self._factors(_values(of_factors), share)
        return Profile(own.labels, means_GD, mean_errors_G, frames_GF, frame_errors_G, factors)

    def _frame(self, cluster: int, shared_F: Tensor, share: float) -> tuple[Tensor, float]:
        gap_F = self.own.frames_GF[cluster] - shared_F
        kept = _kept(gap_F, (1 - share) * float(self.own.frame_errors_G[cluster]))
        return self.own.frames_GF[cluster] - (1 - kept) * gap_F, kept

    def _mean(
        self, cluster: int, shared_D: Tensor, frame_F: Tensor, share: float
    ) -> tuple[Tensor, float]:
        """Judges each part alone, since sites may differ only in their colors or their masks."""
        frames, gap_D = self._frames, self.own.means_GD[cluster] - shared_D
        standardized_D = gap_D @ frames.power(frame_F, -0.5)
        standardized_D[frames.tone] /= TONE_NOISE
        error, kept_D = (1 - share) * float(self.own.mean_errors_G[cluster]), gap_D.clone()
        for part in frames.parts:
            kept_D[part] = _kept(standardized_D[part], error)
        return self.own.means_GD[cluster] - (1 - kept_D) * gap_D, float(kept_D.mean())

    def _factors(self, values: Tensor, share: float) -> Factors:
        own, size = self.own.factors, self._frames.described
        scatter, log_variances_D, numbers = values.tensor_split([-size - 3, -3])
        if not (numbers > 0).all():
            return own
        scatter_DD = torch.zeros_like(own.scatter_DD).index_put_(self._triangle, scatter)
        scatter_DD += scatter_DD.triu(1).T.clone()
        shared = Factors(scatter_DD, log_variances_D, *numbers.tolist())
        kept = max(
            _kept(own.signal_DD - shared.signal_DD, (1 - share) * own.scatter_error),
            _kept(own.log_variances_D - log_variances_D, (1 - share) * own.variance_error),
        )
        if kept > _KEPT_MAX:
            return own
        return shared.toward(own, kept)._replace(sites=1 / _error_left(share, kept))


def _weighted(weight: float, *values: Tensor) -> Tensor:
    return min(weight, _WEIGHT_MAX) / _UNIT * torch.cat([values[0].new_ones(1), *values])


def _values(weighted: Tensor) -> Tensor:
    return weighted[1:] / weighted[0]


def _own_share(own: Tensor, total: Tensor) -> float:
    """Returns the share of a site's weight in that of all sites, which is 1 if it is alone."""
    share = float(own[0] / total[0]) if total[0] > 0 else 1.0
    return share if share < _ALONE else 1.0


def _kept(gap: Tensor, error: float) -> float:
    """Returns the share of a difference that is real, if noise gives its values this variance."""
    count = gap.numel()
    by_noise = _MARGIN * error * (count + _DEVIATIONS * math.sqrt(2 * count))
    return max(0.0, 1 - by_noise / max(by_noise, float(gap.square().sum())))


def _error_left(share: float, kept: float) -> float:
    """Returns the factor by which sharing has reduced a squared error."""
    return share + (1 - share) * kept**2
