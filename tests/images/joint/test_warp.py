"""The warp of a `joint-` model's decoder."""

import numpy as np
import pytest
import torch
from scipy import ndimage

from p2pgan.images.joint.networks import JointGenerator, new_joint


def warped(maps, pose, bends, mask_labels=0):
    generator = JointGenerator(1, 8, 0, mask_labels)
    return generator.warped(maps, generator.places(maps.shape[3], pose, bends))


@pytest.mark.parametrize("side", [4, 7, 32])
def test_no_shift_changes_nothing(side):
    maps = torch.randn(2, 3, side, side)
    same = warped(maps, torch.zeros(2, 2, 3), [torch.zeros(2, 2, 4, 4)])
    torch.testing.assert_close(same, maps, atol=1e-4, rtol=0)


@pytest.mark.parametrize("seed", range(6))
def test_the_warp_equals_resampling_in_float64(seed):
    rng = np.random.default_rng(seed)
    side = 4 * int(rng.integers(2, 9))
    image, pose = rng.normal(size=(side, side)), rng.normal(0, 0.2, (2, 3))
    bends = [rng.normal(0, 0.1, (2, coarse, coarse)) for coarse in (2, 4)]
    down, across = (np.indices((side, side)) + 0.5) * 2 / side - 1
    places = np.tensordot(pose + np.eye(2, 3), [across, down, np.ones_like(down)], 1)
    for bend in bends:
        zoom = side / bend.shape[1]
        places += ndimage.zoom(bend, (1, zoom, zoom), order=1, mode="nearest", grid_mode=True)
    indices = (places[::-1] + 1) * side / 2 - 0.5
    wanted = ndimage.map_coordinates(image, indices, order=1, mode="reflect")
    maps, pose, *bends = (torch.tensor(one[None]).float() for one in (image[None], pose, *bends))
    np.testing.assert_allclose(warped(maps, pose, bends)[0, 0], wanted, atol=1e-4)


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf, 1e30])
def test_diverged_shifts_read_only_inside_the_maps(value):
    maps = torch.ones(1, 1, 8, 8, requires_grad=True)
    made = warped(maps, torch.full((1, 2, 3), value), [])
    made.sum().backward()
    torch.testing.assert_close(made, maps)
    assert float(maps.grad.sum()) == pytest.approx(64)


@pytest.mark.parametrize("side", [16, 64, 128])
def test_the_pose_moves_all_stages_of_an_image_alike(side):
    generator = new_joint(1, side, 0).requires_grad_(False)
    weights = dict(generator.weights.items())
    weights["out0"].normal_()
    given = torch.randn(2, generator.NOISE), torch.randn(2, generator.STYLE), None, None
    before, *_ = generator.pattern(weights, *given)
    weights["pose_bias"][2] = 2 * 4 / side
    after, *_ = generator.pattern(weights, *given)
    torch.testing.assert_close(after[..., 2:-6], before[..., 6:-2], atol=1e-3, rtol=0)


@pytest.mark.parametrize("shift", [-9, -0.2, 0.2, 9])
def test_a_model_with_masks_neither_mirrors_nor_smears_at_the_border(shift):
    ramp = torch.arange(32.0).expand(1, 1, 32, 32)
    pose = torch.tensor([[[0.0, 0, shift], [0, 0, 0]]])
    row = warped(ramp, pose, [], mask_labels=1)[0, 0, 0]
    assert row.diff().min() > 0.1
    assert 2 < (row[16] - 16) * (1 if shift > 0 else -1) < 5


@pytest.mark.parametrize("shift", [-0.5, 0, 0.25])
def test_what_is_read_beyond_the_border_counts_as_mirrored_unless_it_is_flat(shift):
    generator = new_joint(1, 32, 0).requires_grad_(False)
    weights, descriptions = dict(generator.weights.items()), torch.zeros(2, generator.described)
    weights["pose_bias"][2], descriptions[1, -1] = shift, 0.5
    _, mirrored, _ = generator.painted(
        weights, torch.randn(2, 64), descriptions, torch.zeros(2).long()
    )
    # A share `shift / 2` lies outside by `shift / 2` on average, in one of two directions.
    assert mirrored.tolist() == pytest.approx([shift**2 / 8, 0], abs=1e-6)
