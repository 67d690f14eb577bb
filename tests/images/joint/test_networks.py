"""The networks and statistics of the `joint-` models, without any training."""

import itertools

import numpy as np
import pytest
import scipy.fft
import torch

from p2pgan.gan.models import model
from p2pgan.images.joint import conditioning
from p2pgan.images.joint import losses as joint_losses
from p2pgan.images.joint.conditioning import Describer
from p2pgan.images.joint.networks import JointGenerator, new_joint
from p2pgan.images.joint.replay import TrainingSites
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


def test_a_site_is_silent_while_its_clock_stands():
    attendance, seen = TrainingSites(patience=20), []
    clocks = [8, 16, 16.4, 16.5, 16.5, 16.5, 3, 11]  # it stops, and later starts anew
    for round_, clock in enumerate(clocks):
        has_fallen = attendance.note({5: clock, 9: 8.0 * round_ + 8}, 8 * round_)
        seen.append((has_fallen, attendance.silent))
    assert seen == [(False, [])] * 4 + [(True, [5]), (False, [5])] + [(False, [])] * 2


@pytest.mark.parametrize("slowness", [5, 12, 30])
def test_a_slow_site_falls_silent_at_most_once_until_it_leaves(slowness):
    attendance = TrainingSites(patience=64)
    falls = [attendance.note({5: 8.0 * (n // slowness)}, 8 * n) for n in range(200)]
    assert sum(falls) == (8 * slowness > 64)
    assert attendance.note({5: 8.0 * (199 // slowness)}, 8 * 300)
