"""The step follows the variety of a site's images, and the length of its rounds."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint import rates
from p2pgan.images.joint.networks import new_joint
from tests.images.stand_ins import DESCRIBED, blank_generator, examples_of
from tools.studies import rigid


def test_only_the_warp_slows_down_on_rigid_images():
    def slowed(spread):
        generator = new_joint(1, 16, 0)
        softness = rates.softness_of(generator, torch.full([generator.described], spread**2))
        factors = {name: rates.factor(name, softness=softness) for name in generator.weights}
        return {name.removesuffix("_bias"): one for name, one in factors.items() if one != 1}

    assert slowed(0.4) == {}
    assert slowed(0.1) == {"pose": 0, "bend0": 0, "bend1": 0}
    assert 0 < slowed(0.25)["bend0"] < slowed(0.25)["pose"] < 1


@pytest.mark.parametrize(
    ("length", "usual", "times"), [(1, 4, 2), (1, 64, 2), (4, 4, 1), (8, 64, 1), (1, 1, 1)]
)
def test_only_a_round_of_very_few_steps_takes_longer_ones(length, usual, times):
    stands_for = rates.shortfall(length, usual)
    assert rates.factor("up0", softness=1, stands_for=stands_for) == times


@pytest.mark.parametrize(
    ("name", "times"),
    [("prior_center", 4), ("sketch", 4), ("prior_in", 2), ("pose_bias", 1), ("bend1", 0.5)],
)
def test_exact_steps_add_up_in_full_and_noisy_ones_by_their_root(name, times):
    assert rates.factor(name, softness=0.5, stands_for=4) == times


def test_softness_depends_on_the_spread_of_the_shape_alone():
    variances = torch.full([DESCRIBED], 9.0)
    variances[2:30] = torch.tensor([0, 2 * 0.26**2]).repeat(14)
    assert rates.softness_of(blank_generator(), variances) == pytest.approx(0.5)


@pytest.mark.parametrize("seed", range(3))
def test_stained_rigid_parts_are_told_from_shapes_that_move(seed):
    rng = np.random.default_rng(seed)
    parts = np.stack([rigid.photograph(n % 3, rng) for n in range(24)])
    shapes, _ = drawn_shapes(seed, 24)
    shapes[1:4] = shapes[0]  # a few copies do not count
    found = [rates.looseness_of(torch.tensor(one / 255).movedim(3, 1)) for one in (parts, shapes)]
    assert found == [0, 1]


def test_the_warp_rests_where_edges_of_many_patients_stay_in_place():
    def softness(patients):
        site = examples_of([40], patients, least=2)
        alike = site.images[:1] // 2 + site.images.mean((2, 3), keepdims=True).astype("u1") // 2
        site, divided = replace(site, images=alike), site._divided
        site._divided = divided
        return site.softness

    assert softness(range(40)) == 0
    assert softness([0, 1] * 20) > 0


@pytest.mark.parametrize(
    ("groups", "alike", "shift", "looseness"),
    [(3, 5, 3, 0), (3, 4, 3, 1), (3, 5, 4, 1), (1, 4, 0, 1)],
    ids=["firm", "too few alike", "shifted too far", "too few images"],
)
def test_edges_are_firm_if_four_other_images_match_within_a_tenth(groups, alike, shift, looseness):
    patterns = torch.randn(groups, 1, 33, 33)
    images = torch.cat([patterns.roll(shift * (copy % 2), 3) for copy in range(alike)])
    assert rates.looseness_of(images) == looseness
