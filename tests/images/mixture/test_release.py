"""The noisy sums behind a mixture, and the table that they fill, against closed forms."""

import math
from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from scipy import fft, stats

from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig
from p2pgan.data.datasets import Dataset
from p2pgan.gan.size_table import SizeTable
from p2pgan.images.mixture import release
from p2pgan.images.mixture.family import MixtureFamily
from p2pgan.images.mixture.generator import MixtureGenerator
from p2pgan.images.mixture.release import SIZE_UNIT, _denoised, _filtered, _Sums, released, resized
from p2pgan.mixing.algorithms import algorithm
from p2pgan.pixels import to_float, to_uint8
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.seeds import SecretStream

SILENT = SimpleNamespace(standard_normal=np.zeros)
RNG = np.random.default_rng(0)
ROWS, WEIGHTS = RNG.standard_normal((40, 3)), RNG.uniform(0.2, 1, 40)
CLIPPED = np.array([row * min(1, 1.5 / math.hypot(*row)) for row in ROWS])
CLUSTERS = np.arange(40) % 2
IMAGES = RNG.integers(256, size=(300, 1, 4, 4), dtype=np.uint8)


def test_a_sum_gets_noise_for_its_reach_and_share_and_the_budget_cannot_be_overdrawn():
    sums = _Sums(WEIGHTS, 2.0, np.random.default_rng(0))
    noisy, deviation = sums.noisy(np.full(20_000, 5.0), 3, 0.25)
    assert (deviation, sums.left) == (12, 0.75)
    assert stats.kstest(noisy, stats.norm(5, 12).cdf).statistic < 0.012
    with pytest.raises(AssertionError, match="more than 1"):
        sums.noisy(np.zeros(1), 1, 0.76)


@pytest.mark.parametrize("kind", ["radius", "total", "means", "covariances"])
@pytest.mark.parametrize("weight", [1, 0.25])
def test_an_outlier_moves_each_sum_by_its_weight_times_the_declared_reach(kind, weight):
    sums, seen = _Sums(np.array([weight]), 1.0, SILENT), []

    def noisy(exact, reach, share):
        seen.append(np.linalg.norm(exact) / reach)
        return exact, 1.0

    sums.noisy, outlier, own = noisy, np.array([[30.0, -40.0]]), np.array([[0.0, 1.0]])
    arguments = {
        "radius": (0.5,),
        "total": (3, 0.1),
        "means": (own, 3, 0.1),
        "covariances": (own, own[0], 3, 0.1),
    }
    result = getattr(sums, kind)(outlier, *arguments[kind])
    if kind == "covariances":
        next(result)
    assert seen == [pytest.approx(weight)]


def test_without_noise_the_sums_are_the_weighted_moments_of_the_clipped_rows():
    sums, members = _Sums(WEIGHTS, 1e-9, SILENT), np.eye(2)[CLUSTERS]
    np.testing.assert_allclose(sums.total(ROWS, 1.5, 0.1)[0], WEIGHTS @ CLIPPED)
    means, counts = sums.means(ROWS, members, 1.5, 0.1)
    spreads = sums.covariances(ROWS, members, counts, 1.5, 0.1)
    for cluster, (variances, axes, _) in enumerate(spreads):
        rows, weights = CLIPPED[cluster == CLUSTERS], WEIGHTS[cluster == CLUSTERS]
        assert counts[cluster] == pytest.approx(weights.sum())
        np.testing.assert_allclose(means[cluster], np.average(rows, 0, weights))
        squares = np.average([np.outer(row, row) for row in rows], 0, weights)
        np.testing.assert_allclose(axes * variances @ axes.T, squares)
        assert sorted(variances, reverse=True) == [*variances]


def test_a_cluster_that_noise_could_explain_gets_no_size_and_no_inflated_mean():
    """The noise of a size has the deviation `hypot(1, 0.35) / 0.35`, which is about 3."""
    members = np.eye(2)[np.repeat([0, 1], [8, 10])]
    means, counts = _Sums(np.ones(18), 1.0, SILENT).means(np.ones((18, 1)), members, 1, 1)
    assert counts.tolist() == pytest.approx([0, 10])
    assert means[:, 0] == pytest.approx([8 / 9.08, 1], abs=0.01)


def test_the_floor_of_a_covariance_is_the_largest_eigenvalue_of_its_noise():
    sums = _Sums(np.ones(1), 1.0, np.random.default_rng(0))
    nothing = np.zeros((1, 150)), np.ones((1, 1)), np.array([50.0])
    ((variances, _, floor),) = sums.covariances(*nothing, 2, 0.5)
    assert variances[0] == pytest.approx(floor, rel=0.05)


@pytest.mark.parametrize("quantile", [0.5, 0.9])
def test_a_radius_lies_just_above_its_quantile_and_ignores_counts_within_the_noise(quantile):
    norms = np.linspace(0.1, 1, 5000)[:, None]
    found = _Sums(np.ones(5000), 0.1, np.random.default_rng(0)).radius(norms, quantile)
    assert 1 <= found / np.quantile(norms, quantile) <= 2**0.25
    loud = SimpleNamespace(standard_normal=lambda shape: np.full(shape, 1.9))
    few = _Sums(np.ones(5), 1.0, loud).radius(np.full((5, 1), 0.09), quantile)
    assert 0.09 <= few <= 0.09 * 2**0.25
    assert _Sums(np.ones(5), 1.0, SILENT).radius(norms[:5], quantile) > 0.5


def test_eigenvalues_shrink_by_the_noise_and_vanish_at_its_floor():
    assert _denoised(np.array([5, 3.1, 1, -9]), 3).tolist() == [4, 0, 0, 0]


def test_a_band_of_frequencies_is_damped_by_its_share_of_noise_and_never_inverted():
    filtered = _filtered(np.array([2.0, 1, -7, 0.5]), np.array([0, 1, 1, 2]), 1)
    assert filtered.tolist() == pytest.approx([2 * 3 / 4, 24 / 25, -7 * 24 / 25, 0])


def rows_of(images, labels, sigma, noise=SILENT, weights=None, slots=10):
    """Returns the used rows of a release with three classes, and the generator that holds it."""
    generator = MixtureGenerator(*images.shape[1:3], 3, slots)
    weights = np.ones(len(images)) if weights is None else weights
    generator.table[0, 0] = released(generator, images, labels, weights, sigma, noise)
    rows = generator.table[0, 0].view(generator.rows, -1)
    return rows[rows.any(1)], generator


@pytest.mark.parametrize("sigma", [0.02, 1.0], ids=["clusters", "one Gaussian"])
def test_a_release_depends_on_the_images_only_through_sums_that_use_up_the_budget(
    monkeypatch, sigma
):
    noisy, answers, budgets = _Sums.noisy, [], {}

    def recorded(self, *arguments):
        answers.append(noisy(self, *arguments))
        budgets[id(self)] = self.left
        return answers[-1]

    monkeypatch.setattr(_Sums, "noisy", recorded)
    first, _ = rows_of(IMAGES, np.arange(300) % 3, sigma, np.random.default_rng(0))
    assert [0 <= left < 0.02 for left in budgets.values()] == [True] * 3

    def replayed(self, *arguments):
        noisy(self, *arguments)
        return answers.pop(0)

    monkeypatch.setattr(_Sums, "noisy", replayed)
    other, _ = rows_of(IMAGES[:9] // 2, np.arange(9) % 2, sigma, np.random.default_rng(0))
    assert first.equal(other)


@pytest.mark.parametrize(
    ("counts", "kept"), [((100, 26, 24), (100, 26, 0)), ((3, 9, 0), (0, 9, 0))]
)
def test_a_class_is_left_out_if_noise_could_explain_its_count_unless_it_is_the_largest(
    counts, kept
):
    """A count has noise of deviation 7.07, and must exceed 3.5 times that."""
    labels = np.repeat(range(3), 2 * np.array(counts))
    rows, _ = rows_of(IMAGES[: len(labels)], labels, 1.0, weights=np.full(len(labels), 0.5))
    assert rows[:, 0].tolist() == [1] * np.count_nonzero(kept)
    assert (rows[:, 1:4].sum(0) * SIZE_UNIT).tolist() == pytest.approx(kept)


@pytest.mark.parametrize(
    ("sigma", "expected"), [(0.001, [10, 4, 1]), (0.1, [4, 1, 1]), (0.16, [1, 1, 1])]
)
def test_a_class_gets_the_clusters_that_its_images_and_its_share_of_the_rows_allow(
    monkeypatch, sigma, expected
):
    def components(shape, images, sums, count, clusters):
        asked.append(clusters)
        return [(n + 1, np.zeros(16), np.zeros(28 * 16)) for n in range(clusters)]

    asked = []
    monkeypatch.setattr(release, "_components", components)
    rows, _ = rows_of(IMAGES, np.repeat(range(3), [210, 75, 15]), sigma)
    assert asked == expected
    shares = np.arange(1, asked[0] + 1)
    assert (rows[: asked[0], 1] * SIZE_UNIT).tolist() == pytest.approx(210 * shares / shares.sum())


@pytest.mark.parametrize("channels", [1, 3])
def test_a_gaussian_has_the_mean_and_about_the_spread_of_its_images(channels):
    rng = np.random.default_rng(0)
    mean = rng.uniform(-0.3, 0.3, (channels, 4, 4))
    images = to_uint8((mean + rng.normal(0, 0.2, (600, channels, 1, 1))).astype(np.float32))
    shape = MixtureGenerator(channels, 4, 0, 10)
    sums = _Sums(np.ones(600), 0.01, SILENT)
    ((size, *gaussian),) = release._components(shape, images, sums, 600, 1)
    parts = (torch.from_numpy(one).expand(29, -1) for one in gaussian)
    drawn = shape.drawn(*parts, torch.eye(29, 28).double()).numpy()
    np.testing.assert_allclose(drawn[-1], to_float(images).mean(0), atol=0.01)
    offsets = to_float(images).reshape(600, -1) - drawn[-1].ravel()
    squares = np.square(offsets).sum(1)
    clipped = np.minimum(squares, np.median(squares)).mean()
    assert 2 * clipped <= np.square(drawn - drawn[-1]).sum() <= 2.5 * clipped
    assert size == 600


def test_clusters_find_the_center_the_size_and_the_spread_of_each_kind():
    rng = np.random.default_rng(0)
    centers = np.array([[0.4, 0], [-0.4, 0]])
    rows = centers.repeat([600, 300], 0) + rng.normal(0, [0.01, 0.04], (900, 2))
    sums = _Sums(np.ones(900), 1e-3, rng)
    found = sorted(release._clusters(rows, np.array([0.16, 1e-6]), 0.4, sums, 2), reverse=True)
    assert [size for size, _, _ in found] == pytest.approx([600, 300], abs=1)
    np.testing.assert_allclose([center for _, center, _ in found], centers, atol=0.01)
    for _, _, factors in found:
        assert abs(factors[:, 0]) == pytest.approx([0, 0.027], abs=0.007)


def test_the_tone_curve_gives_samples_the_histogram_of_the_images():
    images = np.where(IMAGES < 64, 255, np.where(IMAGES < 160, 132, 0)).astype(np.uint8)
    _, generator = rows_of(images, np.zeros(300, int), 1.0)
    noise = torch.randn(1000, 32, generator=torch.Generator().manual_seed(0))
    made = generator(torch.cat([noise, torch.zeros(1000, 3)], 1))
    bins = [-1, -0.9, -0.04, 0.1, 0.9, 1.01]
    shares = np.histogram(made, bins)[0] / made.numel()
    assert shares == pytest.approx([3 / 8, 0, 3 / 8, 0, 1 / 4], abs=0.04)


@pytest.mark.parametrize("secret", [None, 0])
def test_a_node_releases_its_own_images_with_its_noise_and_each_patient_counts_once(
    monkeypatch, secret
):
    labels = np.arange(6) % 2
    data = Dataset("own", IMAGES[:6], labels, IMAGES[6:], labels, 2, patients=np.arange(6) // 3)
    plan = SimpleNamespace(
        lessons=data,
        shards={"a": np.arange(2, 6)},
        model=SimpleNamespace(image_shape=(1, 4, 4), classes=2, sites=(1, 10, 1)),
        config=RunConfig(model="mixture-8-gray", privacy=PrivacyConfig(noise=2.5)),
        secret=secret,
        size_table=SizeTable.of((1, 10, 1), "a", is_trusting=True),
        algorithm=algorithm("gossip-sites"),
        given_vectors={},
        device=None,
    )
    monkeypatch.setattr(release, "released", lambda *arguments: arguments)
    plan.images_of = partial(LoadedPlan.images_of, plan)
    plan.model.step, plan.model.family = "", MixtureFamily(plan.model)
    task = LoadedPlan._task(plan, ["a"])
    ((_, images, labels, weights, sigma, noise),) = task.releases
    assert isinstance(noise, SecretStream) == (secret is not None)
    np.testing.assert_array_equal(images, IMAGES[2:6])
    assert (labels.tolist(), weights.tolist(), sigma) == ([0, 1, 0, 1], [1, *[1 / 3] * 3], 2.5)


def filled(sizes):
    """Returns a generator whose components have these class sizes, and each its own gray."""
    generator = MixtureGenerator(1, 4, 2, 2)
    rows = generator.table.view(2 * generator.rows, -1)
    for number, (row, own) in enumerate(sizes.items()):
        rows[row, :4] = torch.tensor([1, *own, number / 4])
        rows[row, -32:] = torch.linspace(-1, 1, 32)
    return generator


@pytest.mark.parametrize(
    ("code", "expected"),
    [((1, 0), [250, 750, 0, 0]), ((0, 1), [0, 0, 1000, 0]), ((0, 0), [100, 300, 600, 0])],
)
@pytest.mark.parametrize("scale", [1, 0.3], ids=["plain", "truncated"])
def test_components_are_chosen_by_their_size_within_the_class_whatever_their_presence(
    code, expected, scale
):
    generator = filled({1: (1, 0), 80: (3, 0), 81: (0, 6), 82: (-5, 0)})
    generator.table[0, 1] *= 0.01
    angles, latents = (torch.arange(1000) + 0.5) * (2 * math.pi / 1000), torch.zeros(1000, 34)
    latents[:, 0], latents[:, 2] = scale * angles.sin(), scale * angles.cos()
    latents[:, -2:] = torch.tensor(code)
    grays = (4 * generator(latents).mean((1, 2, 3))).round().long()
    assert grays.bincount(minlength=4).tolist() == expected


def test_no_angle_chooses_an_empty_row():
    latents = torch.zeros(2, 34)
    latents[:, 0], latents[:, 2] = torch.tensor([-1e-30, 1e-30]), -1
    assert filled({3: (0, 0), 5: (1, 0)})(latents).unique().tolist() == pytest.approx([0.25])


@pytest.mark.parametrize(("channels", "side"), [(1, 40), (3, 12)])
def test_an_image_is_the_inverse_dct_of_its_gaussian_through_the_tone_curve(channels, side):
    generator, rng = MixtureGenerator(channels, side, 0, 1), np.random.default_rng(0)
    fine, coarse = generator.fine, generator.coarse
    mean = rng.normal(0, 0.01, (channels, fine, fine))
    factors = rng.normal(0, 0.005, (28, channels, coarse, coarse))
    knots, latent = np.linspace(-1, 1, 32) ** 3, rng.standard_normal(32)
    row = torch.from_numpy(np.r_[1, 1, mean.ravel(), factors.ravel(), knots])
    generator.table[0, 0, : len(row)] = row
    waves = np.zeros((channels, side, side))
    waves[:, :fine, :fine] = mean
    waves[:, :coarse, :coarse] += np.tensordot(latent[4:], factors, 1)
    values = fft.idctn(waves, axes=(1, 2), norm="ortho") * math.sqrt(waves.size)
    made = generator(torch.from_numpy(latent).float()[None])[0]
    np.testing.assert_allclose(made, np.interp(values, knots, np.linspace(-1, 1, 32)), atol=2e-3)


def test_a_site_has_a_row_for_each_class_however_many_sites_there_are():
    assert MixtureGenerator.rows_of(40, 64) == 40


# --------------------------------------------------------------------------------------------------
# A site's released statistics fit any number of sites, and keep what each class looks like.


def release_of(shape, labels, rng):
    """Returns rows whose classes each vary along few axes, so that no merge needs to drop one."""
    rows = np.zeros((shape.rows, 1 + sum(shape.parts)))
    classes, _, factors, knots = shape.parts
    low = (shape.channels, shape.coarse, shape.coarse)
    axes = rng.normal(size=(classes, 9, factors // shape.NOISE))
    for row, label in zip(rows, labels, strict=False):
        mean = np.full((shape.channels, shape.fine, shape.fine), float(label))
        mean[:, : shape.coarse, : shape.coarse] += (rng.normal(size=9) @ axes[label]).reshape(low)
        spread = rng.normal(size=(shape.NOISE, 9)) @ axes[label]
        size = np.eye(classes)[label] * rng.uniform(0.001, 1)
        row[:] = np.r_[1, size, mean.ravel(), spread.ravel(), np.arange(knots) + label]
    return torch.from_numpy(rows).float().flatten()


def moments(release, shape, label):
    """Returns a class's size, mean, second moment and tone curve, by a plain loop in float64."""
    total, first, second, curves = 0, 0, 0, set()
    for row in release.view(-1, 1 + sum(shape.parts)).double():
        sizes, mean, factors, knots = (one.numpy() for one in row[1:].split(shape.parts))
        if size := sizes[label]:
            assert (row[0], np.count_nonzero(sizes)) == (1, 1)
            low = mean.reshape(-1, shape.fine, shape.fine)[:, : shape.coarse, : shape.coarse]
            factors = factors.reshape(shape.NOISE, -1)
            total, first = total + size, first + size * mean
            second += size * (factors.T @ factors + np.outer(low, low))
            curves.add(tuple(knots))
    return total, first / total, second / total, np.array([*curves])


@pytest.mark.parametrize("seed", range(12))
def test_each_class_keeps_its_size_its_mean_and_its_covariance(seed):
    rng = np.random.default_rng(seed)
    image = rng.choice([1, 3]), rng.choice([4, 8, 16])
    classes = rng.choice([0, 3, 20])
    before, after = (MixtureGenerator(*image, classes, n) for n in rng.choice([2, 3, 5, 32], 2))
    labels = np.arange(rng.choice([2, before.rows])) % max(1, classes)
    release = release_of(before, labels, rng)
    fitted = resized(release, after)
    assert fitted.shape == after.table[0, 0].shape
    assert fitted.view(after.rows, -1).any(1).sum() == min(len(labels), after.rows)
    for label in set(labels):
        pairs = zip(moments(fitted, after, label), moments(release, before, label), strict=True)
        for now, was in pairs:
            np.testing.assert_allclose(now, was, rtol=1e-3, atol=0.05)


def test_the_components_that_are_most_alike_are_merged():
    before, after = MixtureGenerator(1, 8, 0, 9), MixtureGenerator(1, 8, 0, 10)
    rows = release_of(before, [0] * 17, np.random.default_rng(0)).view(17, -1)
    rows[11, 2:66] = rows[4, 2:66] + 0.01
    fitted = resized(rows.flatten(), after).view(16, -1)
    assert torch.equal(fitted[:15], rows[[n for n in range(17) if n not in (4, 11)]])
