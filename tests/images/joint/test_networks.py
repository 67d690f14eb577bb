"""The networks and statistics of the `joint-` models, without any training."""

import itertools

import numpy as np
import pytest
import scipy.fft
import torch

from p2pgan.gan.models import model
from p2pgan.images.joint import conditioning
from p2pgan.images.joint import losses as joint_losses
from p2pgan.images.joint import prior as joint_prior
from p2pgan.images.joint.conditioning import Describer
from p2pgan.images.joint.networks import JointGenerator, new_joint
from p2pgan.images.joint.prior import Clusters
from p2pgan.images.joint.replay import Attendance
from p2pgan.pixels import to_float


def describer(channels, side):
    """Its frozen network is a stand-in."""
    generator = JointGenerator(channels, side, 0)
    return generator, Describer(generator, lambda views: [views[0].relu()], torch.device("cpu"))


@pytest.mark.parametrize(("channels", "side"), [(1, 8), (3, 17), (1, 28), (3, 100), (1, 256)])
def test_an_image_depends_only_on_its_own_latent(channels, side):
    generator = new_joint(channels, side, 3).requires_grad_(False)
    generator.sizes[:, 7] = 1
    latents = torch.randn(3, 68 + generator.described + 3)
    images = generator(latents)
    assert images.shape == (3, channels, side, side)
    assert images.abs().max() <= 1
    torch.testing.assert_close(generator(latents[1:2]), images[1:2], atol=0.04, rtol=0)


def test_classes_and_sites_are_drawn_in_proportion_to_their_images():
    generator = JointGenerator(1, 8, 2)
    sizes = {(0, 3): 0.1, (0, 200): 0.5, (1, 3): 0.4}
    for place, size in sizes.items():
        generator.sizes[place] = size
    latents = torch.cat([torch.randn(20_000, 4), torch.zeros(20_000, 2)], 1)
    labels, slots = generator.choices(latents)
    for (label, slot), size in sizes.items():
        share = ((labels == label) & (slots == slot)).float().mean()
        assert float(share) == pytest.approx(size, abs=0.015)
    latents[:, -1] = 1
    assert {*zip(*(one.tolist() for one in generator.choices(latents)), strict=True)} == {(1, 3)}


def test_what_one_site_writes_is_a_tiny_share_of_the_generator():
    pair = model("joint-28-gray").with_classes(100)
    assert pair.sites[0] + 2 < pair.generator.size / 1000


def test_no_two_classes_or_sites_have_nearly_the_same_code():
    codes = JointGenerator(1, 8, 0).code(torch.arange(1000))
    assert float(codes.std()) == pytest.approx(1, abs=0.02)
    assert torch.pdist(codes).min() > 1.5


def test_the_grain_is_white_noise_that_differs_between_images():
    grain = JointGenerator(1, 64, 0).grain(torch.randn(64, 64), 3)
    assert float(grain.std()) == pytest.approx(1, abs=0.02)
    for axis, step in itertools.product(range(4), (1, 2)):
        assert abs(float((grain * grain.roll(step, axis)).mean())) < 0.03


@pytest.mark.parametrize("channels", [1, 3])
def test_a_description_gives_the_mean_color_and_the_contrast_back(channels):
    generator, describe = describer(channels, 20)
    rng = np.random.default_rng(channels)
    pixels = rng.integers(0, 60, (5, channels, 20, 20)) + rng.integers(0, 190, (5, channels, 1, 1))
    color, contrast = generator.tone(describe(pixels.astype(np.uint8)))
    images = to_float(pixels.astype(np.uint8)).astype(float)
    means = images.mean((2, 3), keepdims=True)
    np.testing.assert_allclose(color, means, atol=1e-4)
    np.testing.assert_allclose(contrast.flatten(), (images - means).std((1, 2, 3)) + 0.02, 1e-4)


@pytest.mark.parametrize("channels", [1, 3])
def test_the_blurred_image_of_a_description_lacks_only_its_fine_waves(channels):
    generator, describe = describer(channels, 20)
    pixels = np.random.default_rng(0).integers(0, 256, (1, channels, 20, 20), np.uint8)
    plain = conditioning.standardized(torch.from_numpy(to_float(pixels)))
    waves = scipy.fft.dctn(conditioning.opponent(generator, plain)[0].double(), axes=(1, 2))
    is_kept = np.zeros(waves.shape)
    is_kept[*np.transpose(generator.waves)] = 1
    assert is_kept[0, :4, :4].sum() == 15
    shape = describe(pixels)[:, channels + 1 :][:, : generator.WAVES]
    wanted = scipy.fft.idctn(waves * is_kept, axes=(1, 2))
    np.testing.assert_allclose(generator.blurred(shape)[0], wanted, atol=1e-5)


def test_every_site_describes_an_image_alike():
    pixels = np.random.default_rng(0).integers(0, 256, (3, 3, 24, 24), np.uint8)
    first = describer(3, 24)[1](pixels)
    torch.manual_seed(1)
    torch.testing.assert_close(describer(3, 24)[1](pixels[2:]), first[2:])


def test_only_a_background_that_was_flat_is_flattened():
    generator, describe = describer(1, 32)
    rng = np.random.default_rng(0)
    flat = np.pad(rng.integers(130, 256, (12, 12)), 10, constant_values=100)
    real = np.stack([flat, flat + rng.integers(-9, 1, flat.shape)]).astype(np.uint8)[:, None]
    made = torch.from_numpy(to_float(real[:1])) + 0.005 * torch.randn(2, 1, 32, 32)
    images = generator.flattened(made, describe(real))
    assert float(images[0, 0, :10].std()) < 1e-6
    assert float(images[0, 0, 0, 0]) == pytest.approx(100 / 127.5 - 1, abs=0.01)
    assert torch.equal(images[0, :, 10:22, 10:22], made[0, :, 10:22, 10:22])
    torch.testing.assert_close(images[1], made[1])


def test_the_spectrum_finds_a_wave_in_its_band():
    steps = torch.arange(64.0)
    image = torch.sin(2 * torch.pi * (0.25 * steps[:, None] + 0.1 * steps))
    bands = joint_losses._spectrum(image[None, None]).view(8, 8)
    assert divmod(int(bands.argmax()), 8) == (4, 2)


def clustered(seed, least):
    """Descriptions of two classes, in which some patients have many images."""
    rng = np.random.default_rng(seed)
    patients = np.repeat(np.arange(120), rng.choice([1, 1, 2, 12], 120))
    values = 3 * rng.standard_normal((120, 40))[patients] + rng.standard_normal((len(patients), 40))
    values, labels = torch.from_numpy(values).float(), patients % 2
    return values, patients, Clusters.of(values, labels, patients, np.ones(len(labels)), least)


@pytest.mark.parametrize("seed", range(8))
def test_every_cluster_spans_enough_patients(seed):
    least = 4 + 2 * seed
    values, patients, found = clustered(seed, least)
    clusters = found.members
    assert len(clusters) > 1
    assert sorted(np.concatenate(clusters)) == [*range(len(values))]
    assert min(len({*patients[places]}) for places in clusters) >= least


@pytest.mark.parametrize("seed", range(3))
def test_nearby_descriptions_follow_the_nearest_gaussian_of_their_class(seed):
    values, _, clusters = clustered(seed, 8)
    rng, own, label = np.random.default_rng(seed), values[seed], seed % 2
    means, draws = clusters.nearby(rng, own.expand(8000, -1), torch.full((8000,), label))
    of_class = [one for one, each in enumerate(clusters.labels_G) if each == label]
    nearest = min(of_class, key=lambda one: (clusters.means_GD[one] - own).norm())
    assert (means == clusters.means_GD[nearest]).all()
    along = (draws - means) @ clusters.axes_GDD[nearest] / clusters.variances_GD[nearest].sqrt()
    torch.testing.assert_close(along.T @ along / 8000, torch.eye(40), atol=0.07, rtol=0)


def test_a_gaussian_has_room_beside_the_span_of_its_images():
    values = torch.randn(12, 60)
    mean, variances, axes = joint_prior._gaussian(values, np.arange(12), 0)
    torch.testing.assert_close(mean, values.mean(0))
    diagonal = (axes * variances @ axes.T).diagonal()
    torch.testing.assert_close(diagonal, values.var(0, correction=0), atol=0.01, rtol=0)
    assert variances.min() > 3 * joint_prior._VARIANCE_FLOOR


@pytest.mark.parametrize("seed", range(3))
def test_a_gaussian_has_no_colors_that_its_images_lack(seed):
    values = torch.randn(20, 60, generator=torch.Generator().manual_seed(seed))
    values[:, 1] = values[:, 0]
    _, variances, axes = joint_prior._gaussian(values, np.arange(20), 4)
    of_tone = values[:, :4].T.cov(correction=0) + joint_prior._VARIANCE_FLOOR * torch.eye(4)
    torch.testing.assert_close((axes * variances @ axes.T)[:4, :4], of_tone, atol=1e-4, rtol=0)
    assert variances.min() > 0.9 * joint_prior._VARIANCE_FLOOR


def test_a_patient_with_many_images_counts_once():
    values = torch.cat([torch.full((90, 4), 10.0), torch.zeros(9, 4)])
    mean, _, _ = joint_prior._gaussian(values, np.array([0] * 90 + [*range(1, 10)]), 2)
    torch.testing.assert_close(mean, torch.ones(4))


def test_the_velocity_is_the_mean_over_all_paths_to_the_gaussian():
    _, _, clusters = clustered(0, 60)  # one for each class
    labels, *flow = clusters.flow(np.random.default_rng(0), 20)
    for label, point, time, velocity in zip(labels, *(one.double() for one in flow), strict=True):
        mean, axes = clusters.means_GD[label].double(), clusters.axes_GDD[label].double()
        covariance, eye = axes * clusters.variances_GD[label] @ axes.T, torch.eye(40)
        solved = torch.linalg.solve(
            time**2 * covariance + (1 - time) ** 2 * eye, point - time * mean
        )
        end, start = mean + time * covariance @ solved, (1 - time) * solved
        torch.testing.assert_close(velocity, end - start, atol=2e-3, rtol=0)


def test_only_images_of_another_class_or_kind_are_foreign():
    values, patients, clusters = clustered(0, 10)
    labels = torch.from_numpy(patients % 2)
    assert not clusters.are_foreign(0.99 * values, labels).any()
    assert clusters.are_foreign(values, labels + 2).all()
    assert clusters.are_foreign(values + 10, labels).all()


def test_a_site_is_silent_while_its_clock_stands():
    attendance, seen = Attendance(patience=20), []
    clocks = [8, 16, 16.4, 16.5, 16.5, 16.5, 3, 11]  # it stops, and later starts anew
    for round_, clock in enumerate(clocks):
        has_fallen = attendance.note({5: clock, 9: 8.0 * round_ + 8}, 8 * round_)
        seen.append((has_fallen, attendance.silent))
    assert seen == [(False, [])] * 4 + [(True, [5]), (False, [5])] + [(False, [])] * 2


@pytest.mark.parametrize("slowness", [5, 12, 30])
def test_a_slow_site_falls_silent_at_most_once_until_it_leaves(slowness):
    attendance = Attendance(patience=64)
    falls = [attendance.note({5: 8.0 * (n // slowness)}, 8 * n) for n in range(200)]
    assert sum(falls) == (8 * slowness > 64)
    assert attendance.note({5: 8.0 * (199 // slowness)}, 8 * 300)
