"""Attacks a site's profile as a peer that holds it exactly, and knows the population.

Each told statistic moves a little toward a member. The attack adds up how far each has moved toward
the patient in question, which is the likelihood ratio to first order. Made-up sites from the same
population show which scores that patient gets by chance.

Shape letters: M images, D description, F frame, G clusters, R ratios, S made-up sites, T tone.
"""

import numpy as np
import torch
from torch import Tensor

from p2pgan.images.joint.prior.dividing import RareLabels, divided
from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.profiles import TONE_NOISE, ImageCluster, Profile, profile_of

_LEAST, _RIDGE = 16, 0.3


def made_up_profile(values_MD: Tensor, labels: np.ndarray, frames: Frames, name: str) -> Profile:
    """Returns the profile of a site with one image for each patient. Its name sets its noise."""
    patients = np.arange(len(labels))
    rare = RareLabels(values_MD, (), patients, _LEAST)
    clusters = [
        ImageCluster(label, values_MD[rows], rows, np.array([f"{name} {row}" for row in rows]))
        for label in np.unique(labels).tolist()
        for rows in divided(values_MD, np.flatnonzero(labels == label), patients, _LEAST, rare)
    ]
    return profile_of(clusters, frames)


class Attacker:
    """Knows the descriptions of all images that a site's patients are drawn from."""

    def __init__(self, values_MD: Tensor, labels: np.ndarray, frames: Frames) -> None:
        self._values_MD, self._labels, self._frames = values_MD.double(), labels, frames
        self._offsets_MD, self._classes = torch.zeros_like(self._values_MD), {}
        for label in np.unique(labels).tolist():
            own_MD = self._values_MD[labels == label]
            shares_M = torch.full_like(own_MD[:, 0], 1 / len(own_MD))
            frame_F, _ = frames.fitted(own_MD, shares_M, len(own_MD))
            self._classes[label] = own_MD.mean(0), frame_F
            self._offsets_MD[labels == label] = (own_MD - own_MD.mean(0)) @ frames.power(
                frame_F, -0.5
            )
        self._covariance_DD = self._offsets_MD.T.cov()

    def calibrate(self, patients: int, rng: np.random.Generator, shadows: int = 32) -> None:
        """Learns each image's usual ratios, and their weights, from made-up sites of this size."""
        are_in_SM, found = torch.zeros(shadows, len(self._labels), dtype=torch.bool), []
        for number, is_in_M in enumerate(are_in_SM):
            rows = rng.choice(len(self._labels), patients, replace=False)
            is_in_M[rows] = True
            site = self._values_MD[rows], self._labels[rows], self._frames, f"shadow {number}"
            found.append(self._ratios(made_up_profile(*site)))
        ratios_SMR, are_out_SM1 = torch.stack(found), ~are_in_SM[..., None]
        self._usual_MR = (are_out_SM1 * ratios_SMR).sum(0) / are_out_SM1.sum(0).clamp(min=1)
        ratios_SMR -= self._usual_MR
        self._weights_R = ratios_SMR[are_in_SM].mean(0) / ratios_SMR[~are_in_SM].var(0)

    def scores(self, profile: Profile) -> Tensor:
        """Returns how much each image seems to be among the patients behind a profile."""
        return (self._ratios(profile) - self._usual_MR) @ self._weights_R

    def _ratios(self, profile: Profile) -> Tensor:
        """Returns a column each for the means, the frames, the factors and the variances."""
        by_class_M2 = torch.zeros_like(self._values_MD[:, :2])
        for label in {*profile.labels}:
            is_own_M = self._labels == label
            by_class_M2[is_own_M] = self._by_class(profile, label) / is_own_M.mean()
        return torch.cat([by_class_M2, self._by_factors(profile)], 1)

    def _by_class(self, profile: Profile, label: int) -> Tensor:
        frames, (mean_D, frame_F) = self._frames, self._classes[label]
        is_own_G = torch.tensor(profile.labels) == label
        shares_G = is_own_G / profile.mean_errors_G.sqrt()
        shares_G /= shares_G.sum()
        offsets_MD = self._offsets_MD[self._labels == label]
        noise_DD = self._covariance_DD + _RIDGE * torch.eye(frames.described)
        noise_DD[frames.tone] = noise_DD[:, frames.tone] = 0
        noise_DD.diagonal()[frames.tone] = TONE_NOISE**2
        moved_D = (shares_G @ profile.means_GD - mean_D) @ frames.power(frame_F, -0.5)
        by_mean_M = offsets_MD @ torch.linalg.solve(noise_DD, moved_D)
        change_F = shares_G @ profile.frames_GF - frame_F
        tones_MT, (of_tone, of_scales) = (
            offsets_MD[:, frames.tone],
            change_F.tensor_split([frames.tones**2]),
        )
        by_frame_M = (tones_MT @ of_tone.view(frames.tones, -1) * tones_MT).sum(1) / 2
        for part, change in zip(frames.parts[1:], of_scales, strict=True):
            gain = 2 if part.stop - part.start > 1 else 0.5
            by_frame_M += gain * change * offsets_MD[:, part].square().mean(1).clamp(max=5)
        errors = (shares_G**2 @ one for one in (profile.mean_errors_G, profile.frame_errors_G))
        return torch.stack([by_mean_M / next(errors), by_frame_M / next(errors)], 1)

    def _by_factors(self, profile: Profile) -> Tensor:
        factors, offsets_MD = profile.factors, self._offsets_MD
        values_D, axes_DD = torch.linalg.eigh(self._covariance_DD)
        told, near = round(factors.number), 2 * round(factors.number)
        strengths = values_D[-told:] - values_D[-told - 1] / 2
        usual_DD = axes_DD[:, -told:] * strengths @ axes_DD[:, -told:].T
        inverse_DD = axes_DD[:, -near:] / values_D[-near:] @ axes_DD[:, -near:].T
        by_scatter_M = (offsets_MD @ inverse_DD @ (factors.signal_DD - usual_DD) * offsets_MD).sum(
            1
        )
        variances_D = self._covariance_DD.diagonal().clamp(min=0.02)
        squares_MD = (offsets_MD.square() / variances_D).clamp(max=9)
        by_variances_M = squares_MD @ (factors.log_variances_D - variances_D.log())
        return torch.stack([by_scatter_M, by_variances_M], 1)
