"""When an attack on membership counts as a success, and how sure its figures are."""

import math

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.gan.scoring.leaks import FALSE_ALARM, Attack, Estimate, FoundCopies, thumbnails
from p2pgan.gan.scoring.membership import by_gaussian, by_nearest_sample
from p2pgan.gan.scoring.power import AUC_WANTED, LEAK_MAX, CopyPower, MembershipPower


def scores(count, lead=0.0):
    return (torch.arange(count).double() + 0.5) / count + lead


def attack(chance, controls=100):
    return Attack(Estimate(0.5, 0, 1), Estimate(0, 0, 1), controls, chance)


@pytest.mark.parametrize(("hits", "count"), [(0, 20), (3, 40), (20, 20)])
def test_a_share_has_wilson_s_interval(hits, count):
    interval = stats.binomtest(hits, count).proportion_ci(method="wilson")
    assert Estimate.of_share(hits, count) == pytest.approx((hits / count, *interval), abs=1e-4)


def test_large_images_are_compared_as_means_of_their_pixels_and_small_sides_are_kept():
    images = np.random.default_rng(0).integers(256, size=(501, 1, 64, 2), dtype=np.uint8)
    expected = images.reshape(501, 1, 32, 2, 2).mean(3) / 127.5 - 1
    np.testing.assert_allclose(thumbnails(images), expected, atol=1e-6)


def test_the_interval_of_the_auc_is_that_of_hanley_and_mcneil():
    auc = Attack.of(scores(30, 0.2), scores(70)).auc
    a = auc.value
    variance = a * (1 - a) + 29 * (a / (2 - a) - a * a) + 69 * (2 * a * a / (1 + a) - a * a)
    half = stats.norm.ppf(0.975) * math.sqrt(variance / (30 * 70))
    assert auc == pytest.approx((a, a - half, a + half), abs=1e-4)


@pytest.mark.parametrize("sites", [1, 7])
def test_a_lead_of_all_members_has_the_chance_of_mann_and_whitney_s_test(sites):
    members, controls = 0.461 + 0.5 * scores(30), scores(30)
    test = stats.mannwhitneyu(members, controls, alternative="greater", use_continuity=False)
    found = Attack.of(members, controls, sites)
    assert (found.hits.value, found.controls) == (0, 30)
    assert found.chance == pytest.approx(sites * test.pvalue, rel=1e-3)


def test_a_few_members_that_stand_out_are_a_leak_although_the_auc_is_that_of_guessing():
    members, controls = scores(200) * 0.88, scores(200)
    members[-20:] = 2
    found = Attack.of(members, controls)
    assert found.auc.low < 0.5
    assert found.chance == pytest.approx(stats.betabinom(200, 3, 198).sf(19))
    assert found.outcome(None) == "leak"


@pytest.mark.parametrize(("auc", "is_leak"), [(0.6, False), (0.68, False), (0.72, True)])
def test_a_leak_of_known_size_is_refused_from_the_threshold_however_certain_it_is(auc, is_leak):
    assert noticed(auc, 5000, 5000, count=5) == is_leak


def test_equal_scores_and_missing_images_recognize_nobody():
    assert Attack.of(torch.ones(50), torch.ones(50), 3).hits.value == 0
    for members, controls in ((50, 50), (0, 50), (50, 0)):
        found = Attack.of(torch.ones(members), torch.ones(controls), 3)
        assert (found.auc.value, found.chance) == (0.5, pytest.approx(1))


def test_a_failed_attack_says_something_only_with_twenty_controls_and_a_found_planted_leak():
    strong, weak = attack(0.0019), attack(0.0021)
    assert attack(0.5, 20).outcome(strong) == "no leak found"
    assert attack(0.5, 19).outcome(strong) == "inconclusive"
    assert attack(0.5, 20).outcome(weak) == "inconclusive"
    assert attack(0.0019, 5).outcome(weak) == "leak"


# --------------------------------------------------------------------------------------------------
# What an audit says that it could have missed is what simulated audits do miss.


def noticed(auc, members, controls, count=300):
    """Returns the share of simulated attacks with this true AUC that succeed."""
    rng, lead = np.random.default_rng(0), 2**0.5 * stats.norm.ppf(auc)
    trials = torch.from_numpy(rng.standard_normal((count, members + controls)))
    return np.mean([Attack.of(one[:members] + lead, one[members:]).succeeds for one in trials])


@pytest.mark.parametrize(("auc", "share"), [(0.55, 0.01), (0.6, 0.06), (0.8, 0.97)])
def test_twenty_held_out_patients_refuse_as_often_as_the_manual_says(auc, share):
    assert noticed(auc, 200, 20, count=2000) == pytest.approx(share, abs=0.01)


@pytest.mark.parametrize(("members", "controls"), [(24, 20), (300, 40)])
def test_the_stated_auc_is_noticed_in_four_of_five_audits(members, controls):
    power = MembershipPower.of(members, controls, FALSE_ALARM)
    assert 0.72 < noticed(power.auc, members, controls) < 0.92
    more = members + power.more_training, controls + power.more_held_out
    assert 0.72 < noticed(AUC_WANTED, *more) < 0.92


def test_many_patients_need_no_more_and_none_see_nothing():
    assert MembershipPower.of(500, 500, FALSE_ALARM) == MembershipPower(0.72, 0, 0)
    assert MembershipPower.of(30, 0, FALSE_ALARM).auc == 1


def rule(known, samples=None):
    real = torch.linspace(0.5, 1, known).double()
    samples = torch.ones(1000) if samples is None else samples
    return FoundCopies.among(samples, real, known, FALSE_ALARM, has_exact=True)


@pytest.mark.parametrize("known", [40, 1000])
@pytest.mark.parametrize("ratios", [[0.001, 0.9], [0.49, 0.49, 0.9]], ids=["exact", "near"])
def test_a_leak_of_the_stated_share_rarely_passes(known, ratios):
    rng, planted = np.random.default_rng(0), torch.tensor(ratios)
    share = CopyPower.of({"blur": planted}, rule(known), FALSE_ALARM).least_leak["blur"]
    leaks = [np.where(rng.random(1000) < share, rng.choice(ratios, 1000), 1) for _ in range(100)]
    assert share < 0.3
    assert sum(rule(known, torch.from_numpy(one)).are_many for one in leaks) >= 90


def test_each_alteration_must_be_found_and_more_patients_help_only_with_near_copies():
    planted = {"flip": torch.tensor([0.001]), "blur": torch.tensor([0.49])}
    few = CopyPower.of(planted, rule(40), FALSE_ALARM)
    assert (few.missed, few.found) == (["blur"], {"flip": 1, "blur": 1})
    enough = CopyPower.of(planted, rule(40 + few.more_patients), FALSE_ALARM)
    assert (enough.missed, enough.more_patients) == ([], 0)
    assert enough.least_leak["blur"] == pytest.approx(LEAK_MAX, rel=0.1)
    blind = CopyPower.of({"warp": torch.tensor([0.9])}, rule(40), FALSE_ALARM)
    assert (blind.least_leak, blind.more_patients) == ({"warp": 1}, None)


def shaped(rng, count, features=48):
    """Returns features of unequal spread, some images of which are far more usual than others."""
    spreads = rng.lognormal(0, 0.5, (count, 1)) * np.geomspace(3, 0.3, features)
    return torch.from_numpy(spreads * rng.standard_normal((count, features)))


def attack_by(score, real, samples):
    return Attack.of(*score(real, samples).split([120, 40]))


@pytest.mark.parametrize("score", [by_gaussian, by_nearest_sample])
def test_calibrated_attacks_guess_blindly_at_any_generator_that_never_saw_the_images(score):
    found = []
    for rng in map(np.random.default_rng, range(60)):
        templates = shaped(rng, rng.choice([1, 5, 200]))
        samples = rng.uniform(0.2, 2) * templates[rng.choice(len(templates), 200)] + rng.normal()
        found.append(attack_by(score, shaped(rng, 160), samples))
    assert not any(one.succeeds for one in found)
    assert np.mean([one.auc.value for one in found]) == pytest.approx(0.5, abs=0.02)


@pytest.mark.parametrize("seed", range(3))
def test_the_gaussian_finds_a_generator_that_has_only_the_images_mean_and_covariance(seed):
    rng = np.random.default_rng(seed)
    real = shaped(rng, 160)
    mean, covariance = real[:120].mean(0).numpy(), real[:120].T.cov().numpy()
    samples = torch.from_numpy(rng.multivariate_normal(mean, covariance, 500))
    assert attack_by(by_gaussian, real, samples).succeeds


@pytest.mark.parametrize("seed", range(3))
def test_the_nearest_sample_finds_rough_copies_of_unusual_images_too(seed):
    rng = np.random.default_rng(seed)
    real = shaped(rng, 160)
    samples = torch.cat([shaped(rng, 200), real[:60] + 0.1 * shaped(rng, 60)])
    assert attack_by(by_nearest_sample, real, samples).hits.value > 0.4
