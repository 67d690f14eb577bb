"""No Gaussian describes a mask label by the masks of fewer patients than the limit."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from p2pgan.images.joint.conditioning import mask_columns
from p2pgan.images.joint.layouts import described as described_mask
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.dividing import RareLabels, divided
from tests.images.stand_ins import examples_of

LEAST = 8


def described(rng, shown):
    """Returns random descriptions of images that show these labels, and their generator."""
    generator = JointGenerator(1, 16, 0, shown.shape[1])
    values, columns = rng.normal(size=(len(shown), generator.described)), mask_columns(generator)
    for of_label, is_shown in zip(columns, shown.T, strict=True):
        values[:, of_label] *= is_shown[:, None]
        values[:, of_label[0]] = np.where(is_shown, 1, -1)
    return torch.tensor(values).float(), generator


@pytest.mark.parametrize("shares", [[0.08], [0.5], [0.1, 0.9], [0.15, 0.3, 0.6]])
@pytest.mark.parametrize("seed", range(10))
def test_a_cluster_has_enough_patients_with_a_label_or_none(seed, shares):
    rng = np.random.default_rng(seed)
    shown, patients = rng.random((300, len(shares))) < shares, rng.integers(200, size=300)
    values, generator = described(rng, shown)
    values[:, :30] += 4 * torch.tensor(rng.standard_normal((4, 30)))[patients % 4]  # four kinds
    rare = RareLabels(values, mask_columns(generator), patients, LEAST)
    found = divided(values, np.arange(300), patients, LEAST, rare)
    assert sorted(np.concatenate(found)) == [*range(300)]
    assert len(found) > 1
    for rows in found:
        counts = [len({*patients[rows][one]}) for one in shown[rows].T]
        assert all(count == 0 or count >= LEAST for count in counts)
        assert len({*patients[rows]}) >= LEAST
        assert len(rows) >= 16


@pytest.mark.parametrize("labels", [1, 3])
@pytest.mark.parametrize("seed", range(3))
def test_a_class_with_one_lesion_does_not_tell_which_of_the_sites_lesions_that_is(seed, labels):
    rng, shown = np.random.default_rng(seed), np.ones((50, labels))
    shown[13:49, -1] = 0
    values, generator = described(rng, shown > 0)
    swapped, columns = values.clone(), mask_columns(generator)
    swapped[[[0], [49]], columns[-1]] = values[[[49], [0]], columns[-1]]
    one, other = (RareLabels(each, columns, np.arange(50), LEAST) for each in (values, swapped))
    torch.testing.assert_close(one.hidden(np.arange(25, 50)), other.hidden(np.arange(25, 50)))
    torch.testing.assert_close(one.hidden(np.arange(25)), values[:25])
    assert one.hidden(np.arange(25, 50))[:, columns[-1][0]].mean() == pytest.approx(-23 / 25)


@pytest.mark.parametrize("labels", [1, 3])
def test_a_label_changes_only_its_columns_of_a_description(labels):
    generator, shown = JointGenerator(1, 16, 0, labels), np.tri(16, k=-3, dtype=int)
    for label, columns in enumerate(mask_columns(generator)):
        kinds = {label: "compact" if labels == 1 else "scattered"}
        full, empty = (
            described_mask(generator, shown * number, kinds) for number in (label + 1, 0)
        )
        first = generator.described - 1 - len(full)
        assert {*(first + np.flatnonzero(full != empty))} <= {*columns}
        assert (full[columns[0] - first], empty[columns[0] - first]) == (1, -1)


@pytest.mark.parametrize("seed", range(2))
def test_a_large_site_clusters_and_judges_all_the_few_images_with_a_label(seed):
    site, generator = examples_of([4000], least=LEAST), JointGenerator(1, 8, 0, 1)
    showing = np.random.default_rng(seed).choice(site.shard, LEAST, replace=False)
    masks = np.zeros((len(site.images), 8, 8), "u1")
    masks[showing, 3:6, 1:7] = 1

    def describe(images, masks, kinds):
        values = np.random.default_rng(0).normal(size=(len(images), generator.described))
        values[:, -7] = np.where(masks.any((1, 2)), 1, -1)
        return torch.tensor(values).float()

    site = replace(site, masks=masks, generator=generator, describe=describe, mask_shapes="drawn")
    counts = np.array([int((one.values_MD[:, -7] > 0).sum()) for one in site._divided[0]])
    assert counts[counts > 0].tolist() == [LEAST]
    assert site.layouts == {0: "compact"}


@pytest.mark.parametrize("seed", range(3))
def test_a_patients_many_slices_do_not_decide_the_replaced_values(seed):
    values, generator = described(np.random.default_rng(seed), np.ones((16, 1), bool))
    columns = mask_columns(generator)
    once, often = (
        RareLabels(values[patients], columns, patients, LEAST).hidden(np.array([0]))
        for patients in (np.arange(16), np.r_[:16, [0] * 44])
    )
    torch.testing.assert_close(once, often)
    assert not once.allclose(values[:1])
