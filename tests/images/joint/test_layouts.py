"""A label gets a layout only if it can be drawn, and a drawn layout is as it was described."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint.layouts import fineness, harmonics, kind_of, matching, placement
from p2pgan.images.joint.networks import JointGenerator, new_joint
from p2pgan.images.joint.tuned import TunedGenerator
from tests.images.stand_ins import examples_of


def dotted(places, radii=(3, 3)):
    offsets = np.stack(np.mgrid[:64, :64], -1) - places[:, None, None]
    return (np.linalg.norm(offsets / radii, axis=3) < 1).any(0)


KINDS = {
    "cells": lambda rng: dotted(rng.uniform(0, 64, (15, 2))),
    "two lesions": lambda rng: dotted(rng.uniform(0, 64, (2, 2)), (10, 10)),
    "lesions within an organ": lambda rng: dotted(rng.uniform(16, 48, (10, 2)), (2, 2)),
    "vessels": lambda rng: dotted(rng.uniform(0, 64, (10, 2)), (1, 12)),
    "rivets": lambda rng: dotted(np.mgrid[8:64:16, 8:64:16].reshape(2, -1).T + rng.random(2)),
    "one lesion": lambda rng: dotted(rng.uniform(20, 44, (1, 2)), rng.uniform(7, 16, 2)),
    "a pupil": lambda rng: dotted(rng.uniform(20, 44, (1, 2)), rng.uniform(6, 14)),
    "a washer": lambda rng: (
        dotted(np.full((1, 2), 32), (13, 17)) ^ dotted(rng.uniform(30, 34, (1, 2)), 4)
    ),
    "a ring": lambda rng: np.logical_xor(
        *(dotted(np.full((1, 2), 32), (r, r + 3)) for r in (9, 14))
    ),
    "a square": lambda rng: drawn_shapes(rng.integers(999), 1, (2,))[1][0] > 0,
    "nothing": lambda _: np.zeros((64, 64), bool),
    "everything": lambda _: np.ones((64, 64), bool),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(3))
def test_only_many_round_objects_anywhere_or_a_single_one_can_be_drawn(seed, kind):
    rng = np.random.default_rng(seed)
    shown = np.stack([KINDS[kind](rng) for _ in range(20)])
    wanted = {"cells": "scattered", "one lesion": "compact", "a pupil": "compact"}.get(kind)
    assert kind_of(JointGenerator(1, 64, 0, 1), shown) == wanted
    assert kind_of(JointGenerator(1, 64, 0, 2), shown) != "compact"


def cells(rng, radii=(3.4, 2.6), count=15):
    return np.uint8(dotted(rng.uniform(0, 64, (count, 2)), radii))


def with_nuclei(rng):
    places = rng.uniform(0, 64, (12, 2))
    return dotted(places, (4.6, 3.8)) + np.uint8(dotted(places, (2.3, 1.8)))


def in_dish(rng):
    return cells(rng) * dotted(np.full((1, 2), 31.5), 33)


def padded(rng):
    """A mask with narrow bars along two edges, which are 9, and which its image shows as black."""
    mask = cells(rng)
    mask[:4] = mask[-4:] = 9
    return mask.T if rng.random() < 0.5 else mask


SITES = {
    "cells": (cells, {0: "scattered"}),
    "two kinds of cell": (
        lambda rng: np.where(cells(rng, count=12), 1, 2 * cells(rng, count=12)).astype("u1"),
        {0: "scattered", 1: "scattered"},
    ),
    "a lesion": (lambda rng: np.uint8(KINDS["one lesion"](rng)), {0: "compact"}),
    "rods": (lambda rng: cells(rng, (2, 4.6), 12), {}),
    "nuclei in cells": (with_nuclei, {}),
    "cells in a dish": (in_dish, {}),
    "cells between bars": (padded, {}),
}


@pytest.mark.parametrize("name", SITES)
@pytest.mark.parametrize("seed", range(2))
def test_a_layout_is_used_only_if_its_draws_match_in_shape_place_and_neighbors(seed, name):
    rng, (draw, wanted) = np.random.default_rng(seed), SITES[name]
    masks = np.stack([draw(rng) for _ in range(24)])
    images = (rng.integers(1, 256, masks.shape, "u1") * (masks != 9))[:, None]
    masks[masks == 9] = 0
    generator = JointGenerator(1, 64, 0, int(masks.max()))
    kind = "compact" if name == "a lesion" else "scattered"
    kinds = dict.fromkeys(range(generator.mask_labels), kind)
    assert matching(generator, images, masks, kinds) == wanted


@pytest.mark.parametrize(
    ("draw", "drawing"), [(cells, {"auto", "drawn"}), (with_nuclei, {"drawn"})]
)
def test_the_setting_overrules_the_comparison(draw, drawing):
    rng = np.random.default_rng(0)
    masks = np.stack([draw(rng) for _ in range(23)])
    images, generator = rng.integers(256, size=(23, 1, 64, 64)), JointGenerator(1, 64, 0, 2)
    site = replace(examples_of([20]), images=images, masks=masks, generator=generator)
    ways = ("auto", "drawn", "learned")
    assert {way for way in ways if replace(site, mask_shapes=way).layouts} == drawing


@pytest.mark.parametrize("side", [50, 64])
@pytest.mark.parametrize("seed", range(5))
def test_the_outline_of_a_masks_description_is_that_mask(seed, side):
    rng = np.random.default_rng(seed)
    shown = dotted(rng.uniform(18, 32, (3, 2)), (11, 11))[:side, :side]
    values = [[*harmonics(one), *placement(one), -2, 0] for one in (shown, 0 * shown)]
    generator = JointGenerator(1, side, 0, 1)
    descriptions = torch.zeros(2, generator.described)
    generator.part(descriptions, "outline", "margin").copy_(torch.tensor(values))
    layouts = generator.layouts(torch.randn(2, 64), descriptions)
    drawn, empty = layouts[:, 0, :side, :side].numpy() > 0.5
    assert (drawn != shown).sum() < 0.05 * shown.sum()
    assert not empty.any()


def described(generator, count, area, fine):
    descriptions = torch.zeros(count, generator.described)
    descriptions[:, -7:-1] = torch.tensor([1, 6 * area**0.5, 0, 0, 1, fine])
    return descriptions


@pytest.mark.parametrize(("area", "fine"), [(0.03, 3.0), (0.1, 2.0), (0.25, 2.5)])
def test_a_drawn_layout_has_the_described_area_and_fineness(area, fine):
    generator = new_joint(1, 64, 0, 1)
    layouts = generator.ellipses(torch.randn(30, 64), described(generator, 30, area, fine))
    shown = layouts[:, 0].numpy() > 0.5
    assert shown.mean() == pytest.approx(area, rel=0.15)
    assert np.mean([*map(fineness, shown)]) == pytest.approx(fine, abs=0.15)
    assert kind_of(generator, shown) == "scattered"


@pytest.mark.parametrize("fine", [2, -2])
@pytest.mark.parametrize("share", [0.6, 1.4])
def test_a_blend_with_images_without_the_label_keeps_the_labels_area(share, fine):
    generator, noise = JointGenerator(1, 64, 0, 1), torch.randn(4, 64)
    present, absent = described(generator, 4, 0.1, fine), described(generator, 4, 0, fine)
    absent[:, -7] = -1
    blended, pure = (generator.layouts(noise, absent.lerp(present, one)) for one in (share, 1))
    assert float(blended.mean()) == pytest.approx(float(pure.mean()), rel=0.01)


@pytest.mark.parametrize("fine", [0, 2, -2])
def test_a_real_mask_guides_only_its_reconstruction_and_only_if_its_label_has_a_layout(fine):
    generator = new_joint(1, 17, 0, 1).requires_grad_(False)
    weights = {name: one + 0.01 * torch.randn_like(one) for name, one in generator.weights.items()}
    inputs = weights, torch.randn(2, 64), described(generator, 2, 0.2, fine), torch.zeros(2).long()
    free, *_ = generator.painted(*inputs)
    guided, *_ = TunedGenerator(generator).painted(*inputs, torch.randint(2, (1, 17, 17)))
    assert ((guided - free).abs().amax((1, 2, 3)) > 1e-3).tolist() == [bool(fine), False]
