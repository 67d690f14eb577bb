"""Which part a site goes on with after a swap, decided from the parcels alone."""

from types import SimpleNamespace

import pytest
import torch

from p2pgan.gan.sites._parts.networks import SKETCH
from p2pgan.gan.sites._parts.rotation import Carried, Handed, Rotation

SKETCHES = torch.eye(SKETCH)[torch.tensor([[0, 1], [0, 1], [2, 3]])]
"""The sites 0 and 1 have alike images, and site 2 has others."""

PARTS = SimpleNamespace(weights_SP=torch.arange(6.0).view(3, 2), iterations=lambda: [7, 8, 9])


def part_of(slot, iterations=10):
    return Handed(slot, torch.full((2,), 10.0 + slot), torch.full((2,), 20.0 + slot), iterations)


def parcel_of(rotation, part, heads=0.0):
    sizes = 4, 1, 9, SKETCHES.numel()
    carried = Carried.of([torch.tensor([heads]), *map(torch.zeros, sizes)])
    rotation.pack(carried, part)
    return carried


def swapped(rotations, one, other, parts):
    """Returns what two sites that hold these parts go on with, and whose heads they have."""
    pairs = [*zip((one, other), parts, strict=True)]
    parcels = [parcel_of(rotations[slot], part, float(slot)) for slot, part in pairs][::-1]
    handed = [
        rotations[slot].unpack(parcel, part, PARTS)
        for (slot, part), parcel in zip(pairs, parcels, strict=True)
    ]
    return handed, [int(parcel.heads[0]) for parcel in parcels]


@pytest.fixture
def acquainted():
    rotations = [Rotation(slot, 3, own) for slot, own in enumerate(SKETCHES)]
    for pair in ((0, 1), (1, 2), (0, 1)):  # no part moves before both partners know every site
        assert swapped(rotations, *pair, map(part_of, pair)) == ([None, None], [*pair])
    return rotations


def test_sites_of_one_pool_keep_the_part_and_the_heads_that_they_get(acquainted):
    (first, second), heads = swapped(acquainted, 0, 1, [part_of(0, 30), part_of(1, 40)])
    assert (first.slot, first.iterations, second.slot, second.iterations) == (1, 40, 0, 30)
    assert (first.weights_P.tolist(), first.mean_P.tolist()) == ([11, 11], [21, 21])
    assert heads == [1, 0]


def test_sites_of_two_pools_go_on_with_their_own_parts_and_heads(acquainted):
    assert swapped(acquainted, 1, 2, [part_of(1), part_of(2)]) == ([None, None], [1, 2])


@pytest.mark.parametrize(("ages", "yields"), [((30, 40), 0), ((40, 30), 1), ((30, 30), 1)])
def test_of_two_holders_of_a_part_exactly_the_younger_takes_the_idle_one(acquainted, ages, yields):
    handed, heads = swapped(acquainted, 0, 1, [part_of(0, age) for age in ages])
    idle = handed.pop(yields)
    assert (idle.slot, idle.iterations, idle.weights_P.tolist()) == (1, 8, [2, 3])
    assert (handed, heads) == ([None], [0, 1])


def test_a_parcel_cannot_replace_the_sketches_that_a_site_knows(acquainted):
    parcel_of(acquainted[0], part_of(0))
    parcel = parcel_of(acquainted[1], part_of(1))
    parcel.sketches_SGE.fill_(3)
    acquainted[0].unpack(parcel, part_of(0), PARTS)
    assert parcel_of(acquainted[0], part_of(0)).sketches_SGE.equal(SKETCHES)
