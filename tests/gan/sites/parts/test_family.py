"""How a `parts-` model is merged, erased, exported and started from a checkpoint."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._parts.family import PartsFamily
from p2pgan.gan.sites._shared.ages import AGE_UNIT, WARM_UP
from tests.gan.sites.parts_stand_ins import parts_with, site_of

FAMILY = PartsFamily(
    SimpleNamespace(
        sites=(2, 3, 32),
        kind=SimpleNamespace(is_deep=True),
        generator=SimpleNamespace(parameters=6),
        discriminator=SimpleNamespace(parameters=7),
    )
)


def generator(ages=(30, 10, 20)):
    """Returns flat weights in which each site has one group that its own part makes."""
    parts = parts_with()
    parts.ages_S.copy_(torch.tensor(ages) / AGE_UNIT)
    parts.editions_S.fill_(4 / AGE_UNIT)
    parts.sizes_KSJ[0, :, 0] = 1
    vector = torch.cat([one.flatten() for one in parts])
    return vector, FAMILY.parts(vector)


def test_versions_are_the_ages_of_the_parts_and_then_the_editions_of_the_groups():
    assert FAMILY.versions(generator()[0]) == ([30, 10, 20], [4, 4, 4])


def test_merging_changes_only_the_own_generator():
    (own, parts), (other, others) = generator(), generator((5, 50, 5))
    FAMILY.take_newer(own, other)
    assert (parts.iterations(), others.iterations()) == ([30, 50, 20], [5, 50, 5])


def test_the_youngest_part_is_one_that_makes_images():
    vector, parts = generator()
    assert FAMILY.youngest(vector)[1] == 10
    parts.routes_KSJ[0, 1, 0] = 1
    assert FAMILY.youngest(vector)[1] == 20


@pytest.mark.parametrize(("route", "weight", "age"), [(0, 0, 0), (1, 2, 10)])
def test_an_erased_sites_part_stays_only_if_it_makes_anothers_images(route, weight, age):
    vector, parts = generator()
    parts.routes_KSJ[0, 0, 0] = route
    FAMILY.erase_site(vector, 1)
    assert parts.sizes_KSJ[0, :, 0].tolist() == [1, 0, 1]
    assert (parts.weights_SP[:, 0].tolist(), parts.iterations()) == ([1, weight, 3], [30, age, 20])


def test_erasing_the_copies_in_a_discriminator_keeps_its_heads():
    FAMILY.erase_copies(judge := torch.ones(9))  # heads of 3 values, two parts of 2, and buffers
    assert judge.tolist() == [1] * 3 + [0] * 6


def test_a_new_run_takes_only_the_discriminators_trained_values():
    given, new = ({net: torch.full((9,), value) for net in "GD"} for value in (1, 2))
    start = FAMILY.start_from(given, new)
    assert (start["G"].tolist(), start["D"].tolist()) == ([2] * 9, [1] * 7 + [2] * 2)


def test_an_export_tells_neither_the_order_of_the_sites_nor_their_times():
    vector, parts = generator()
    FAMILY.anonymize(vector, lambda part: "cab"[int(part[0]) - 1])
    assert parts.weights_SP[:, 0].tolist() == [2, 3, 1]
    assert FAMILY.versions(vector) == ([0] * 3, [0] * 3)


def test_skipping_the_warm_up_makes_no_part_younger():
    vector, parts = generator((0, 900, 3))
    FAMILY.skip_warm_up(SimpleNamespace(vectors={"G": [vector]}))
    assert parts.iterations() == [WARM_UP, 900, WARM_UP]


def test_a_new_run_is_cheap_for_as_long_as_its_sites_pair_images_on_average():
    config, shards = Mock(batch_size=8, start_from=None), [np.arange(4), np.arange(900)]
    assert FAMILY.cheap_iterations(config, shards) == (WARM_UP + 40 + 400) / 2
    assert FAMILY.cheap_iterations(Mock(batch_size=8, start_from="run"), shards) == math.inf


def test_tuning_shares_the_iterations_among_the_parts_that_make_the_sites_images():
    site, trained = site_of(), []
    site.makers_G[:32] = 0
    cohort = Mock(task=Mock(sites=[site], given=generator()[1]))
    cohort.train = lambda count: trained.append((site.held, count))
    FAMILY.tune(cohort, 8)
    assert trained == [(1, 1), (1, 4), (0, 3)]
    assert (site.weights_P[0], site.iterations) == (1, 30)


@pytest.mark.parametrize("rotates", [False, True])
@pytest.mark.parametrize("start", [None, "run"])
def test_the_user_is_told_of_a_rotation_and_an_earlier_run_only_if_there_is_one(rotates, start):
    config = Mock(start_from=start)
    told = " ".join(FAMILY.disclosures(config, "", rotates=rotates))
    notes = " ".join(FAMILY.notes(config, swaps=rotates))
    assert ("in a rotation" in told, "--from" in told) == (rotates, bool(start))
    assert ("rotation:" in notes, "start:" in notes) == (rotates, bool(start))
    assert bool(FAMILY.erasure(has_rotated=rotates)[1]) == rotates
