"""What a site keeps to itself, and what it writes into the shared generator."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.rotation import Handed
from p2pgan.gan.sites._parts.site import Site, paired_iterations
from p2pgan.gan.sites._shared.ages import WARM_UP
from p2pgan.gan.sites._shared.lanes import Lanes
from p2pgan.gan.sites.groups import Groups
from tests.gan.sites.parts_stand_ins import BOTH, DARK, GRAY, IMAGES, LABELS, parts_with, site_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("at_once", [1, 2])
def test_a_site_publishes_the_running_mean_of_its_weights_and_only_into_its_slot(at_once):
    generator, rng = PartsGenerator(1, 8, 0, 3), np.random.default_rng(0)
    images, shard = rng.integers(0, 256, (20, 1, 8, 8), np.uint8), np.arange(20)
    shape = tuple(generator.sizes.shape)
    groups = Groups.of(images, np.zeros(20, int), shard, (shape[0], shape[2]), rng)
    site = Site(generator, 1, groups, shard, is_rotation=False)
    mean = site.weights_P.double()
    for done in range(at_once, 13, at_once):
        gradients = [[*map(torch.randn_like, site.tensors.values())]] * at_once
        site.descend(gradients, 0.1, Lanes(1, None))
        if done % 4 == 0:
            kept = (done / (done + 9)) ** 4
            mean = kept * mean + (1 - kept) * site.weights_P
    parts = Parts.of(
        torch.zeros(sum(one.numel() for one in generator.state_dict().values())), shape
    )
    site.publish(parts)
    torch.testing.assert_close(parts.weights_SP[1], mean.float())
    assert not torch.allclose(parts.weights_SP[1], site.weights_P, atol=1e-3)
    assert parts.iterations() == [0, 12, 0]
    assert [bool(parts.one(slot).any()) for slot in range(3)] == [False, True, False]


@pytest.fixture
def notes(monkeypatch):
    said = []
    monkeypatch.setattr("p2pgan.gan.sites._parts.site.note", lambda text, _: said.append(text))
    return said


def aged(iterations, *args, **options):
    site = site_of(*args, **options)
    site.iterations = iterations
    return site


def held(site):
    """Returns the one value of a site's weights, that of their mean, and their age."""
    return site.weights_P.unique().item(), site.mean_P.unique().item(), site.iterations


@pytest.mark.always
@pytest.mark.parametrize(
    ("own", "shared", "expected"), [(0, 0, (2, 2, 0)), (5, 9, (2, 2, 9)), (9, 9, (0, 0, 9))]
)
def test_a_trained_site_takes_the_shared_part_only_if_that_is_older(notes, own, shared, expected):
    site = aged(own)
    site.begin(parts_with(aged(shared)), None)
    assert (held(site), notes) == (expected, [])


@pytest.mark.always
def test_a_site_is_told_if_its_part_has_learned_other_images(notes):
    site = site_of(DARK)
    assert not site.is_displaced(parts_with())
    site.begin(parts_with(aged(9, GRAY)), None)
    assert ["other images" in one for one in notes] == [True]


@pytest.mark.always
def test_a_site_inherits_the_part_of_its_images_from_any_slot(notes):
    site = site_of()
    site.begin(parts_with(), parts_with(aged(70, GRAY, 1), aged(90, BOTH, 2)))
    assert (held(site), notes) == ((3, 3, 90), [])


@pytest.mark.always
def test_a_part_inherited_from_other_images_begins_its_warm_up_anew(notes):
    site = site_of(DARK)
    site.begin(parts_with(), parts_with(aged(90, GRAY, 0)))
    assert held(site) == (1, 1, 0)
    assert ["begins anew" in one for one in notes] == [True]


@pytest.mark.always
def test_a_trained_part_offers_no_class_that_was_added_later(notes):
    site = aged(9)
    site.steps = 9
    site.begin(parts_with(aged(9, DARK)), None)
    assert site.offered_KJ.sum(1).tolist() == [4, 0]
    assert ["new class" in one for one in notes] == [True]


@pytest.mark.always
def test_a_borrowed_part_goes_to_its_own_slot_and_the_groups_to_the_sites():
    site = site_of()
    site.hold(Handed(2, site.weights_P + 5, site.weights_P + 7, 30))
    assert held(site) == (5, 7, 30)
    site.follow(torch.tensor([1, 2]).repeat_interleave(32))
    site.publish(parts := parts_with())
    assert (parts.weights_SP[:, 0].tolist(), parts.iterations()) == ([1, 2, 7], [0, 0, 30])
    assert parts.editions_S.bool().tolist() == [False, True, False]
    assert parts.makers()[:, 1, 0].tolist() == [1, 2]


@pytest.mark.always
def test_a_part_learns_only_the_images_of_its_groups():
    site = site_of()
    assert site.images_of_part(IMAGES, LABELS) is None
    site.makers_G[:32] = 0
    assert site.images_of_part(IMAGES, LABELS).tolist() == [4, 5, 6, 7]


@pytest.mark.always
def test_the_paired_share_falls_to_zero_in_80_passes_after_the_warm_up():
    site, found = site_of(), []
    for site.iterations in (0, WARM_UP, WARM_UP + 40, WARM_UP + 120, WARM_UP + 160):
        found.append((site.is_warming_up, site.paired(4)))  # a pass has two batches
    assert found == [(True, 4), (False, 4), (False, 3), (False, 1), (False, 0)]


@pytest.mark.always
def test_pairing_ends_earlier_in_a_deep_model():
    assert [paired_iterations(9000, 6, is_deep=deep) for deep in (False, True)] == [1536, 400]
    assert [aged(400, is_deep=deep).paired(1) for deep in (False, True)] == [1, 0]
