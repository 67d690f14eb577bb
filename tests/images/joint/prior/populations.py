"""Made-up populations of descriptions, and the sites that are drawn from them."""

from functools import cache
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.clusters import Clusters, gaussians_of
from p2pgan.images.joint.prior.frames import Frames, mapped
from p2pgan.images.joint.prior.profiles import ImageCluster, profile_of
from p2pgan.images.joint.prior.sharing import ProfileShare, shared_size
from tools.studies.profile_attack import made_up_profile

SIZE = 63


@cache
def frames():
    return Frames(JointGenerator(1, 8, 0))


class Population(NamedTuple):
    """Classes with their own means, which share five factors as scans do."""

    means: Tensor
    root: Tensor

    @classmethod
    def of(cls, seed, classes=2):
        rng = np.random.default_rng([seed, 1])
        factors = rng.standard_normal((SIZE, 5)) * np.geomspace(0.3, 0.15, 5)
        root = mapped(torch.tensor(factors @ factors.T + 0.15 * np.eye(SIZE)), torch.sqrt)
        return cls(torch.tensor(rng.standard_normal((classes, SIZE))), root)

    def drawn(self, count, seed):
        labels = np.arange(count) % len(self.means)
        normals = torch.tensor(np.random.default_rng([seed, 2]).standard_normal((count, SIZE)))
        return (self.means[labels] + normals @ self.root).float(), labels

    def profile(self, count, seed):
        return made_up_profile(*self.drawn(count, seed), frames(), f"site {seed}")

    def distance(self, profile):
        """Returns the mean Fréchet distance of the profile's classes, as a share of variance."""
        found, variance, distances = gaussians_of(profile, frames()), self.root.square().sum(), []
        for label, wanted in enumerate(self.means):
            means, covariances = (one[torch.tensor(profile.labels) == label] for one in found)
            covariance = covariances.mean(0) + means.T.cov(correction=0)
            between = torch.linalg.eigvalsh(self.root @ covariance @ self.root).sqrt().sum()
            offset = (means.mean(0) - wanted).square().sum()
            distances.append(offset + covariance.trace() + variance - 2 * between)
        return float(torch.stack(distances).mean() / variance)


def one_cluster(values, patients=None, name="site"):
    """Returns the profile of descriptions that form a single cluster."""
    patients = np.arange(len(values)) if patients is None else np.asarray(patients)
    return profile_of([ImageCluster(0, values, patients, np.array([name]))], frames())


def clusters_of(population, count=200, seed=0):
    values, labels = population.drawn(count, seed)
    profile = population.profile(count, seed)
    chances = np.full(len(profile.labels), 1 / len(profile.labels))
    return values, torch.from_numpy(labels), Clusters.of(profile, frames(), chances, values)


def gossiped(profiles, rounds=40, seed=0):
    """Lets sites contribute and average in random pairs. Returns each with its copy."""
    rng = np.random.default_rng(seed)
    sites = [ProfileShare(one, 7 * slot, frames()) for slot, one in enumerate(profiles)]
    copies = torch.zeros(len(sites), shared_size(frames()))
    for _ in range(rounds):
        for site, copy in zip(sites, copies, strict=True):
            site.contribute(copy)
        for pair in rng.permutation(len(sites))[: len(sites) // 2 * 2].reshape(-1, 2):
            copies[pair] = copies[pair].mean(0)
    return [*zip(sites, copies, strict=True)]
