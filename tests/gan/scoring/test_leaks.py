"""When an attack on membership counts as a success, and how sure its figures are."""

import math

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.gan.scoring.leaks import Attack, Estimate, thumbnails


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
def test_a_small_lead_of_all_members_has_the_chance_of_mann_and_whitney_s_test(sites):
    members, controls = 0.201 + 0.7 * scores(150) + 0.06, scores(90)
    test = stats.mannwhitneyu(members, controls, alternative="greater", use_continuity=False)
    found = Attack.of(members, controls, sites)
    assert (found.hits.value, found.controls) == (0, 90)
    assert found.chance == pytest.approx(sites * test.pvalue, rel=1e-3)


def test_a_few_members_that_stand_out_are_a_leak_although_the_auc_is_that_of_guessing():
    members, controls = scores(200) * 0.88, scores(200)
    members[-20:] = 2
    found = Attack.of(members, controls)
    assert found.auc.low < 0.5
    assert found.chance == pytest.approx(stats.betabinom(200, 3, 198).sf(19))
    assert found.outcome(None) == "leak"


def test_a_difference_that_two_sets_of_real_images_may_have_is_no_leak_however_certain():
    found = Attack.of((scores(20_000) + 0.02).clamp(max=0.98), scores(20_000))
    assert found.auc.low > 0.51
    assert not found.succeeds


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
