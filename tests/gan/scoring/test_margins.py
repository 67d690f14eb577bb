"""The margins of an FID, against numerical derivatives and against repeated draws."""

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.config.scorers import TESTS_MIN, Uncertainty, as_numbers, of_numbers
from p2pgan.gan.scoring.scores import (
    KnownReference,
    Origins,
    Reference,
    _Factors,
    _quantile,
    frechet_distance,
    joined,
    margins,
)


def known(features, patients=None, labels=None, share=1.0):
    each = np.arange(len(features))
    origins = Origins(
        0 * each if labels is None else labels, each if patients is None else patients, share
    )
    return KnownReference.with_origins(features, origins)


def normal(rng, count, mean=0.0, scale=1.0, features=4):
    return torch.from_numpy(mean + scale * rng.standard_normal((count, features)))


@pytest.mark.parametrize(("count", "others"), [(30, 20), (30, 5), (5, 30)])
def test_an_influence_is_the_derivative_of_the_fid_by_a_weight(count, others):
    rng = np.random.default_rng(0)
    made, real = normal(rng, count, 1, 2, features=8), normal(rng, others, features=8)
    own, other = _Factors.of(made), _Factors.of(real)

    def fid(weights):
        mean = weights @ made
        scaled = (made - mean) * (weights * count / (count - 1)).sqrt()[:, None]
        cross = torch.linalg.svdvals(scaled @ other.r_RF.T).sum()
        return (mean - other.mean_F).square().sum() + scaled.square().sum() - 2 * cross

    even = torch.full((count,), 1 / count, dtype=torch.float64)
    whole = frechet_distance(made.mean(0), made.T.cov(), real.mean(0), real.T.cov())
    assert fid(even) + real.T.cov().trace() == pytest.approx(whole, rel=1e-6)
    steps = 1e-6 * (torch.eye(count, dtype=torch.float64) - even)
    slopes = torch.stack([(fid(even + step) - fid(even - step)) / 2e-6 for step in steps])
    left, values, _ = torch.linalg.svd(own.r_RF @ other.r_RF.T, full_matrices=False)
    found = own.influences(other.mean_F, left, values)
    # They differ by the factor K / (K - 1) on the terms of the covariance.
    of_mean = 2 * own.centered_KF @ (own.mean_F - other.mean_F)
    found = of_mean + (found - of_mean) * count / (count - 1)
    assert torch.allclose(found - found.mean(), slopes, atol=1e-4)


@pytest.mark.parametrize("kind", ["single images", "patients", "pooled statistics", "class shares"])
def test_about_95_of_100_intervals_cover_the_mean(kind):
    rng, fids, widths = np.random.default_rng(0), [], []
    for _ in range(200):
        tests, made = normal(rng, 120), normal(rng, 100, 0.7, 1.5)
        real = known(tests) if kind == "single images" else Reference.of(tests)
        if kind == "patients":
            patients = np.arange(120) // 6
            real = known(0.8 * normal(rng, 20)[patients] + 0.6 * tests, patients)
        if kind == "class shares":
            labels = np.arange(120) % 2
            real = known(tests + 4 * torch.from_numpy(labels)[:, None], labels=labels, share=1e-6)
        fids.append(real.distance(made))
        widths.append(joined(*margins(real, [made], 0)))
    assert 0.9 <= np.mean(abs(np.array(fids) - np.mean(fids)) <= widths) <= 0.99


def test_more_draws_narrow_only_the_margin_of_the_samples():
    rng = np.random.default_rng(0)
    real, draws = known(normal(rng, 100)), [normal(rng, 200, 1) for _ in range(16)]
    (few, of_tests), (many, again) = margins(real, draws[:4], 0), margins(real, draws, 0)
    assert many == pytest.approx(few / 2, rel=0.25)
    assert again == pytest.approx(of_tests, rel=0.1)


def test_too_few_test_images_or_patients_give_no_margin():
    rng = np.random.default_rng(0)
    made, tests = [normal(rng, 2)], normal(rng, TESTS_MIN)
    assert margins(known(tests), made, 10)[1] > 0
    assert margins(known(tests[:2], share=0.1), made, 10)[1] > 0  # `score.samples` took only two
    for real in (known(tests[1:]), Reference.of(tests[1:]), known(tests, np.arange(20) % 2)):
        assert joined(*margins(real, made, 10)) is None


def test_the_quantiles_are_students():
    for freedom in (*range(1, 12), 30, 1000):
        assert _quantile(freedom) == pytest.approx(stats.t.ppf(0.975, freedom), rel=0.01)


@pytest.mark.parametrize(
    "sent", [None, Uncertainty(draws=2, of_samples=0.5), Uncertainty(draws=1, margin_all=3.0)]
)
def test_an_uncertainty_survives_the_way_between_processes(sent):
    assert of_numbers(as_numbers(sent)) == sent
