"""The losses on whole feature maps, and the orientations in which the features are taken."""

import itertools
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from scipy.spatial.distance import cosine

from p2pgan.gan.losses import loss
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.losses import (
    WEIGHTS,
    Look,
    distances,
    feature_distances,
    pixel_distance,
    relative_errors,
    roughness_of,
    template_loss,
)
from p2pgan.images.joint.recipe import BASIC, MASKED
from p2pgan.images.joint.step import descended, judged
from p2pgan.images.joint.views import CENTERED, View
from tests.images.joint.plain_loop import sameness
from tests.images.stand_ins import DESCRIBED, blank_generator


def unlikeness(one, other):
    return cosine(*((maps - maps.mean((1, 2), keepdims=True)).ravel() for maps in (one, other)))


@pytest.mark.parametrize("views", [1, 2])
@pytest.mark.parametrize(("batch", "paired"), [(1, 1), (4, 4), (6, 2)])
def test_the_feature_distances_equal_a_plain_loop(views, batch, paired):
    rng = np.random.default_rng(batch)
    real, fake = rng.normal(0.3, 1, (2, 3 * views, batch, 5, 4, 4))
    sums = dict.fromkeys(["features", "content", "variety"], 0.0)
    for wanted, made in zip(real, fake, strict=True):
        for one in range(paired):
            sums["features"] += cosine(wanted[one].ravel(), made[one].ravel())
            sums["content"] += cosine(wanted[one].mean((1, 2)), made[one].mean((1, 2)))
        for one, other in itertools.permutations(range(batch), 2):
            gap = unlikeness(wanted[one], wanted[other]) - unlikeness(made[one], made[other])
            sums["variety"] += abs(gap) / (batch - 1)
    found = feature_distances(torch.tensor(real), torch.tensor(fake), paired)
    for name, total in sums.items():
        assert float(found[name]) == pytest.approx(total / batch / views, abs=1e-5)


def test_blank_images_give_finite_gradients():
    made = torch.zeros(3, 5, 4, 4, requires_grad=True)
    sum(feature_distances([torch.zeros(3, 5, 4, 4)], [made], 3).values()).backward()
    assert made.grad.isfinite().all()


@pytest.mark.parametrize("seed", range(4))
def test_the_loss_on_templates_and_its_gradient_equal_a_plain_loop(seed):
    stages = torch.tensor(np.random.default_rng(seed).normal(0.3, 1, (4, 2 + seed, 5, 4, 4)))
    found, wanted = template_loss(stages.requires_grad_()), sum(map(sameness, stages[:3]))
    torch.testing.assert_close(found, wanted.float())
    torch.testing.assert_close(*(torch.autograd.grad(one, stages) for one in (found, wanted)))


def test_a_template_counts_in_any_tone_and_a_single_image_is_none():
    template, (gains, shifts) = torch.randn(1, 5, 4, 4), 1 + torch.rand(2, 6, 1, 1, 1)
    assert template_loss([gains * template + shifts]) == pytest.approx(1, abs=1e-4)
    assert template_loss([template]) == template_loss([torch.zeros(3, 5, 4, 4)]) == 0


@pytest.mark.parametrize("recipe", [BASIC, MASKED])
def test_the_orientations_hide_no_mirrored_or_turned_samples(recipe):
    """Any mix of an image's eight forms can be told from what the discriminator sees of it."""

    def oriented(maps, orientation):
        return View.of(64, CENTERED, orientation, maps.device).oriented(maps)

    forms = [oriented(torch.arange(4).view(1, 1, 2, 2), number) for number in range(8)]
    assert forms[0].flatten().tolist() == [0, 1, 2, 3]
    counts = [
        [sum(oriented(made, one).equal(seen) for one in recipe.orientations) for seen in forms]
        for made in forms
    ]
    assert np.linalg.matrix_rank(counts) == 8


@pytest.mark.parametrize("views", [1, 2])
def test_the_distances_of_statistics_sum_over_the_stages_and_average_over_the_views(views):
    def look(layout, spread, roughness, spectrum):
        full = torch.ones(2, 4)
        layouts, spreads = [layout * full] * (1 + 3 * views), [spread * full] * 3 * views
        return Look(layouts, spreads, roughness * full, spectrum * full)

    found = distances(look(1, 1, 1, 1), look(4, -1, 6, -6), [2] + [12] * 3 * views)
    wanted = {"layout": 6 / 2 + 3 * 6 / 12, "spread": 3 * 2, "roughness": 5, "spectrum": 7}
    assert {name: float(one) for name, one in found.items()} == pytest.approx(wanted)


def test_unpaired_images_must_match_only_the_roughness_and_the_spectrum():
    rows = torch.arange(5)
    look = Look([rows], [rows], rows, rows).paired(2)
    found = *look.layouts, *look.spreads, look.roughness, look.spectrum
    assert [one.tolist() for one in found] == [[0, 1]] * 2 + [[0, 1, 2, 3, 4]] * 2


def test_a_look_has_the_quarters_and_the_log_deviation_of_each_feature_map():
    rng = torch.Generator().manual_seed(0)
    images, maps = torch.randn(2, 1, 8, 8, generator=rng), torch.randn(2, 3, 4, 4, generator=rng)
    descriptions = torch.ones(2, DESCRIBED)
    look = Look.of(blank_generator(), images, descriptions, [maps])
    color, contrast = blank_generator().tone(descriptions)
    torch.testing.assert_close(look.layouts[0], ((images - color) * 0.45 / contrast).flatten(1))
    torch.testing.assert_close(look.layouts[1], maps.view(2, 3, 2, 2, 2, 2).mean((3, 5)).flatten(1))
    torch.testing.assert_close(look.spreads[0], (maps.std((2, 3)) + 0.05).log())


def test_the_spectrum_follows_the_log_of_the_contrast_and_ignores_the_brightness():
    images = torch.randn(1, 1, 8, 8, generator=torch.Generator().manual_seed(0))
    both = torch.cat([images, 3 * images + 5])
    plain, vivid = Look.of(blank_generator(), both, torch.zeros(2, DESCRIBED), []).spectrum
    np.testing.assert_allclose(vivid - plain, np.log(3), atol=0.01)


def test_the_pixel_distance_is_the_mean_of_the_images_relative_root_mean_square_errors():
    real, fake = np.random.default_rng(0).normal(size=(2, 3, 1, 4, 4))
    errors = [
        np.sqrt(np.mean((one - other) ** 2)) * 0.3 / (one.std(ddof=1) + 0.03)
        for one, other in zip(real, fake, strict=True)
    ]
    found = pixel_distance(torch.tensor(real), torch.tensor(fake))
    assert float(found) == pytest.approx(np.mean(errors))


def test_the_generator_descends_the_weighted_sum_of_its_losses():
    x, unused = torch.tensor(3.0, requires_grad=True), torch.ones((), requires_grad=True)
    total, gradients = descended({"pixels": x, "fooling": x**2}, [x, unused])
    assert total == 3 * WEIGHTS["pixels"] + 9 * WEIGHTS["fooling"]
    assert [*map(float, gradients)] == [WEIGHTS["pixels"] + 6 * WEIGHTS["fooling"], 0]


def test_the_heads_learn_from_both_batches_and_the_generator_from_its_own():
    generator, hinge = blank_generator(), loss("hinge")
    judge = SimpleNamespace(module=lambda maps, codes: [maps[0], codes[:, 0]])
    real, fake = (
        (
            DescribedImages(None, torch.full((2, DESCRIBED), second), torch.arange(2)),
            [torch.full((2,), first)],
        )
        for first, second in ((0.5, 0.75), (-0.25, 2.0))
    )
    loss_d, loss_g = judged(generator, judge, hinge, real, fake)
    assert (float(loss_d), float(loss_g)) == (0.5 + 0.25 + 0.75 + 3, 0.25 - 2)


# --------------------------------------------------------------------------------------------------
# The generator's distances equal plain loops, and have gradients for degenerate images.


def roughness_distance(real, fake):
    return (roughness_of(fake) - roughness_of(real)).abs().mean()


def images(side):
    return torch.linspace(-1, 1, 10 * side**2).view(2, 5, 1, side, side).sin().mul(70).cos()


@pytest.mark.parametrize("side", [8, 25, 64])
def test_roughness_sees_a_checkerboard_but_not_brightness(side):
    real, signs = torch.zeros(2, 3, side, side), (-1.0) ** torch.arange(side)
    assert roughness_distance(real, real + 0.5) == 0
    # One of the three details is four times the amplitude, against a floor of 0.02.
    expected = torch.tensor(0.22 / 0.02).log() / 3
    torch.testing.assert_close(roughness_distance(real, real + 0.05 * signs.outer(signs)), expected)


def test_errors_in_pale_images_count_more():
    real = images(8)[0]
    vivid, pale = (relative_errors(one, one + 0.1).mean() for one in (real, real / 10))
    assert pale > 3 * vivid > 0


def test_equal_blank_images_give_finite_gradients():
    real, fake = torch.zeros(3, 1, 16, 16), torch.zeros(3, 1, 16, 16, requires_grad=True)
    loss = roughness_distance(real, fake)
    (loss + relative_errors(real, fake).sum()).backward()
    assert fake.grad.isfinite().all()
