"""Of the copies of a site's part, the newest reaches every node."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import model
from p2pgan.gan.sites._parts.family import PartsFamily
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.mixing._newest import keeping_newest
from p2pgan.run.results._gaps import gaps_of, shortness

SHAPE, VALUES = (2, 5, 3), 7
FAMILY = PartsFamily(SimpleNamespace(sites=SHAPE))


def vector_of(ages, editions=None):
    """Each part's weights tell its slot and its age, and each site's rows their edition."""
    vector = torch.zeros(5 * (VALUES + 2) + 30 * (PartsGenerator.ROW + 2))
    parts = Parts.of(vector, SHAPE)
    for slot, (age, edition) in enumerate(zip(ages, editions or ages, strict=True)):
        parts.weights_SP[slot] = 1000.0 * slot + age
        parts.codes_KSC[:, slot] = parts.sizes_KSJ[:, slot] = 1000.0 * slot + edition
        parts.routes_KSJ[:, slot] = edition % 5
        parts.ages_S[slot], parts.editions_S[slot] = age / AGE_UNIT, edition / AGE_UNIT
    return vector


@pytest.mark.parametrize("seed", range(20))
def test_the_newest_copies_win_in_any_order_and_grouping(seed):
    rng = np.random.default_rng(seed)
    ages, editions = rng.integers(0, 900, (2, 6, 5))
    own, *others = map(vector_of, ages.tolist(), editions.tolist())
    for group in np.split(rng.permutation([*range(5), 0, 3]), np.sort(rng.integers(0, 7, 2))):
        with keeping_newest(own, [others[place] for place in group], FAMILY.take_newer):
            own.mul_(0.5)
    assert torch.equal(own, vector_of(ages.max(0).tolist(), editions.max(0).tolist()))


def test_a_copy_of_the_same_age_does_not_replace_the_exact_one():
    own, rounded = vector_of([5] * 5), vector_of([5] * 5)
    Parts.of(rounded, SHAPE).weights_SP.add_(0.25)
    with keeping_newest(own, [rounded], FAMILY.take_newer):
        pass
    assert torch.equal(own, vector_of([5] * 5))


def test_only_parts_that_make_images_can_be_too_young():
    pair = model("parts-8-gray-x3")
    vector = torch.ones(pair.generator.size)
    parts = Parts.of(vector, pair.sites)
    parts.routes_KSJ.zero_()
    parts.ages_S[2] = 40 / AGE_UNIT
    assert "only 40 iterations" in shortness(pair, vector)
    parts.sizes_KSJ[:, 2] = 0
    assert not shortness(pair, vector)
    slots = {"a": 0, "b": 1, "c": 2}
    assert "only 2 of the 3 sites" in gaps_of(RunConfig(), pair, vector, slots, ())[0].text


def test_one_part_moves_between_generators_whole():
    source, target = (Parts.of(vector_of([age] * 5), SHAPE) for age in (7, 0))
    target.put(1, source.one(3))
    assert target.iterations() == [0, 7, 0, 0, 0]
    assert (target.weights_SP[1] == 3007).all()
    assert (target.sizes_KSJ[:, 1] == 3007).all()


@pytest.mark.parametrize("seed", range(10))
def test_reordering_the_slots_leaves_each_group_with_its_part(seed):
    rng = np.random.default_rng(seed)
    parts = Parts.of(vector_of([1, 2, 3, 4, 5]), SHAPE)
    parts.routes_KSJ.copy_(torch.from_numpy(rng.integers(0, 5, SHAPE)))
    order, before = rng.permutation(5).tolist(), parts.weights_SP[parts.makers()]
    parts.reorder(order)
    assert parts.iterations() == [1 + slot for slot in order]
    assert torch.equal(parts.weights_SP[parts.makers()], before[:, order])


@pytest.mark.parametrize("makes_others", [False, True])
def test_an_erased_sites_groups_go_and_its_part_too_unless_it_makes_others_images(makes_others):
    vector = vector_of([5] * 5)
    parts = Parts.of(vector, SHAPE)
    parts.routes_KSJ[0, 1, 0] = makes_others
    others = [parts.one(slot) for slot in (0, 1, 3, 4)]
    FAMILY.erase_site(vector, 2)
    assert not any(rows[2].any() for rows in parts.by_site())
    assert parts.weights_SP[2].any() == bool(parts.iterations()[2]) == makes_others
    assert all(map(torch.equal, others, map(parts.one, (0, 1, 3, 4))))


def test_an_export_hides_the_slot_and_the_age_of_each_part():
    vector = vector_of([5] * 5)
    FAMILY.anonymize(vector, lambda weights: str(9999 - int(weights[0])))
    parts = Parts.of(vector, SHAPE)
    assert parts.weights_SP[:, 0].tolist() == [4005, 3005, 2005, 1005, 5]
    assert FAMILY.versions(vector) == ([0] * 5, [0] * 5)


def family_with_parcel():
    """Its discriminator has 3 values of heads, two copies of a part, and 2 buffers."""
    generator = SimpleNamespace(parameters=5 * VALUES)
    judge = SimpleNamespace(parameters=3 + 2 * VALUES)
    return PartsFamily(SimpleNamespace(sites=SHAPE, generator=generator, discriminator=judge))


def test_erasing_the_copies_in_a_discriminator_leaves_only_its_heads():
    judge = torch.ones(19)
    family_with_parcel().erase_copies(judge)
    assert judge.tolist() == [1] * 3 + [0] * 16


def test_a_run_from_a_checkpoint_takes_no_sketches_of_earlier_sites_from_its_discriminator():
    given, new = ({net: torch.full((19,), value) for net in "GD"} for value in (1.0, 0.0))
    first = family_with_parcel().start_from(given, new)
    assert first["D"].tolist() == [1] * 17 + [0] * 2
    assert not first["G"].any()
    assert not new["D"].any()
