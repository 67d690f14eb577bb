"""Clusters of a site's images, and the table of their sizes."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._shared.backgrounds import background_of
from p2pgan.gan.sites._shared.clusters import Clustering, narrow_clusters
from p2pgan.gan.sites.groups import Groups, SizeTable
from p2pgan.pixels import to_float


def images_of(levels):
    rng = np.random.default_rng(0)
    noise = rng.integers(0, 20, (len(levels), 1, 16, 16))
    return (np.array(levels)[:, None, None, None] + noise).astype(np.uint8)


def groups_of(images, labels=None, seed=0):
    labels = np.zeros(len(images), np.int64) if labels is None else labels
    return Groups.of(images, labels, np.arange(len(images)), (2, 16), np.random.default_rng(seed))


@pytest.mark.parametrize("seed", range(5))
def test_rare_images_get_no_code_of_their_own(seed):
    sizes = groups_of(images_of([10] * 200 + [120] * 100 + [230] * 3), seed=seed).sizes_KJ
    assert sizes[sizes > 0].min() >= 16
    assert float(sizes.sum()) == pytest.approx(303, rel=0.1)


def test_an_image_is_located_among_the_clusters_of_its_class():
    images, labels = images_of([10] * 60 + [200] * 60), np.repeat([0, 1], 60)
    groups = groups_of(images, labels)
    clusters, places = groups.locate(torch.from_numpy(to_float(images)), torch.from_numpy(labels))
    assert not clusters.any()
    used = torch.diag((torch.arange(24) < 15).float())  # one axis for every four images
    torch.testing.assert_close(places[:60].T.cov(correction=0), used, atol=1e-4, rtol=0)


def test_equal_images_make_one_cluster():
    groups = groups_of(np.zeros((100, 1, 16, 16), np.uint8))
    assert int((groups.sizes_KJ > 0).sum()) == 1
    assert not groups.axes_KJDA.any()


@pytest.mark.parametrize("count", [3, 256, 300])
def test_nodes_share_a_slot_only_when_none_is_free(count):
    table = SizeTable.of((1, 256, 16), map(str, range(count)), is_trusting=True)
    assert len({*table.slots.values()}) == min(count, 256)


def test_under_a_robust_rule_a_sender_sets_its_own_slot_alone():
    table = SizeTable.of((1, 256, 2), ["own", "liar"], is_trusting=False)
    own, lie = torch.zeros(600), torch.full((600,), 1e6)
    table.write(table.view(own), "own", torch.tensor([[30.0, 10.0]]))
    with table.guarded(own, {"liar": lie}):
        own.copy_(lie)
    sizes = table.view(own)[0]
    assert sizes[table.slot("own")].tolist() == [0.75, 0.25]
    assert float(sizes.sum()) == 2


@pytest.mark.parametrize("seed", range(5))
def test_relayed_shares_reach_all_of_a_ring_and_replace_no_known_ones(seed):
    rng, nodes = np.random.default_rng(seed), [*"abcdef"]
    table = SizeTable((3, 8, 1), dict(zip(nodes, range(6), strict=True)), False, is_relayed=True)
    vectors, wanted = {node: torch.zeros(24) for node in nodes}, torch.zeros(24)
    for node in nodes:
        counts = torch.from_numpy(rng.integers(1, 99, (3, 1))).float()
        for vector in (vectors[node], wanted):
            table.write(table.view(vector), node, counts)
    for place in rng.integers(6, size=200):
        sender, own = nodes[place], vectors[nodes[(place + rng.choice([-1, 1])) % 6]]
        with table.guarded(own, {sender: vectors[sender]}):
            own.zero_()
    lie = torch.rand(24)
    table.view(lie)[:, 1] = table.view(wanted)[:, 1]
    with table.guarded(vectors["a"], {"b": lie}):
        vectors["a"].copy_(lie)
    for vector in vectors.values():
        torch.testing.assert_close(vector, wanted)


@pytest.mark.parametrize("seed", range(10))
def test_narrow_clusters_part_the_kinds_of_a_small_site_but_hide_each_image(seed):
    rng = np.random.default_rng(seed)
    kinds = rng.permutation(np.repeat(np.arange(4), rng.integers(26, 40, 4)))
    rows = torch.from_numpy(np.eye(4, 20)[kinds] + 0.05 * rng.normal(size=(len(kinds), 20)))
    clusters = narrow_clusters(rows, 32)
    assert sum(map(len, clusters)) == len(rows)
    assert min(map(len, clusters)) >= 16
    assert all(len(set(own.argmax(1).tolist())) == 1 for own in clusters)
    assert len(narrow_clusters(rows, 3)) == 3
    assert len(narrow_clusters(torch.ones(100, 20).double(), 32)) == 1


@pytest.mark.parametrize(
    ("patients", "wanted"),
    [
        (None, [[0, 1, 2], [10, 11, 12], [13, 14, 15]]),
        ([0, 1, 2, 3, 4, 5, 6, 6, 7], [[0, 1, 2], [10, 11, 12, 13, 14, 15]]),
        ([0, 1, 2, 3, 3, 4, 3, 4, 4], [[0, 1, 2, 10, 11, 12, 13, 14, 15]]),
    ],
    ids=["enough", "one is short", "the same patients in two"],
)
def test_a_cluster_with_too_few_patients_joins_the_nearest_one(patients, wanted):
    rows = torch.tensor([0.0, 1, 2, 10, 11, 12, 13, 14, 15])[:, None]
    way = Clustering(patients and np.array([9, *patients]), least=3)
    merged = way.merged([*rows.split(3)], rows, np.arange(1, 10))
    assert [sorted(one.flatten().tolist()) for one in merged] == wanted


def test_the_widest_cluster_is_halved_first_and_outliers_get_no_half_of_their_own():
    rows = torch.tensor([0.0, 1, 100, 110]).repeat_interleave(25)[:, None].double()
    means = sorted(float(one.mean()) for one in narrow_clusters(rows, 3))
    assert means == [0.5, 100, 110]
    rows = torch.tensor([0.0] * 45 + [100.0] * 3)[:, None].double()
    assert sorted(map(len, narrow_clusters(rows, 8))) == [16, 32]
    assert len(narrow_clusters(rows[1:], 8)) == 1


@pytest.mark.parametrize(
    ("exact", "near", "margin"), [(10, 0, 4), (9, 0, 0), (10, 10, 4), (10, 11, 2)]
)
def test_a_background_needs_a_tenth_of_the_pixels_and_half_of_those_in_its_margin(
    exact, near, margin
):
    pixels = np.arange(100, 200, dtype=np.uint8)
    pixels[: exact + near] = [50] * exact + [47] * (near // 2) + [53] * (near - near // 2)
    color, found = background_of(pixels.reshape(1, 1, 10, 10), 4)
    assert (color.tolist(), found) == ([50], margin)


def test_the_sizes_of_groups_are_rounded_to_a_quarter_octave():
    sizes = groups_of(images_of([10] * 21)).sizes_KJ
    assert sizes[sizes > 0].tolist() == pytest.approx([2**4.5])


def test_a_new_site_avoids_the_slot_of_a_withdrawn_one_while_another_is_free():
    usual = SizeTable((1, 3, 1), {}, True).slot("new")
    assert SizeTable.of((1, 3, 1), ["new"], is_trusting=True, _withdrawn=(usual,)).slots == {
        "new": (usual + 1) % 3
    }
    taken = {"a": (usual + 1) % 3, "b": (usual + 2) % 3}
    assert SizeTable((1, 3, 1), taken, True, _withdrawn=(usual,)).slot("new") == usual


@pytest.mark.parametrize(("is_trusting", "size"), [(True, 0.003), (False, 1)])
def test_counts_that_are_negative_or_not_finite_are_written_as_0(is_trusting, size):
    table, sizes = SizeTable((1, 2, 4), {"a": 1}, is_trusting), torch.ones(1, 2, 4)
    table.write(sizes, "a", torch.tensor([[30, -5, torch.nan, torch.inf]]))
    assert sizes.flatten().tolist() == pytest.approx([1, 1, 1, 1, size, 0, 0, 0])
