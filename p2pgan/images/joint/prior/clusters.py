"""The Gaussians that a profile suggests, from which a site draws descriptions.

Shape letters: M images, G clusters, B batch, D description, F frame, V values.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.gan.modules.state import CPU
from p2pgan.images.joint.prior.flow import normal, times_of
from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.profiles import TONE_NOISE, Profile

_VARIANCE_FLOOR: Final = 1e-3

_SPREAD_MAX: Final = 4.0
"""The most that a value of a mean or a frame is expected to vary, as a variance."""


@dataclass(frozen=True)
class Clusters:
    """A Gaussian for each of a site's clusters. Only MD-GAN sends draws from them."""

    labels_G: Tensor
    means_GD: Tensor
    variances_GD: Tensor
    axes_GDD: Tensor
    """The eigenvectors of each covariance, as columns."""
    roots_GDD: Tensor
    """The symmetric root of each covariance. Unlike the axes, it does not hang on rounding."""
    chances_G: np.ndarray
    """How often training draws each cluster."""
    reach: float
    """The greatest distance of one of the site's descriptions from the nearest mean."""

    @classmethod
    def of(
        cls,
        profile: Profile,
        frames: Frames,
        chances_G: np.ndarray,
        values_MD: Tensor,
        device: torch.device = CPU,
    ) -> Clusters:
        """The site's descriptions `values_MD`, which are on the CPU, give only the reach."""
        means_GD, covariances_GDD = gaussians_of(profile, frames)
        variances_GD, axes_GDD = torch.linalg.eigh(covariances_GDD)
        variances_GD = variances_GD.clamp(min=0) + _VARIANCE_FLOOR
        roots_GDD = axes_GDD * variances_GD.sqrt()[:, None] @ axes_GDD.mT
        reach = float(torch.cdist(values_MD, means_GD.float()).amin(1).max())
        means_GD, variances_GD, axes_GDD, roots_GDD = (
            to_device(one.float(), device) for one in (means_GD, variances_GD, axes_GDD, roots_GDD)
        )
        labels_G = to_device(np.array(profile.labels), device)
        return cls(labels_G, means_GD, variances_GD, axes_GDD, roots_GDD, chances_G, reach)

    def flow(self, rng: np.random.Generator, count: int) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        """Returns points of the flow to the Gaussians: their labels, places, times and velocities.

        A velocity is the exact mean over all paths through its point to its Gaussian, which is far
        less noisy than that of a single path.
        """
        chosen = self._chosen(rng, count)
        means_BD, variances_BD = self.means_GD[chosen], self.variances_GD[chosen]
        axes_BDD, times_B1 = self.axes_GDD.index_select(0, chosen), times_of(rng, count, means_BD)
        spread_BD = times_B1**2 * variances_BD + (1 - times_B1) ** 2
        normals_B1D = normal(rng, count, 1, means_BD.shape[1], like=means_BD)
        offsets_BD = (normals_B1D @ axes_BDD)[:, 0] * spread_BD.sqrt()
        rates_BD = (times_B1 * variances_BD - (1 - times_B1)) / spread_BD
        both_B2D = torch.stack([offsets_BD, rates_BD * offsets_BD], 1) @ axes_BDD.mT
        points_BD, velocities_BD = both_B2D.unbind(1)
        return (
            self.labels_G[chosen],
            points_BD + times_B1 * means_BD,
            times_B1,
            velocities_BD + means_BD,
        )

    def drawn(self, rng: np.random.Generator, count: int) -> tuple[Tensor, Tensor]:
        """Draws descriptions, and returns them with their labels."""
        chosen = self._chosen(rng, count)
        return self._draws(rng, chosen), self.labels_G[chosen]

    def nearby(
        self, rng: np.random.Generator, descriptions_BD: Tensor, labels_B: Tensor
    ) -> tuple[Tensor, Tensor]:
        """Returns the mean of each description's nearest cluster of its class, and a draw."""
        chosen = self._nearest(descriptions_BD, labels_B)
        return self.means_GD[chosen], self._draws(rng, chosen)

    def nearest_means(self, descriptions_BD: Tensor, labels_B: Tensor) -> Tensor:
        return self.means_GD[self._nearest(descriptions_BD, labels_B)]

    def _nearest(self, descriptions_BD: Tensor, labels_B: Tensor) -> Tensor:
        distances_BG = torch.cdist(descriptions_BD, self.means_GD)
        return distances_BG.masked_fill(labels_B[:, None] != self.labels_G, torch.inf).argmin(1)

    def _chosen(self, rng: np.random.Generator, count: int) -> Tensor:
        numbers = rng.choice(len(self.chances_G), count, p=self.chances_G)
        return to_device(numbers, self.means_GD.device)

    def _draws(self, rng: np.random.Generator, chosen: Tensor) -> Tensor:
        means_BD = self.means_GD[chosen]
        normals_BD1 = normal(rng, *means_BD.shape, 1, like=means_BD)
        return means_BD + (self.roots_GDD[chosen] @ normals_BD1)[..., 0]

    def are_foreign(self, descriptions_BD: Tensor, labels_B: Tensor) -> Tensor:
        """Returns which descriptions are of another class or kind than all of the site's images."""
        is_far_B = torch.cdist(descriptions_BD, self.means_GD).amin(1) > self.reach
        return is_far_B | ~torch.isin(labels_B, self.labels_G)


def gaussians_of(profile: Profile, frames: Frames) -> tuple[Tensor, Tensor]:
    """Returns the mean and the covariance of each cluster, with what noise can be removed."""
    of_tone = frames.tones**2
    parts = [slice(of_tone), *(slice(one, one + 1) for one in range(of_tone, frames.size))]
    errors_GF = profile.frame_errors_G[:, None].expand_as(profile.frames_GF)
    roots_GDD = frames.power(_shrunk(profile.frames_GF, errors_GF, parts), 0.5)
    errors_GD = profile.mean_errors_G[:, None] * roots_GDD.square().sum(1)
    errors_GD *= profile.frame_errors_G.clamp(min=1)[:, None]  # so rough a frame may be too small
    errors_GD[:, frames.tone] *= TONE_NOISE**2
    means_GD = _shrunk(profile.means_GD, errors_GD, frames.parts)
    return means_GD, roots_GDD @ profile.factors.covariance(frames) @ roots_GDD


def _shrunk(values_GV: Tensor, errors_GV: Tensor, parts: Sequence[slice]) -> Tensor:
    """Draws each cluster's values toward those of all, as far as their squared errors explain.

    How far a part really lies from the others is estimated half from its cluster, half from all.
    """
    columns = []
    for part in parts:
        own_GV, errors_G1 = values_GV[:, part], errors_GV[:, part].mean(1, keepdim=True)
        center_V = (own_GV / errors_G1).sum(0) / ((1 / errors_G1).sum() + 1 / _SPREAD_MAX)
        offsets_GV = own_GV - center_V
        excess_G1 = offsets_GV.square().mean(1, keepdim=True) - errors_G1
        usual = (excess_G1 / errors_G1).sum() / (1 / errors_G1).sum()
        real_G1 = ((excess_G1.clamp(min=0) + usual.clamp(min=0)) / 2).clamp(max=_SPREAD_MAX)
        columns.append(center_V + offsets_GV * real_G1 / (real_G1 + errors_G1))
    return torch.cat(columns, 1)
