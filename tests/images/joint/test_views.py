"""The views of a batch, against plain resizing, cropping and turning."""

import numpy as np
import pytest
import torch
from torch.nn import functional

from p2pgan.images.joint.views import CENTERED, View

CPU = torch.device("cpu")


def plain_crop(images, side, down, across):
    is_smaller = side < images.shape[-1]
    resized = functional.interpolate(images, side, mode="bilinear", antialias=is_smaller)
    padded = functional.pad(resized, [6] * 4, mode="reflect")
    top, left = (int(share * (side + 12 - 64 + 1)) for share in (down, across))
    return padded[..., top : top + 64, left : left + 64]


@pytest.mark.parametrize("side", [16, 64, 80, 128])
@pytest.mark.parametrize("seed", range(3))
def test_a_crop_is_the_resized_image_shifted_into_mirrored_edges(side, seed):
    rng = np.random.default_rng(seed)
    uniforms = rng.random(6).tolist()
    images = torch.tensor(rng.standard_normal((2, 3, side, side), "f"))
    wanted = [plain_crop(images, int(64 * (1 + 0.4 * uniforms[0])), *uniforms[1:3])]
    if side > 96:  # a large image is also seen in its own pixels
        wanted.append(plain_crop(images, side, *uniforms[4:]))
    found = View.of(side, uniforms, 0, CPU).cropped(images)
    torch.testing.assert_close(found, wanted, atol=1e-4, rtol=0)


def test_the_centered_view_of_an_image_of_64_pixels_is_that_image():
    images = torch.randn(2, 1, 64, 64)
    assert View.of(64, CENTERED, 0, CPU).cropped(images)[0].equal(images)


@pytest.mark.parametrize("orientation", range(8))
def test_an_orientation_counts_quarter_turns_and_is_undone(orientation):
    maps, view = torch.arange(18.0).view(1, 2, 3, 3), View.of(64, CENTERED, orientation, CPU)
    wanted = (maps.flip(3) if orientation >= 4 else maps).rot90(orientation % 4, (2, 3))
    assert view.oriented(maps).equal(wanted)
    assert view.upright(wanted).equal(maps)
