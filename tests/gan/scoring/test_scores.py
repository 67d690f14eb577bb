"""MS and FID against plain loops, scipy's matrix root, and known cases."""

import math

import numpy as np
import pytest
import scipy.linalg
import torch
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pgan.data.datasets import load
from p2pgan.errors import ConfigError
from p2pgan.gan.scoring.noisy_fid import NoiseScales, distance_to_noisy, symmetric
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.gan.scoring.scores import (
    Reference,
    activations,
    frechet_distance,
    frechet_distances,
    mode_score,
    mode_scores,
    reference,
    score,
    scores_of,
)
from p2pgan.pixels import to_float

seeds = st.integers(0, 2**32 - 1)


def gaussian(seed, features, rank=None):
    """A mean and a covariance, of full rank unless told otherwise."""
    rng = np.random.default_rng(seed)
    factor = rng.normal(size=(features, rank or features + 3))
    return torch.from_numpy(rng.normal(size=features)), torch.from_numpy(factor @ factor.T)


def by_scipy(mean_a, cov_a, mean_b, cov_b):
    """The formula as it is printed, with a general matrix root."""
    root = scipy.linalg.sqrtm(cov_a.numpy() @ cov_b.numpy()).real
    trace = float(np.trace(cov_a.numpy() + cov_b.numpy() - 2 * root))
    return float(((mean_a - mean_b) ** 2).sum()) + trace


@given(seeds, st.integers(1, 12))
def test_frechet_distance_is_the_printed_formula(seed, features):
    a, b = gaussian(seed, features), gaussian(seed + 1, features)
    wanted = by_scipy(*a, *b)
    assert frechet_distance(*a, *b) == pytest.approx(wanted, rel=1e-6, abs=1e-6)


@given(seeds, st.integers(1, 10))
def test_frechet_distance_is_symmetric_and_zero_to_itself(seed, features):
    a, b = gaussian(seed, features), gaussian(seed + 1, features)
    assert frechet_distance(*a, *b) == pytest.approx(frechet_distance(*b, *a), rel=1e-9)
    assert frechet_distance(*a, *a) == pytest.approx(0, abs=1e-9 * float(a[1].trace()))


@given(seeds)
def test_frechet_distance_does_not_depend_on_the_basis(seed):
    (mean_a, cov_a), (mean_b, cov_b) = gaussian(seed, 6), gaussian(seed + 1, 6)
    turn = torch.from_numpy(np.linalg.qr(np.random.default_rng(seed).normal(size=(6, 6)))[0])
    turned = frechet_distance(
        turn @ mean_a, turn @ cov_a @ turn.T, turn @ mean_b, turn @ cov_b @ turn.T
    )
    assert turned == pytest.approx(frechet_distance(mean_a, cov_a, mean_b, cov_b), rel=1e-9)


@given(seeds, st.integers(1, 3))
def test_singular_covariances_are_no_special_case(seed, rank):
    """Fewer samples than features: the general matrix root breaks down there."""
    a, b = gaussian(seed, 8, rank), gaussian(seed + 1, 8, rank)
    distance = frechet_distance(*a, *b)
    assert math.isfinite(distance)
    assert distance >= 0
    assert frechet_distance(*a, *a) == pytest.approx(0, abs=1e-5)


def test_one_dimension_is_school_mathematics():
    """(m - n)^2 + (s - t)^2 for normal distributions with deviations s and t."""
    distance = frechet_distance(
        torch.tensor([1.0]), torch.tensor([[4.0]]), torch.tensor([4.0]), torch.tensor([[9.0]])
    )
    assert distance == pytest.approx(9 + 1)


def test_many_pairs_at_once_are_each_pair_alone():
    pairs = [gaussian(seed, 5) for seed in range(4)]
    means = torch.stack([mean for mean, _ in pairs])
    covs = torch.stack([cov for _, cov in pairs])
    real = gaussian(9, 5)
    together = frechet_distances(means, covs, *real)
    assert together.tolist() == pytest.approx([frechet_distance(*pair, *real) for pair in pairs])


def mode_score_by_loops(probabilities):
    classes = range(len(probabilities[0]))
    marginal = [sum(row[c] for row in probabilities) / len(probabilities) for c in classes]
    divergences = [
        sum(row[c] * math.log(row[c] / marginal[c]) for c in classes if row[c] > 0)
        for row in probabilities
    ]
    return math.exp(sum(divergences) / len(divergences))


@given(seeds, st.integers(1, 30), st.integers(1, 12))
def test_mode_score_is_the_printed_formula_within_its_bounds(seed, samples, classes):
    rng = np.random.default_rng(seed)
    rows = rng.dirichlet(np.full(classes, 0.3), samples)
    got = mode_score(torch.from_numpy(rows))
    assert got == pytest.approx(mode_score_by_loops(rows.tolist()), rel=1e-9)
    assert 1 <= got <= classes * (1 + 1e-12)


def test_mode_score_knows_its_extremes():
    clear = torch.eye(10)
    assert mode_score(clear) == pytest.approx(10), "each sample one class, together all"
    assert mode_score(clear[:1].expand(50, 10)) == 1, "always the same class"
    assert mode_score(torch.full((50, 10), 0.1)) == pytest.approx(1), "no idea"
    assert mode_score(clear[:4].repeat(5, 1)) == pytest.approx(4), "four of the ten classes"


def test_mode_scores_of_many_sets_are_each_alone():
    rows = torch.from_numpy(np.random.default_rng(0).dirichlet([0.2] * 5, (3, 40)))
    assert mode_scores(rows).tolist() == pytest.approx([mode_score(each) for each in rows])


@pytest.fixture(scope="module")
def scorer():
    return load_scorer("digits")


@pytest.fixture(scope="module")
def digits(tmp_path_factory):
    """Training and test images as the scorer takes them."""
    dataset = load("digits", tmp_path_factory.getbasetemp())
    return (
        torch.from_numpy(to_float(dataset.images)),
        torch.from_numpy(to_float(dataset.test_images)),
    )


def test_a_reference_is_the_mean_and_covariance_of_the_features(scorer, digits):
    _, test = digits
    real = reference(scorer, test, batch=50)
    features = scorer(test)[1].double().numpy()
    assert real.samples == 197
    assert real.mean_F.dtype == real.covariance_FF.dtype == torch.float64
    assert np.allclose(real.mean_F.numpy(), features.mean(axis=0), atol=1e-5)
    assert np.allclose(real.covariance_FF.numpy(), np.cov(features.T), atol=1e-4)


def test_real_images_score_best(scorer, digits):
    """Their MS is near the number of classes, their FID to themselves 0, noise far away."""
    train, test = digits
    real = reference(scorer, test)
    itself = score(scorer, real, test)
    assert itself.fid == pytest.approx(0, abs=1e-6)
    assert 9.5 < itself.ms <= 10
    assert itself.samples == 197
    others = score(scorer, real, train[:500])
    noise = score(scorer, real, torch.from_numpy(_noise(500)))
    assert itself.fid < others.fid < noise.fid / 20
    assert noise.ms < others.ms


def _noise(count):
    return np.random.default_rng(0).uniform(-1, 1, (count, 1, 8, 8)).astype(np.float32)


@pytest.mark.slow
def test_fewer_classes_lower_both_scores(scorer, digits):
    """What a generator that lost its modes gets."""
    train, test = digits
    real = reference(scorer, test)
    guesses = scorer(train)[0].argmax(dim=1)
    half = score(scorer, real, train[guesses < 5])
    assert half.ms == pytest.approx(5, abs=0.3)
    assert half.fid > 10 * score(scorer, real, train).fid


def test_nodes_together_score_as_each_alone(scorer, digits):
    train, test = digits
    real = reference(scorer, test)
    images = torch.stack([train[:300], train[300:600], torch.from_numpy(_noise(300))])
    outputs = zip(*(activations(scorer, own) for own in images), strict=True)
    together = scores_of(real, *map(torch.stack, outputs))
    for node, scores in enumerate(together):
        alone = score(scorer, real, images[node])
        assert scores.fid == pytest.approx(alone.fid, rel=1e-4)
        assert scores.ms == pytest.approx(alone.ms, rel=1e-5)


@settings(max_examples=5, deadline=None)
@given(st.permutations(range(60)))
def test_the_order_of_images_does_not_matter(order):
    scorer = load_scorer("digits")
    images = torch.from_numpy(_noise(60))
    real = reference(scorer, torch.from_numpy(_noise(90)[30:]))
    first, second = score(scorer, real, images), score(scorer, real, images[order])
    assert first.fid == pytest.approx(second.fid, rel=1e-5)
    assert first.ms == pytest.approx(second.ms, rel=1e-6)


def test_one_image_is_too_few(scorer):
    real = Reference(torch.zeros(32), torch.eye(32), samples=10)
    with pytest.raises(ConfigError, match="at least 2 images to score, got `1`"):
        score(scorer, real, torch.zeros(1, 1, 8, 8))
    with pytest.raises(ConfigError, match="at least 2 images"):
        reference(scorer, torch.zeros(0, 1, 8, 8))


FEATURES = 24


SCALES = 10 * 0.7 ** np.arange(FEATURES)
"""A few strong directions and many weak ones, as features of images have."""


def statistics(scales, seed):
    rng = np.random.default_rng(seed)
    found = Reference.of(torch.from_numpy(rng.normal(size=(4000, FEATURES)) * scales))
    return found.mean_F, found.covariance_FF


def means(generated, noise):
    """FID without noise; and on average with it, plain and corrected."""
    mean_F, covariance_FF = statistics(SCALES, 0)
    rng = np.random.default_rng(1)
    plain, corrected = [], []
    for _ in range(12):
        noisy = (
            mean_F + noise.mean * torch.from_numpy(rng.normal(size=FEATURES)),
            covariance_FF + noise.covariance * symmetric(FEATURES, rng),
        )
        plain.append(frechet_distance(*noisy, *generated))
        corrected.append(distance_to_noisy(noisy, noise, generated))
    exact = frechet_distance(mean_F, covariance_FF, *generated)
    return exact, float(np.mean(plain)), float(np.mean(corrected))


@pytest.mark.slow
@pytest.mark.parametrize("deviation", [0.5, 2.0, 4.0])
def test_noise_makes_no_generator_look_better_than_it_is(deviation):
    flat = statistics(np.full(FEATURES, 3.0), 2)
    exact, plain, corrected = means(flat, NoiseScales(0.05, deviation))
    assert plain < 0.85 * exact
    assert corrected == pytest.approx(exact, rel=0.2)


def test_a_good_generator_stays_one():
    exact, _, corrected = means(statistics(SCALES, 3), NoiseScales(0.05, 0.5))
    assert exact < corrected < exact + 5


def test_without_noise_it_is_fid():
    real, generated = statistics(SCALES, 0), statistics(SCALES[::-1], 1)
    found = distance_to_noisy(real, NoiseScales(0.0, 0.0), generated)
    assert found == pytest.approx(frechet_distance(*real, *generated), rel=1e-6)


def test_the_noise_in_a_mean_is_taken_off_its_squared_distance_but_never_below_0():
    zero, eye = torch.zeros(4).double(), torch.eye(4).double()
    for shift, wanted in ((3, 4 * (9 - 0.25)), (0.1, 0)):
        found = distance_to_noisy((zero, eye), NoiseScales(0.5, 0.0), (zero + shift, eye))
        assert found == pytest.approx(wanted)


def test_the_noise_in_a_covariance_does_not_make_a_blurred_generator_look_better():
    zero, eye = torch.zeros(16).double(), torch.eye(16).double()
    real = torch.diag(torch.tensor([50.0] + [0.0] * 15)).double()
    noisy = real + 0.5 * symmetric(16, np.random.default_rng(0))
    exact = frechet_distance(zero, real, zero, eye)
    assert frechet_distance(zero, noisy, zero, eye) < 0.8 * exact
    found = distance_to_noisy((zero, noisy), NoiseScales(0.0, 0.5), (zero, eye))
    assert found == pytest.approx(exact, rel=0.1)


@pytest.mark.parametrize(("noise", "wanted"), [(None, 2 * 9), (NoiseScales(1.0, 0.0), 2 * 8)])
def test_the_fid_over_all_nodes_is_against_their_statistics_less_their_noise(noise, wanted):
    def pixels(images):
        return torch.ones(len(images), 1), images

    images = torch.from_numpy(np.random.default_rng(0).normal(size=(9, 2)))
    own = Reference.of(images)
    found = score(pixels, own, images, Reference(own.mean_F + 3, own.covariance_FF, 90, noise))
    assert (found.fid, found.fid_all) == pytest.approx((0, wanted), abs=1e-6)
