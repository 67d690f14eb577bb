"""The table of the sites' image counts, and flat backgrounds."""

import numpy as np
import pytest
import torch

from p2pgan.gan.size_table import SizeTable
from p2pgan.images.joint.conditioning import background_of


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
