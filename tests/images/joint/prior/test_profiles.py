"""A profile tells no more than its patients can hide, and still tells what they have in common."""

import numpy as np
import pytest
import torch
from sklearn.metrics import roc_auc_score

from p2pgan.images.joint.prior import factors, noise, profiles
from p2pgan.images.joint.prior.clusters import gaussians_of
from p2pgan.images.joint.prior.profiles import ImageCluster, profile_of
from tests.images.joint.prior.populations import SIZE, Population, frames, one_cluster
from tests.images.stand_ins import examples_of
from tools.studies import profile_attack


def attacked(seed, patients, classes, sites=6):
    """Returns the AUC of an attacker who knows the population, over several sites."""
    values, labels = Population.of(seed, classes).drawn(1200, seed)
    attacker, rng = profile_attack.Attacker(values, labels, frames()), np.random.default_rng(seed)
    attacker.calibrate(patients, rng, shadows=8)
    scores, are_members = [], []
    for site in range(sites):
        rows = rng.choice(len(values), patients, replace=False)
        profile = profile_attack.made_up_profile(values[rows], labels[rows], frames(), f"{site}")
        scores.append(attacker.scores(profile))
        are_members.append(np.isin(np.arange(len(values)), rows))
    return roc_auc_score(np.concatenate(are_members), torch.cat(scores))


@pytest.mark.parametrize(("patients", "classes"), [(20, 1), (40, 1), (200, 10), (400, 2)])
@pytest.mark.parametrize("seed", range(3))
def test_the_best_known_attack_stays_below_what_matters_at_any_size(seed, patients, classes):
    assert attacked(seed, patients, classes, sites=1200 // patients) < 0.7


def test_the_same_attack_succeeds_with_less_noise(monkeypatch):
    for name, share in noise.BUDGET.items():
        monkeypatch.setitem(noise.BUDGET, name, 30 * share)
    assert attacked(0, 200, 10) > 0.8


@pytest.mark.parametrize("seed", range(3))
def test_more_patients_give_a_better_profile(seed):
    population = Population.of(seed)
    few, some, many = (population.distance(population.profile(n, seed)) for n in (40, 200, 1000))
    assert many < some / 1.5 < few / 4


@pytest.mark.parametrize("seed", range(3))
def test_more_images_of_the_same_patients_buy_nothing(seed):
    values, _ = Population.of(seed, 1).drawn(40, seed)
    patients = np.r_[:40, np.random.default_rng(seed).integers(3, size=400)]
    once, often = one_cluster(values), one_cluster(values[patients], patients)
    for name in ("means_GD", "frames_GF", "mean_errors_G"):
        torch.testing.assert_close(getattr(once, name), getattr(often, name), atol=1e-5, rtol=0)
    torch.testing.assert_close(once.factors, often.factors, atol=1e-5, rtol=0)


def test_a_patient_in_two_classes_has_one_budget():
    values, labels = Population.of(0).drawn(80, 0)

    def errors(patients):
        clusters = [
            ImageCluster(k, values[labels == k], patients[labels == k], np.array([f"{k}"]))
            for k in (0, 1)
        ]
        return profile_of(clusters, frames()).mean_errors_G

    apart, shared = errors(np.arange(80)), errors(np.arange(80) // 2)
    assert (shared / apart).tolist() == pytest.approx([2, 2], rel=0.07)


@pytest.mark.parametrize("seed", range(5))
def test_an_extreme_patient_moves_a_profile_far_less_than_a_plain_mean(seed):
    values, _ = Population.of(seed, 1).drawn(40, seed)
    odd = values.clone()
    odd[0] += 6 * torch.tensor(np.random.default_rng(seed).choice([-1, 1], SIZE))
    plain = (odd.mean(0) - values.mean(0)).norm()
    usual, moved = one_cluster(values), one_cluster(odd)
    assert (moved.frames_GF - usual.frames_GF).abs().max() < 0.5
    assert abs(float((moved.means_GD - usual.means_GD)[0].float() @ (odd - values)[0].sign())) < (
        0.4 * plain * SIZE**0.5
    )


@pytest.mark.parametrize("count", [1, 2, 5])
@pytest.mark.parametrize("seed", range(3))
def test_a_few_patients_give_sound_gaussians_that_are_not_theirs(seed, count):
    values, _ = Population.of(seed, 1).drawn(count, seed)
    means, covariances = gaussians_of(one_cluster(values, name=f"{seed}"), frames())
    assert means.abs().max() < 8
    assert 0.02 < covariances[0].diagonal().mean() < 30
    assert (means[0] - values.mean(0)).square().mean() > 0.5


def test_the_same_images_get_the_same_noise_in_any_order_and_other_images_get_other_noise():
    site, reordered, changed = (examples_of([20, 20]) for _ in range(3))
    reordered.shard = reordered.patients = reordered.shard[::-1]
    changed.images[-1, 0, -1, -1] += 1  # no description has this pixel
    torch.testing.assert_close(site.profile.means_GD, reordered.profile.means_GD)
    moved_G = (site.profile.frames_GF - changed.profile.frames_GF).norm(dim=1)
    assert (moved_G > 0.1).all(), "a class that has not changed gets new noise too"


def test_what_is_told_of_the_noise_gives_only_rounded_numbers_of_patients():
    values, _ = Population.of(0, 1).drawn(137, 0)
    one, other = one_cluster(values), one_cluster(values[:-9])
    assert one.mean_errors_G.equal(other.mean_errors_G)
    assert one.factors[2:] == other.factors[2:]


def test_values_that_never_vary_stay_where_they_are():
    values, _ = Population.of(0, 1).drawn(60, 0)
    values[:, -1] = 2
    means, covariances = gaussians_of(one_cluster(values), frames())
    assert means[0, -1] == pytest.approx(2, abs=0.05)
    assert covariances[0, -1, -1] < 0.01


@pytest.mark.parametrize("seed", range(3))
def test_a_gaussian_has_no_colors_that_its_images_lack(seed):
    values, _ = Population.of(seed, 1).drawn(100, seed)
    values[:, 1] = values[:, 0]
    _, (covariance,) = gaussians_of(one_cluster(values, name=f"{seed}"), frames())
    assert covariance[0, 1] / (covariance[0, 0] * covariance[1, 1]).sqrt() > 0.9


def test_mean_shapes_that_are_chance_are_not_told_and_leave_their_budget_to_the_rest():
    values, _ = Population.of(0, 1).drawn(30, 0)
    flat = values.clone()
    flat[:, frames().shape] -= Population.of(0, 1).means[0, frames().shape].float()
    told, spared = one_cluster(values), one_cluster(flat)
    assert not spared.means_GD[:, frames().shape].any()
    assert spared.mean_errors_G < 0.7 * told.mean_errors_G


@pytest.mark.parametrize("seed", range(3))
def test_rounding_in_the_descriptions_hardly_changes_a_profile(seed):
    values, _ = Population.of(seed, 1).drawn(200, seed)
    rounded = one_cluster(values + 1e-5 * torch.randn_like(values))
    torch.testing.assert_close(
        gaussians_of(one_cluster(values), frames()), gaussians_of(rounded, frames()),
        atol=2e-3, rtol=0,
    )  # fmt: skip


@pytest.mark.parametrize(("patients", "number"), [(16, 1), (100, 2), (200, 7), (5000, 24)])
def test_the_number_of_factors_follows_the_patients(patients, number):
    offsets, shares = torch.randn(99, SIZE).double(), torch.full((99,), 1 / 99).double()
    assert factors.Factors.of(offsets, shares, patients, noise.Noise("a")).number == number


def test_the_stated_errors_are_those_that_occur():
    population = Population.of(0, 1)
    found = [one_cluster(population.drawn(30, seed)[0], name=f"{seed}") for seed in range(30)]
    squares = torch.stack([one.means_GD[0] - population.means[0] for one in found]).square()
    variances = population.root.square().sum(0)
    variances[frames().tone] *= profiles.TONE_NOISE**2
    stated = found[0].mean_errors_G[0] * variances.mean()
    assert squares.mean() / stated == pytest.approx(1, abs=0.2)
