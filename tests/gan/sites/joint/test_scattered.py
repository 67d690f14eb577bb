"""Only round objects at random places get a layout, and it has their area and their size."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._joint.networks import new_joint
from p2pgan.gan.sites._joint.scattered import fineness, is_scattered
from p2pgan.gan.sites._joint.tuned import TunedGenerator


def dotted(places, radii=(3, 3)):
    offsets = np.stack(np.mgrid[:64, :64], -1) - places[:, None, None]
    return (np.linalg.norm(offsets / radii, axis=3) < 1).any(0)


KINDS = {
    "cells": lambda rng: dotted(rng.uniform(0, 64, (15, 2))),
    "two lesions": lambda rng: dotted(rng.uniform(0, 64, (2, 2)), (10, 10)),
    "lesions within an organ": lambda rng: dotted(rng.uniform(16, 48, (10, 2)), (2, 2)),
    "vessels": lambda rng: dotted(rng.uniform(0, 64, (10, 2)), (1, 12)),
    "rivets": lambda rng: dotted(np.mgrid[8:64:16, 8:64:16].reshape(2, -1).T + rng.random(2)),
    "nothing": lambda _: np.zeros((64, 64), bool),
    "everything": lambda _: np.ones((64, 64), bool),
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(3))
def test_only_many_round_objects_anywhere_are_scattered(seed, kind):
    rng = np.random.default_rng(seed)
    assert is_scattered(np.stack([KINDS[kind](rng) for _ in range(20)])) == (kind == "cells")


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
    assert is_scattered(shown)


@pytest.mark.parametrize("fine", [0, 2])
def test_a_real_mask_guides_only_its_reconstruction_and_only_if_its_label_is_scattered(fine):
    generator = new_joint(1, 17, 0, 1).requires_grad_(False)
    weights = {name: one + 0.01 * torch.randn_like(one) for name, one in generator.weights.items()}
    inputs = weights, torch.randn(2, 64), described(generator, 2, 0.2, fine), torch.zeros(2).long()
    free = generator.decode(*inputs)
    guided = TunedGenerator(generator).decode(*inputs, known_masks=torch.randint(2, (1, 17, 17)))
    assert ((guided - free).abs().amax((1, 2, 3)) > 1e-3).tolist() == [bool(fine), False]
