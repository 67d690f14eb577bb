"""Partitions: disjoint, covering, seeded, and shaped as their names say."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.data.datasets import Dataset
from p2pgan.data.partition import check_shards, describe, partition, unheld
from p2pgan.data.poisoning import poisoned
from p2pgan.errors import DataError

LABELS = np.repeat(np.arange(10), 40)
BY_CLASS = ["by-class", "by-class:3", "by-class:10"]
SPECS = ["iid", *BY_CLASS, "dirichlet:0.1", "dirichlet:100", "quantity:0.5"]


def cut(spec, nodes, seed=0, labels=LABELS):
    return partition(spec, labels, nodes, np.random.default_rng(seed))


def classes_of(shard):
    return sorted(set(LABELS[shard].tolist()))


@given(st.sampled_from(SPECS), st.integers(1, 60), st.integers(0, 2**32 - 1))
def test_shards_are_disjoint_sorted_and_within_the_data(spec, nodes, seed):
    shards = cut(spec, nodes, seed)
    assert len(shards) == nodes
    everything = np.concatenate(shards)
    assert everything.dtype == np.int64
    assert len(set(everything.tolist())) == len(everything)
    assert all((np.diff(shard) > 0).all() for shard in shards)
    if not spec.startswith("by-class"):
        assert sorted(everything.tolist()) == list(range(len(LABELS))), "nothing may be lost"


@given(st.sampled_from(SPECS), st.integers(1, 30), st.integers(0, 1000))
def test_the_same_seed_gives_the_same_shards(spec, nodes, seed):
    first, second = cut(spec, nodes, seed), cut(spec, nodes, seed)
    assert all((a == b).all() for a, b in zip(first, second, strict=True))


@pytest.mark.parametrize("spec", SPECS)
def test_another_seed_gives_other_shards(spec):
    first, second = cut(spec, 20, 0), cut(spec, 20, 1)
    assert any(a.tolist() != b.tolist() for a, b in zip(first, second, strict=True))


@given(st.integers(1, 60))
def test_iid_sizes_differ_by_one_at_most(nodes):
    sizes = [len(shard) for shard in cut("iid", nodes)]
    assert max(sizes) - min(sizes) <= 1


def test_by_class_gives_node_i_class_i():
    """The thesis's non-i.i.d. split: ten nodes, one digit each."""
    assert [classes_of(shard) for shard in cut("by-class", 10)] == [[i] for i in range(10)]
    assert [len(shard) for shard in cut("by-class", 10)] == [40] * 10


def test_by_class_deals_classes_in_turn():
    shards = cut("by-class:3", 4)
    assert [classes_of(shard) for shard in shards] == [[0, 1, 2], [3, 4, 5], [6, 7, 8], [0, 1, 9]]
    counts = [shard.counts for shard in describe(shards, LABELS, 10)]
    assert counts[0][:3] == (20, 20, 40), "classes 0 and 1 are shared with the last node"
    assert counts[3][:2] == (20, 20)


def test_more_nodes_than_classes_share_evenly():
    shards = cut("by-class", 25)
    assert [len(shard) for shard in shards[:5]] == [14, 14, 14, 14, 14]
    assert sum(len(shard) for shard in shards) == len(LABELS)
    assert classes_of(shards[23]) == [3]


def test_fewer_nodes_than_classes_leave_classes_out():
    assert sum(len(shard) for shard in cut("by-class", 4)) == 160


def skew(spec):
    """Mean share of a node's largest class."""
    rows = np.array([shard.counts for shard in describe(cut(spec, 10), LABELS, 10)])
    return float((rows.max(axis=1) / rows.sum(axis=1).clip(min=1)).mean())


def test_alpha_goes_from_one_class_to_even():
    assert skew("dirichlet:1000") < 0.15 < skew("dirichlet:1") < 0.5 < skew("dirichlet:0.05")


def test_dirichlet_proportions_are_those_drawn():
    """Against a plain loop over the same stream."""
    rng = np.random.default_rng(5)
    shares = []
    for label in range(10):
        rng.permutation(np.flatnonzero(label == LABELS))
        shares.append(rng.dirichlet([0.5] * 6))
    wanted = np.array(shares).T * 40
    rows = np.array([shard.counts for shard in describe(cut("dirichlet:0.5", 6, 5), LABELS, 10)])
    assert abs(rows - wanted).max() <= 1.0


def test_quantity_skews_sizes_only():
    shards = cut("quantity:0.3", 5)
    sizes = [len(shard) for shard in shards]
    assert max(sizes) > 2 * min(sizes)
    largest = max(shards, key=len)
    assert len(classes_of(largest)) == 10


@pytest.mark.parametrize("spec", ["dirichlet:1e-300", "quantity:1e-300"])
def test_a_vanishing_alpha_still_loses_nothing(spec):
    assert sum(len(shard) for shard in cut(spec, 7)) == len(LABELS)


@pytest.mark.parametrize(
    ("spec", "said"),
    [
        ("idd", "did you mean `iid`"),
        ("iid:3", "`iid` without a parameter"),
        ("by-class:0", "K from 1 to 10"),
        ("by-class:11", "K from 1 to 10"),
        ("by-class:two", "got `by-class:two`"),
        ("dirichlet", "such as `dirichlet:0.5`, got `dirichlet`"),
        ("dirichlet:0", "ALPHA above 0"),
        ("dirichlet:nan", "ALPHA above 0"),
        ("quantity:-1", "ALPHA above 0"),
    ],
)
def test_wrong_specs_say_what_would_be_right(spec, said):
    with pytest.raises(DataError) as caught:
        cut(spec, 3)
    assert said in str(caught.value)


def test_no_nodes_are_refused():
    with pytest.raises(DataError, match="at least 1 node"):
        cut("iid", 0)


def test_a_shard_smaller_than_a_batch_names_node_and_size():
    shards = [np.arange(20), np.arange(20, 23), np.arange(23, 40)]
    check_shards(shards, 3, ["a", "b", "c"])
    with pytest.raises(DataError, match=r"3 images.* 16 - at node b.*3 shards"):
        check_shards(shards, 16, ["a", "b", "c"])


def test_with_fewer_nodes_than_classes_some_are_held_by_nobody():
    assert unheld(cut("by-class", 4), LABELS, 10) == [4, 5, 6, 7, 8, 9]
    assert unheld(cut("by-class:3", 4), LABELS, 10) == []


def test_a_description_counts_classes_under_the_nodes_ids():
    described = describe([np.array([0, 1, 45]), np.array([399])], LABELS, 10, ["left", "right"])
    assert [(shard.node, shard.size) for shard in described] == [("left", 3), ("right", 1)]
    assert described[0].counts == (2, 1, 0, 0, 0, 0, 0, 0, 0, 0)
    assert described[1].counts[9] == 1


SHARDS = {"1": np.array([0, 2, 3, 5]), "4": np.array([7])}
OTHERS = [1, 4, 6, 8, 9]


@pytest.fixture
def data():
    rng = np.random.default_rng(0)
    images = rng.integers(0, 256, (10, 1, 8, 8), np.uint8)
    labels = np.array([2, 0, 1, 2, 1, 0, 0, 1, 2, 2])
    return Dataset("digits", images, labels, images[:2], labels[:2], 3)


@pytest.mark.parametrize("kind", ["wrong-labels", "one-class", "inverted-images", "noise-images"])
def test_only_the_shards_of_the_hostile_are_changed(data, kind):
    images, labels = data.images.copy(), data.labels.copy()
    made = poisoned(data, SHARDS, kind, 0)
    assert (made.images[OTHERS] == images[OTHERS]).all()
    assert (made.labels[OTHERS] == labels[OTHERS]).all()
    assert (data.images == images).all()
    assert (data.labels == labels).all()
    assert made.test_images is data.test_images
    again = poisoned(data, SHARDS, kind, 0)
    assert (again.images == made.images).all()


def test_labels_are_those_of_the_next_class(data):
    made = poisoned(data, SHARDS, "wrong-labels", 0)
    assert made.labels[[0, 2, 3, 5, 7]].tolist() == [0, 2, 0, 1, 2]
    assert (made.images == data.images).all()


def test_one_class_takes_the_places_of_all(data):
    made = poisoned(data, SHARDS, "one-class", 0)
    assert made.labels[[0, 2, 3, 5, 7]].tolist() == [2, 2, 2, 2, 1]
    assert (made.images[[0, 2, 3, 5]] == data.images[[0, 3, 0, 3]]).all()


def test_black_is_white(data):
    made = poisoned(data, SHARDS, "inverted-images", 0)
    sums = made.images[7].astype(int) + data.images[7]
    assert (sums == 255).all()


def test_noise_has_nothing_of_the_images(data):
    made = poisoned(data, SHARDS, "noise-images", 0)
    assert (made.images[SHARDS["1"]] != data.images[SHARDS["1"]]).mean() > 0.9
    assert (made.images != poisoned(data, SHARDS, "noise-images", 1).images).any()
