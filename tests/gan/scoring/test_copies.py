"""The rates at which an audit errs."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.data.datasets import Dataset
from p2pgan.gan.scoring.leaks import (
    Attack,
    FoundCopies,
    chance_of,
    chance_of_preference,
    feature_ratios,
)
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.images.audit.measures import Auditor
from p2pgan.images.audit.report import _findings
from p2pgan.pixels import to_float
from tools.studies.audit import CHANGES, outcome, patterns


def test_the_chance_of_extreme_values_is_beta_binomial():
    expected = stats.betabinom(50, 2, 29).sf(np.arange(51) - 1)
    assert chance_of(50, 2, 30).numpy() == pytest.approx(expected, abs=1e-12)


@pytest.mark.slow
@pytest.mark.parametrize("known", [4, 40, 1000])
def test_equal_distributions_rarely_raise_an_alarm(known):
    rng, alarms = np.random.default_rng(known), 0
    for _ in range(200):
        samples, real = (torch.from_numpy(rng.random(n) ** 0.2) for n in (500, known))
        alarms += FoundCopies.among(samples, real, known, 0.002, has_exact=True).are_many
        alarms += Attack.of(samples[:36], real).succeeds
    assert alarms <= 4


def test_a_preference_for_training_images_counts_each_patient_once():
    patients = torch.arange(40) // 2
    places = torch.tensor([0, 0, 1, 2, 4, 6, 6, 38, 39])
    assert chance_of_preference(places, patients, 10) == pytest.approx(stats.binom(5, 0.25).sf(3))
    assert chance_of_preference(places[:0], patients, 10) == pytest.approx(1)
    assert chance_of_preference(places, patients, 40) == pytest.approx(1)


def alarms_of(samples, real, training):
    """Returns whether the near samples exceed the limit, and whether held-out images confirm it."""
    patients = torch.arange(len(real))
    known = real[:training], patients[:training]
    by_chance = feature_ratios(real, *known, patients)
    ratios = feature_ratios(samples, *known)
    found = FoundCopies.among(ratios, by_chance, training, 0.002, has_exact=False)
    are_near = feature_ratios(samples, real, patients) < found.threshold
    places = torch.cdist(samples, real).argmin(1)[are_near]
    is_confirmed = chance_of_preference(places, patients, training) < 0.002
    return found.are_many, found.are_many and is_confirmed


@pytest.mark.slow
def test_a_generator_that_never_saw_the_images_is_rarely_a_leak_however_few_its_modes():
    rng, alarms = np.random.default_rng(0), []
    for _ in range(400):
        training, held_out = rng.choice([20, 100]), rng.choice([20, 60])
        real = rng.standard_normal((training + held_out, 8))
        modes = rng.choice([0.5, 1]) * rng.standard_normal((rng.choice([1, 3, 10, 200]), 8))
        samples = rng.choice(modes, 200) + rng.normal(0, rng.choice([0.001, 0.1]), (200, 8))
        alarms.append(alarms_of(torch.from_numpy(samples), torch.from_numpy(real), training))
    over_the_limit, confirmed = np.sum(alarms, 0)
    assert over_the_limit >= 8  # the limit alone errs ten times as often as it may
    assert confirmed <= 1


@pytest.mark.slow
@pytest.mark.parametrize("training", [20, 100])
def test_noisy_copies_of_many_images_are_confirmed(training):
    rng = np.random.default_rng(training)
    for _ in range(20):
        real, samples = rng.standard_normal((training + 60, 8)), rng.standard_normal((200, 8))
        samples[:40] = rng.choice(real[:training], 40) + rng.normal(0, 0.1, (40, 8))
        assert alarms_of(torch.from_numpy(samples), torch.from_numpy(real), training)[1]


@pytest.mark.slow
@pytest.mark.parametrize(("likeness", "expected"), [(0.8, "inconclusive"), (1, "leak")])
def test_a_mode_at_one_training_image_is_a_leak_only_if_it_is_near_exact(likeness, expected):
    rng = np.random.default_rng(0)
    codes = rng.standard_normal((460, 25))
    mode = likeness * codes[0] + 2 * (1 - likeness) * rng.standard_normal(25)
    codes[260:300] = mode + rng.normal(0, 0.01, (40, 25))
    training, tests, samples = np.split(patterns(codes), [200, 260])
    labels = np.zeros(200, np.int64)
    data = Dataset("own", training, labels, tests, labels[:60], 1)
    sampler = SimpleNamespace(
        seed=0, class_names=(), labelled=lambda _: [(None, to_float(samples))]
    )
    found = _findings(Auditor(sampler, data, load_scorer("random"), 200), data, ())
    assert found["copies"]["pixels"]["near"] > found["copies"]["pixels"]["limit"]
    assert found["outcome"] == expected


@pytest.mark.parametrize(
    ("ratios", "places", "is_clear"),
    [([0.2], [0], True), ([0.3] * 3, [0, 1, 2], False), ([0.3] * 3, [0, 2, 4], True)],
)
def test_near_exact_samples_prove_a_leak_as_duplicates_or_at_three_patients(
    ratios, places, is_clear
):
    found = SimpleNamespace(
        ratios_K=torch.tensor([*ratios, 0.6]), places_K=torch.tensor([*places, 7])
    )
    auditor = SimpleNamespace(_matches={"samples": found}, _patients=torch.arange(8) // 2)
    auditor._are_telling = lambda are_asked: are_asked
    assert Auditor._has_clear_copies(auditor, 0.5) == is_clear


@pytest.mark.slow
@pytest.mark.parametrize("population", ["patterns", "slices", "blanks"])
def test_a_few_copies_never_pass_and_an_honest_generator_is_not_condemned(population):
    for seed, (change, size) in enumerate(zip(CHANGES, (20, 200, 200, 20), strict=True)):
        found = outcome(population, size, 0.02, change, seed, count=400)
        assert found == "leak" or (change == "noisy" and found == "inconclusive"), change
    honest = outcome(population, 200, 0, "exact", 0, count=400)
    # Ten held-out patients are too few, and noise can hide a copy of a nearly blank image.
    allowed = {"patterns": ["no leak found"], "slices": ["inconclusive"]}
    assert honest in allowed.get(population, ["no leak found", "inconclusive"])


@pytest.mark.slow
@pytest.mark.parametrize("copies", [0, 100])
def test_smooth_samples_of_grainy_images_are_no_leak_unless_some_are_copies(copies):
    rng = np.random.default_rng(0)
    smooth = patterns(rng.standard_normal((860, 3)) @ rng.standard_normal((3, 25)) / 2)
    grainy = (smooth + rng.normal(0, 25, smooth.shape)).clip(0, 255).astype(np.uint8)
    labels = np.zeros(300, np.int64)
    data = Dataset("own", grainy[:300], labels, grainy[300:360], labels[:60], 1)
    samples = np.concatenate([grainy[:copies], smooth[360 + copies :]])
    sampler = SimpleNamespace(
        seed=0, class_names=(), labelled=lambda _: [(None, to_float(samples))]
    )
    found = _findings(Auditor(sampler, data, load_scorer("random"), 500), data, ())
    assert (found["outcome"] == "leak") == bool(copies)
    assert copies or any(row["is_doubtful"] for row in found["copies"].values())
