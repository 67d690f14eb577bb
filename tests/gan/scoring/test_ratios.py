"""The ratios by which an audit tells a copy, and the thresholds that real images set for them."""

import itertools

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.gan.scoring.leaks import FoundCopies, chance_of_preference, feature_ratios, thumbnails
from p2pgan.gan.scoring.search import DUPLICATE_MAX, Search, are_blank, are_duplicates
from tools.studies.audit import patterns


def images(count, seed=0):
    return thumbnails(patterns(np.random.default_rng(seed).standard_normal((count, 25))))


@pytest.mark.parametrize("sign", [1, -1], ids=["bright", "dark"])
@pytest.mark.parametrize(
    ("pixels", "levels", "is_blank"),
    [(2, 100, True), (4, 9, False), (40, 7, False), (40, 0.4, True)],
)
def test_an_image_is_blank_if_few_pixels_clearly_differ_from_its_background(
    sign, pixels, levels, is_blank
):
    image = torch.full((1, 100), 0.2)
    image[0, :pixels] += sign * levels * 2 / 255
    assert are_blank(image).item() == is_blank


def test_a_ratio_of_features_divides_by_the_fourth_nearest_other_patient():
    rng = np.random.default_rng(0)
    training, queries = rng.standard_normal((30, 4)), rng.standard_normal((10, 4))
    patients, expected = np.arange(30) // 3, []
    for own, query in enumerate(queries):
        distances = np.linalg.norm(training - query, axis=1)
        nearest = sorted(distances[patients == one].min() for one in range(10) if one != own)
        expected.append(nearest[0] / nearest[3])
    found = feature_ratios(*map(torch.from_numpy, (queries, training, patients, np.arange(10))))
    assert found.tolist() == pytest.approx(expected, abs=1e-3)


def test_features_prove_no_copy_among_too_few_patients_or_among_equal_ones():
    distinct, equal = torch.eye(4), torch.ones(4, 4)
    assert feature_ratios(distinct, distinct, torch.tensor([0, 1, 2, 2])).tolist() == [1] * 4
    assert feature_ratios(equal, equal, torch.arange(4)).tolist() == [1] * 4


def test_a_ratio_of_pixels_divides_by_the_fourth_nearest_patient(monkeypatch):
    errors = torch.tensor([0.3, 0.02, 0.04, 0.8, 0.5, 0.6, 0.9, 0.7])
    search = Search([images(8)], torch.tensor([1, 0, 0, 2, 3, 3, 4, 5]))
    monkeypatch.setattr("p2pgan.gan.scoring.search.aligned_errors", lambda *_: errors[None])
    places = torch.arange(8)[None]
    monkeypatch.setattr(search, "_candidates", lambda *_: (places, 0 * places, places >= 0))
    found = search.matches([images(1)])
    assert (found.places_K.item(), found.ratios_K.item()) == (1, pytest.approx((0.02 / 0.7) ** 0.5))


def textures(rng, count):
    coarse = torch.from_numpy(rng.uniform(-1, 1, (count, 1, 10, 10))).float()
    return torch.nn.functional.interpolate(coarse, 32, mode="bicubic").clamp(-1, 1)


@pytest.mark.parametrize("repeats", [4, 12])
@pytest.mark.parametrize("seed", range(2))
def test_an_image_that_is_there_several_times_does_not_hide_its_copies(seed, repeats):
    rng = np.random.default_rng(seed)
    training = textures(rng, 100)
    training[: 5 * repeats] = training[:5].repeat(repeats, 1, 1, 1)
    training[5:10], training[10:15] = training[:5].flip(2), training[:5].flip(3)
    copies = training[:5] + torch.from_numpy(rng.normal(0, 0.15, (5, 1, 32, 32))).float()
    assert Search([training]).matches([copies]).ratios_K.max() < 0.3


def test_an_unaltered_copy_counts_among_faded_versions_of_its_image():
    training = textures(np.random.default_rng(0), 40)
    training[:5] = training[0] * torch.tensor([1, 0.85, 0.7, 0.55, 0.4]).view(5, 1, 1, 1)
    assert Search([training]).matches([training[:5]]).ratios_K.max() < DUPLICATE_MAX


@pytest.mark.parametrize("seed", range(3))
def test_simple_shapes_that_many_images_explain_are_no_copies(seed):
    rng = np.random.default_rng(seed)
    rows, columns = np.mgrid[:32, :32]
    down, across, radius = rng.uniform([12, 12, 3], [20, 20, 6], (90, 1, 1, 3)).transpose(
        3, 0, 1, 2
    )
    blobs = 20 + 200 * np.exp(-((rows - down) ** 2 + (columns - across) ** 2) / 2 / radius**2)
    known, new = thumbnails(blobs.round().astype(np.uint8)[:, None]).split([60, 30])
    assert Search([known, textures(rng, 100)]).matches([new]).ratios_K.min() > DUPLICATE_MAX


def test_an_unaltered_copy_of_a_sparse_image_counts():
    rng, training = np.random.default_rng(0), torch.full((30, 1, 32, 32), -1.0)
    for image in training:
        image[0, *rng.integers(3, 29, (2, 18))] = 1
    search = Search([training])
    assert search.are_blank_M.all()
    assert search.matches([training]).ratios_K.max() < 0.01
    assert search.matches([training.roll(1, 3)]).ratios_K.min() == 1


def test_neither_a_blank_copy_nor_a_uniform_sample_counts_as_a_copy():
    training = images(12)
    training[0] = -1
    training[0, 0, 8, 8] = 1
    search = Search([training])
    blank, real = search.matches([training[:2]]).ratios_K.tolist()
    assert (blank, real < 0.01) == (1, True)
    uniform = torch.linspace(-1, 1, 5).view(5, 1, 1, 1).expand(5, 1, 16, 16)
    assert Search([training[1:]]).matches([uniform]).ratios_K.tolist() == [1] * 5


@pytest.mark.parametrize("levels", [3, 20])
@pytest.mark.parametrize("seed", range(4))
def test_a_bright_dot_neither_makes_faint_textures_alike_nor_hides_their_copies(seed, levels):
    rng = np.random.default_rng(seed)
    pixels = rng.integers(0, levels, (60, 1, 16, 16), np.uint8)
    pixels[range(60), 0, *rng.integers(16, size=(2, 60))] = 255
    training, others = thumbnails(pixels).split([12, 48])
    search = Search([training])
    assert search.matches([others]).ratios_K.min() > 0.5
    assert search.matches([training]).ratios_K.max() < 0.05


def test_an_image_is_not_matched_with_its_own_patient_even_among_few_patients():
    training, patients = images(10), torch.arange(10) // 2
    found = Search([training], patients).matches([training], patients)
    assert (patients[found.places_K] != patients).all()
    alone = Search([training], torch.zeros(10).long()).matches([training], torch.zeros(10).long())
    assert alone.distances_K.isinf().all()


def test_a_patient_counts_once_however_few_patients_there_are():
    training = images(6)
    found = Search([training], torch.arange(6) // 3).matches([training + 0.1 * images(6, seed=1)])
    assert found.ratios_K.max() < 0.3


def test_every_flip_and_shift_of_a_copy_is_found():
    training = torch.nn.functional.interpolate(images(40), 32, mode="bilinear")
    moves = itertools.product([(), (1,), (2,), (1, 2)], [(3, -3), (-3, 0), (0, 1), (-2, 3)])
    copies = [training[n].roll(by, (1, 2)).flip(axes) for n, (axes, by) in enumerate(moves)]
    found = Search([training]).matches([torch.stack(copies)])
    assert found.places_K.tolist() == [*range(16)]
    assert found.distances_K.max() < 1e-3


def test_a_duplicate_has_a_ratio_that_chance_gives_to_half_an_image_of_a_site():
    """The share of ratios below `r` is `r ** 2`, so that the bound is `(0.5 / 1000) ** 0.5`."""
    ratios = torch.linspace(0.001, 1, 1000).double().sqrt()
    ratios[:2] = torch.tensor([0.9, 1.1]) * (0.5 / 1000) ** 0.5
    assert are_duplicates(ratios).nonzero().tolist() == [[0]]
    assert are_duplicates(ratios[:0]).tolist() == []


@pytest.mark.parametrize("share", [0, 0.05, 0.25, 0.45, 0.7, 1])
@pytest.mark.parametrize("seed", range(5))
def test_duplicates_are_told_from_chance_even_if_they_are_many(seed, share):
    rng = np.random.default_rng(seed)
    is_duplicate = rng.random(300) < share
    by_chance = rng.beta(1, 3, 300) ** (1 / 20)  # the nearest of four neighbors, in 20 dimensions
    ratios = np.where(is_duplicate, rng.uniform(0.01, 0.2, 300), by_chance)
    assert are_duplicates(torch.from_numpy(ratios)).tolist() == is_duplicate.tolist()


@pytest.mark.parametrize("dimensions", [1, 2, 4])
def test_few_dimensions_bring_images_near_without_making_them_duplicates(dimensions):
    ratios = np.random.default_rng(0).beta(1, 3, (100, 300)) ** (1 / dimensions)
    assert np.mean([are_duplicates(one).sum() for one in torch.from_numpy(ratios)]) < 1


def test_an_image_that_is_only_similar_is_no_duplicate_however_unlike_the_others_are():
    ratios = torch.cat([torch.tensor([0.2, 0.3]), torch.linspace(0.95, 1, 98)])
    assert are_duplicates(ratios).nonzero().tolist() == [[0]]


@pytest.mark.parametrize(("known", "rank"), [(30, 1), (999, 1), (1500, 3)])
def test_the_limit_is_the_most_near_samples_that_chance_explains(known, rank):
    real = torch.linspace(1, 0.5, known).double()
    threshold = float(real[-rank])
    samples = torch.tensor([threshold - 1e-6] * 7 + [threshold] * 993, dtype=torch.float64)
    found = FoundCopies.among(samples, real, 77, 0.002, has_exact=False)
    assert (found.threshold, found.near) == (threshold, 7)
    assert (found.images, found.training, found.tests) == (1000, 77, known)
    chance = stats.betabinom(1000, rank, known + 1 - rank)
    assert chance.sf(found.limit) <= 0.002 < chance.sf(found.limit - 1)


def test_without_real_images_only_a_near_exact_copy_in_pixels_is_a_leak():
    def found(ratio, has_exact):
        samples = torch.full((50,), ratio)
        return FoundCopies.among(samples, torch.zeros(0), 9, 0.002, has_exact=has_exact).are_many

    assert [found(0.005, True), found(0.02, True), found(0.005, False)] == [True, False, False]


@pytest.mark.slow
@pytest.mark.parametrize("known", [40, 400])
def test_chance_puts_a_sample_below_the_exact_threshold_at_the_rate_of_false_alarms(known):
    """The ratios follow a power law, under which a share `r ** 6` of them is below `r`."""
    rng, chances = np.random.default_rng(0), []
    for _ in range(400):
        real = torch.from_numpy(rng.random(known) ** (1 / 6))
        found = FoundCopies.among(torch.ones(10), real, known, 0.002, has_exact=True)
        chances.append(10 * found.exact_threshold**6)
    assert np.mean(chances) == pytest.approx(0.002, rel=0.35)


@pytest.mark.parametrize(("least", "ratio", "exact"), [(0.99, 0.6, 0), (0.001, 0.005, 1)])
def test_a_far_sample_is_never_exact_and_a_true_copy_always_is(least, ratio, exact):
    real = torch.linspace(least, 1, 200)
    found = FoundCopies.among(torch.tensor([ratio, 1]), real, 200, 0.002, has_exact=True)
    assert found.exact == exact


def test_the_first_held_out_image_does_not_count_as_a_training_image():
    assert chance_of_preference(torch.tensor([10]), torch.arange(40), 10) == pytest.approx(1)
    assert chance_of_preference(torch.tensor([9]), torch.arange(40), 10) == pytest.approx(0.25)
