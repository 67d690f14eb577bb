"""How a site counts, balances and clusters its images."""

import numpy as np
import pytest
import torch

from p2pgan.images.joint import step
from p2pgan.images.joint.views import View
from p2pgan.pixels import to_float
from tests.images.stand_ins import DESCRIBED, examples_of, first_pixels


def test_image_counts_are_rounded_to_a_quarter_octave():
    sizes = examples_of([100, 0, 21]).sizes_K1
    assert sizes.flatten().tolist() == pytest.approx([2**6.75, 0, 2**4.5, 0])


def test_only_a_class_with_fewer_patients_than_the_limit_has_a_share():
    patients = [*range(5), 5, 5, 5, 5, 6, 6, *range(7, 11)]
    assert examples_of([5, 6, 4], patients, pools=True).shares == {1: 2 / 5, 2: 4 / 5}
    assert examples_of([5, 6, 4], patients).shares == {}


@pytest.mark.parametrize(
    ("counts", "pools", "weights"),
    [
        ([25, 9], False, [5, 3]),
        ([25, 1], False, [5 / 6, 1 / 4]),
        ([25, 4], True, [5, 2 * 4 / 5]),
    ],
    ids=["by the root", "half an even share at least", "a pooled class by its share"],
)
def test_classes_are_drawn_more_evenly_than_their_sizes(counts, pools, weights):
    examples, wanted = examples_of(counts, pools=pools), np.divide(weights, sum(weights))
    assert examples.clusters.chances_G == pytest.approx(wanted)
    labels = examples.batch(examples.drawn(np.random.default_rng(0), 1000))[0].labels_B
    assert (labels.bincount() / 1000).tolist() == pytest.approx(wanted, abs=0.04)


def test_a_batch_has_the_sites_own_images_with_their_descriptions_and_labels():
    examples = examples_of([3, 3])
    known = {to_float(image).tobytes(): index for index, image in enumerate(examples.images)}
    batch = examples.batch(examples.drawn(np.random.default_rng(0), 60))[0]
    indices = [known[image.numpy().tobytes()] for image in batch.images]
    assert {*indices} == {*examples.shard}
    assert batch.labels_B.tolist() == examples.labels[indices].tolist()
    assert batch.descriptions_BD.equal(first_pixels(examples.images[indices]))


def test_a_large_site_clusters_an_image_of_every_patient_before_a_second_one():
    examples = examples_of([2030], [0] * 2000 + [*range(1, 31)], least=31)
    (cluster,), _ = examples._divided
    assert len(cluster.values_MD) == 1024
    assert {*cluster.patients} == {*range(31)}


def test_clusters_are_divided_only_while_each_keeps_the_sites_least_patients():
    def clusters(patients, least):
        site = examples_of([40], patients, least)
        site.images //= 8
        site.images[3::2] += 200  # a second kind
        return len(site.clusters.labels_G)

    assert [clusters(None, 20), clusters(None, 21), clusters(np.arange(40) % 19, 20)] == [2, 1, 1]


def test_an_unpaired_image_keeps_only_its_tone_and_margin_and_is_shown_as_its_cluster():
    examples, rng = examples_of([6, 6]), np.random.default_rng(0)
    real = examples.batch(examples.drawn(rng, 5))[0]
    own = real.descriptions_BD.clone()
    asked, shown = step._varied(examples.generator, examples.clusters, rng, real, 2)
    is_drawn = torch.zeros(5, DESCRIBED, dtype=torch.bool)
    is_drawn[2:, 2:-1] = True
    assert (asked != own).equal(is_drawn)
    assert shown.equal(torch.cat([own[:2], examples.clusters.means_GD[real.labels_B[2:]]]))
    assert real.descriptions_BD.equal(own)


def test_softness_is_the_spread_of_shapes_within_the_clusters_as_often_as_they_are_drawn():
    examples = examples_of([25, 9])
    examples.images[3:28] //= 8
    examples.images[28:] //= 2
    of_shape = first_pixels(examples.images)[:, 2:30].double()
    first, second = (one.var(0, correction=0).mean() for one in (of_shape[3:28], of_shape[28:]))
    spread = float(5 / 8 * first + 3 / 8 * second) ** 0.5
    assert 0 < examples.softness < 1
    assert examples.softness == pytest.approx((spread - 0.17) / 0.18, abs=1e-3)


def test_the_class_means_that_a_site_keeps_to_itself_are_rounded_but_have_no_noise():
    examples = examples_of([40, 0, 6])
    values = first_pixels(examples.images).double()
    assert examples.class_means == {
        label: (4 * values[examples.labels == label].mean(0)).round().div(4).tolist()
        for label in (0, 2)
    }


def test_the_frozen_network_sees_a_batch_in_the_orientation_that_is_asked_for():
    examples = examples_of([6])
    batch = examples.batch(examples.drawn(np.random.default_rng(0), 2))[0]
    views = [View.of(batch.images.shape[-1], [0] * 3, n, examples.device) for n in (0, 5)]
    (upright,), (turned,) = (examples.whitened(examples.sight(batch, view)) for view in views)
    torch.testing.assert_close(turned, views[1].oriented(upright), atol=1e-4, rtol=0)
