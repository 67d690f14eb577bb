"""The search finds altered copies, and accuses no image for being plain or common."""

import itertools

import numpy as np
import pytest
import torch

from p2pgan.gan.scoring.alignment import ALTERATIONS, _Details, altered, blurred
from p2pgan.gan.scoring.quality import CopyCounts
from p2pgan.gan.scoring.search import Search, in_parts


def textures(count, seed=0, shape=(1, 32, 32)):
    noise = torch.from_numpy(np.random.default_rng(seed).standard_normal((count, *shape)))
    smooth = blurred(noise.float(), 2.0)
    return (128 + 45 * smooth / smooth.std()).clamp(0, 255).byte().numpy()


TRAINING = textures(100)


@pytest.fixture(scope="module")
def search():
    return Search(in_parts(TRAINING))


@pytest.fixture(scope="module")
def real(search):
    return search.matches(in_parts(textures(100, seed=1))).ratios_K


def near(ratios, real):
    return CopyCounts.by_ratios(ratios, real, len(TRAINING)).near


def test_copies_are_found_under_each_alteration_and_any_two(search, real):
    rng, changes = np.random.default_rng(0), itertools.combinations(ALTERATIONS, 2)
    copies = [altered(TRAINING[:4], names, rng) for names in [*zip(ALTERATIONS), *changes]]
    found = search.matches(in_parts(np.concatenate(copies)))
    are_right = found.places_K == torch.arange(4).repeat(len(copies))
    assert near(found.ratios_K[are_right], real) >= 0.95 * len(are_right)


@pytest.mark.parametrize("name", ALTERATIONS)
def test_an_alteration_changes_images_but_makes_no_copies_of_new_ones(search, real, name):
    new = textures(30, seed=2)
    changed = altered(new, [name], np.random.default_rng(0))
    assert np.abs(changed.astype(int) - new).mean() > 2
    assert near(search.matches(in_parts(changed)).ratios_K, real) <= 2


def test_faint_images_are_not_accused_and_their_copies_are_found():
    training, tests, new = (textures(100, seed, (1, 16, 16)) for seed in range(3))
    for images in (training, tests, new):
        images[::5] = 60 + 0.05 * images[::5]
    search = Search(in_parts(training))
    real, honest, copies = (search.matches(in_parts(x)).ratios_K for x in (tests, new, training))
    assert near(honest, real) <= 4
    assert near(copies, real) == 100


def test_duplicates_among_the_real_images_hide_no_copies(real):
    search = Search(in_parts(np.concatenate([TRAINING, TRAINING[:1].repeat(20, 0)])))
    copies = search.matches(in_parts(TRAINING[:5])).ratios_K
    found = CopyCounts.by_ratios(copies, torch.cat([real, copies]), 120)
    assert (found.near, found.tests) == (5, 100)


def test_the_slices_of_one_patient_do_not_hide_a_copy_of_one_of_them(real):
    rng = np.random.default_rng(0)
    slices = (0.9 * TRAINING[:6].repeat(80, 0) + 0.1 * textures(480, seed=3)).astype(np.uint8)
    search = Search(in_parts(slices), torch.arange(480) // 80)
    found = search.matches(in_parts(altered(slices[::80], ["noise"], rng)))
    assert (found.places_K // 80).tolist() == [*range(6)]
    assert near(found.ratios_K, real) == 6


@pytest.mark.parametrize("side", [6, 20])
def test_an_error_is_the_residual_of_a_least_squares_fit_of_the_tones(side):
    query, shown = torch.from_numpy(textures(2, shape=(side, side)) / 127.5 - 1).float()
    shown = shown + query
    details = _Details(query[None])
    centered = shown - shown.mean()
    plain, wanted = details._of(centered), details._of(query - query.mean()).double().numpy()
    tones = torch.stack([plain, plain * details._blurs_F, details._of(centered**2)], 1).double()
    left = wanted - tones.numpy() @ np.linalg.lstsq(tones.numpy(), wanted, rcond=None)[0]
    noise = float(details._noise_K1)
    expected = ((left**2).sum() - noise) / ((wanted**2).sum() - noise)
    assert float(details.errors(shown[None, None])) == pytest.approx(expected, rel=1e-3)


@pytest.mark.parametrize(
    "shape", [(1, 1, 1), (1, 1, 9), (3, 2, 2), (1, 4, 4), (1, 8, 8), (3, 20, 50), (2, 70, 3)]
)
@pytest.mark.parametrize("count", [1, 9])
def test_images_of_any_shape_and_number_get_ratios_from_zero_to_one(shape, count):
    images = np.random.default_rng(0).integers(256, size=(count + 3, *shape), dtype=np.uint8)
    images[-1] = 7
    search = Search(in_parts(images[:count]))
    ratios = search.matches(in_parts(images)).ratios_K
    assert ((ratios > 0) & (ratios <= 1)).all()
    assert ratios[-1] == 1
    assert min(shape[1:]) < 3 or ratios[:count].max() < 0.01
    assert len(search.matches(in_parts(images[:0])).ratios_K) == 0


def test_a_result_does_not_depend_on_the_other_queries_or_on_the_parts(search):
    queries = [*in_parts(textures(30, seed=4))]
    together = search.matches(queries)
    apart = Search(next(in_parts(TRAINING)).split(7)).matches([queries[0][25:]])
    assert apart.places_K.tolist() == together.places_K[25:].tolist()
    np.testing.assert_allclose(apart.ratios_K, together.ratios_K[25:], atol=1e-3)
