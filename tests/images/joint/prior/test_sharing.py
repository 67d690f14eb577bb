"""Sites that are alike gain from the shared profile, and no site is harmed by it."""

import numpy as np
import pytest
import torch

from p2pgan.images.joint.prior import sharing
from p2pgan.images.joint.prior.clusters import gaussians_of
from p2pgan.images.joint.prior.sharing import ProfileShare, shared_size
from tests.images.joint.prior.populations import Population, frames, gossiped


def gains(populations, patients, seed, **how):
    """Returns each site's distance with sharing, as a share of that without."""
    profiles = [one.profile(patients, 10 * seed + n) for n, one in enumerate(populations)]
    return [
        own.distance(site.combined(copy)) / own.distance(site.own)
        for own, (site, copy) in zip(populations, gossiped(profiles, **how), strict=True)
    ]


@pytest.mark.parametrize(
    ("sites", "patients", "most"), [(2, 200, 0.85), (4, 200, 0.65), (8, 40, 0.6)]
)
@pytest.mark.parametrize("seed", range(3))
def test_sites_that_are_alike_get_a_better_prior(seed, sites, patients, most):
    assert np.mean(gains([Population.of(seed)] * sites, patients, seed)) < most


@pytest.mark.parametrize("seed", range(3))
def test_sites_that_are_alike_end_with_nearly_the_same_gaussians(seed):
    profiles = [Population.of(seed).profile(200, site) for site in range(4)]
    sites = gossiped(profiles, rounds=100)
    own = torch.stack([gaussians_of(site.own, frames())[0] for site, _ in sites])
    shared = torch.stack([gaussians_of(site.combined(copy), frames())[0] for site, copy in sites])
    assert shared.var(0).mean() < own.var(0).mean() / 10


@pytest.mark.parametrize("kinds", [(0, 1), (0, 1, 2, 3), (0, 0, 0, 1)])
@pytest.mark.parametrize("seed", range(3))
def test_sites_that_are_unlike_keep_their_own_prior(seed, kinds):
    assert max(gains([Population.of(4 * seed + one) for one in kinds], 200, seed)) < 1.2


@pytest.mark.parametrize("seed", range(3))
def test_a_site_with_other_colors_keeps_them_and_shares_the_rest(seed):
    usual = Population.of(seed)
    brighter = usual._replace(means=usual.means + 2 * torch.eye(63)[0])
    assert gains([brighter, usual, usual, usual], 200, seed)[0] < 0.75


def test_a_site_alone_or_before_any_exchange_has_its_own_profile():
    ((site, copy),) = gossiped([Population.of(0).profile(100, 0)])
    for shared in (copy, 0 * copy):
        torch.testing.assert_close(vars(site.combined(shared)), vars(site.own))


@pytest.mark.parametrize("seed", range(3))
def test_a_site_that_joins_late_gains_at_once_and_one_that_has_left_fades(seed):
    population = Population.of(seed)
    *early, late = (population.profile(200, site) for site in range(4))
    site, copy = ProfileShare(late, 99, frames()), gossiped(early)[0][1] / 2
    site.contribute(copy)
    assert population.distance(site.combined(copy)) < 0.8 * population.distance(late)
    for _ in range(300):
        site.contribute(copy)
    torch.testing.assert_close(site.combined(copy).means_GD, late.means_GD)


@pytest.mark.parametrize("scale", [1e-30, 1e-3, 1, 1e6, 1e38, torch.nan, torch.inf])
@pytest.mark.parametrize("is_signed", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_forged_values_give_no_wrong_prior(seed, is_signed, scale):
    population = Population.of(seed)
    site = ProfileShare(population.profile(200, seed), 0, frames())
    forged = torch.tensor(np.random.default_rng(seed).standard_normal(shared_size(frames())))
    forged = (scale * (forged if is_signed else forged.abs())).float()
    site.contribute(forged)
    assert population.distance(site.combined(forged)) < 1.3 * population.distance(site.own)


def test_a_vast_forged_mean_leaves_the_own_one_whole():
    site, copy = gossiped([Population.of(0).profile(200, one) for one in range(2)])[0]
    site._split(copy)[2][:, 1:] = 1e20
    torch.testing.assert_close(site.combined(copy).means_GD, site.own.means_GD)


def test_a_class_beyond_the_shared_ones_keeps_its_own_mean(monkeypatch):
    monkeypatch.setattr(sharing, "CLASSES", 1)
    site, copy = gossiped([Population.of(0).profile(200, one) for one in range(2)])[0]
    are_own = (site.combined(copy).means_GD == site.own.means_GD).all(1)
    assert are_own.tolist() == [False, True]
