"""Sites whose classes contradict the others' are named, and sites that merely differ are not."""

import numpy as np
import pytest
import torch

from p2pgan.gan.family import OddSite
from p2pgan.images.joint.disagreement import Summary, findings, taught_classes
from tests.images.stand_ins import DESCRIBED, blank_generator

SEEDS = pytest.mark.parametrize("seed", range(20))
SIGNED = [0, *range(2, 30)]
"""The brightness and the shape, which a negative reverses."""


def sites_of(seed, count=3, classes=4, shift=0.5, images=40):
    """Returns the descriptions of each class at each site. Every site is shifted as a whole."""
    rng = np.random.default_rng(seed)
    kinds = rng.normal(0, 0.7, (classes, DESCRIBED)) + rng.normal(0, 0.5, DESCRIBED)
    return {
        f"s{site}": dict(
            enumerate(kinds[:, None] + offset + rng.normal(size=(classes, images, DESCRIBED)))
        )
        for site, offset in enumerate(rng.normal(0, shift, (count, DESCRIBED)))
    }


def found_in(sites):
    summaries = {
        site: {label: Summary.of(torch.tensor(one), len(one)) for label, one in classes.items()}
        for site, classes in sites.items()
    }
    return findings(summaries, channels=1)


def relabeled(classes, looks):
    return {label: classes[looks.get(label, label)] for label in classes}


@SEEDS
def test_sites_that_differ_as_a_whole_or_in_their_classes_pass(seed):
    rng = np.random.default_rng(seed)
    sites = sites_of(seed, rng.integers(2, 12), shift=rng.choice([0, 0.5, 3]), images=16)
    for classes in sites.values():
        for label in rng.choice(4, rng.integers(4), replace=False):
            del classes[label]
    assert found_in(sites) == []


@SEEDS
def test_classes_that_look_alike_everywhere_pass(seed):
    rng = np.random.default_rng(seed)
    noise = rng.normal(size=(2, 2, 16, 2)) @ rng.normal(size=(2, DESCRIBED))
    assert (
        found_in({site: dict(enumerate(one)) for site, one in zip("ab", noise, strict=True)}) == []
    )


@SEEDS
@pytest.mark.parametrize("looks", [{0: 2, 2: 0}, {0: 1, 1: 2, 2: 0}, {3: 1}], ids=str)
def test_the_site_with_wrong_labels_is_named_with_its_classes(seed, looks):
    sites, odd = sites_of(seed, count=3 + seed % 3), f"s{seed % 3}"
    sites[odd] = relabeled(sites[odd], looks)
    assert found_in(sites) == [OddSite(odd, [one for one in sites if one != odd], looks)]


def test_a_site_with_one_class_is_named_if_that_is_plainly_another():
    sites = sites_of(0, shift=0)
    sites["s1"] = {0: sites["s1"][3]}
    assert found_in(sites) == [OddSite("s1", ["s0", "s2"], {0: 3})]


def test_two_sites_that_contradict_each_other_give_one_finding():
    sites = sites_of(0, count=2, classes=2)
    sites["s0"] = relabeled(sites["s0"], {0: 1, 1: 0})
    assert found_in(sites) == [OddSite("s1", ["s0"], {0: 1, 1: 0})]


def test_a_site_is_not_blamed_for_a_class_that_it_shares_with_the_wrong_site_alone():
    sites = sites_of(0)
    sites["s0"] = relabeled(sites["s0"], {0: 1, 1: 0, 2: 3, 3: 2})
    del sites["s1"][0]
    assert [one.site for one in found_in(sites)] == ["s0"]


@SEEDS
@pytest.mark.parametrize("classes", [1, 4])
def test_a_site_of_negatives_is_named_as_such(seed, classes):
    sites = sites_of(seed, classes=classes, shift=0.2)
    for descriptions in sites["s0"].values():
        descriptions[:, SIGNED] *= -1
    assert found_in(sites) == [OddSite("s0", ["s1", "s2"], {})]


def test_a_bright_site_is_no_negative_of_a_dark_one():
    noise = np.random.default_rng(0).normal(size=(2, 100, DESCRIBED))
    noise[..., 0] += [[-20], [20]]
    assert found_in({"dark": {0: noise[0]}, "bright": {0: noise[1]}}) == []


def test_the_prior_is_asked_only_for_the_classes_that_it_knows_by_their_site():
    generator = blank_generator()
    classes = taught_classes(generator, dict(generator.weights), torch.tensor([30, 0, -9, 50.0]), 7)
    sizes = {label: 1 / (63 / 0.22 / n**2 + 1 / n) for label, n in {0: 30, 3: 50}.items()}
    assert {label: one.size for label, one in classes.items()} == pytest.approx(sizes)
    assert classes[0].mean_D.abs().max() < 1e-6  # this prior leaves the noise as it is
    assert float(classes[0].covariance_DD.diagonal().mean()) == pytest.approx(1, abs=0.1)
