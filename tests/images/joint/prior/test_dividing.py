"""A class is divided where it holds distinct kinds of image, and each cluster has its patients."""

import numpy as np
import pytest
import torch

from p2pgan.images.joint.prior.dividing import RareLabels, divided
from tests.images.joint.prior.populations import Population


def clusters_in(values, patients=None, least=16):
    patients = np.arange(len(values)) if patients is None else patients
    rare = RareLabels(values, (), patients, least)
    return divided(values, np.arange(len(values)), patients, least, rare)


@pytest.mark.parametrize("kinds", [1, 2, 4])
@pytest.mark.parametrize("seed", range(4))
def test_a_class_gets_a_cluster_for_each_kind_of_image(seed, kinds):
    values, labels = Population.of(seed, kinds).drawn(200, seed)
    found = clusters_in(values)
    assert kinds <= len(found) <= 1.25 * kinds  # a cut may pass through a kind
    assert min(np.bincount(labels[rows]).max() / len(rows) for rows in found) > 0.9


@pytest.mark.parametrize("seed", range(3))
def test_many_patients_get_several_clusters_of_one_kind_but_many_images_do_not(seed):
    values, _ = Population.of(seed, 1).drawn(1000, seed)
    assert len(clusters_in(values)) >= 4
    assert len(clusters_in(values, np.arange(1000) % 100)) == 1


@pytest.mark.parametrize("seed", range(8))
def test_every_cluster_spans_enough_patients(seed):
    least, rng = 8 + 4 * seed, np.random.default_rng(seed)
    patients = np.repeat(np.arange(160), rng.choice([1, 1, 2, 12], 160))
    kinds = 5 * rng.standard_normal((8, 40))[patients % 8]
    values = torch.from_numpy(kinds + rng.standard_normal(kinds.shape)).float()
    found = clusters_in(values, patients, least)
    assert len(found) > 1
    assert sorted(np.concatenate(found)) == [*range(len(values))]
    assert min(len({*patients[rows]}) for rows in found) >= least
