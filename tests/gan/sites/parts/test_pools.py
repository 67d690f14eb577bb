"""Sites with alike images form a pool, whose parts each learn one kind from all of them."""

import numpy as np
import pytest

from p2pgan.gan.sites._parts.pools import divided


def sites_of(rng, kinds_of_sites):
    """Returns sketches that scatter a little around one point for each kind."""
    points = rng.standard_normal((20, 32))
    return {
        slot: points[kinds] + 0.1 * rng.standard_normal((len(kinds), 32))
        for slot, kinds in enumerate(kinds_of_sites)
    }


@pytest.mark.parametrize("seed", range(10))
def test_each_part_of_a_pool_learns_one_kind(seed):
    rng = np.random.default_rng(seed)
    count = int(rng.integers(2, 7))
    kinds = [rng.permutation([*range(count)] * 2) for _ in range(count)]
    plan = divided(sites_of(rng, kinds))
    pairs = {pair for slot in plan for pair in zip(kinds[slot], plan[slot], strict=True)}
    assert len(pairs) == len({part for _, part in pairs}) == count


@pytest.mark.parametrize("seed", range(10))
def test_only_alike_sites_share_a_pool(seed):
    rng = np.random.default_rng(seed)
    kinds = [[0, 1] * 4, [2, 3] * 4, [0, 1] * 3, [4, 5] * 4, [0]]
    plan = divided(sites_of(rng, kinds))
    assert [{*plan[slot].tolist()} for slot in range(5)] == [{0, 2}, {1}, {0, 2}, {3}, {4}]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_every_site_of_a_pool_teaches_all_its_parts(seed):
    rng = np.random.default_rng(seed)
    kinds = [rng.integers(0, 8, rng.integers(1, 24)) for _ in range(rng.integers(1, 17))]
    sketches = sites_of(rng, kinds)
    plan = divided(sketches)
    pools = {slot: {*parts.tolist()} for slot, parts in plan.items()}
    for slot, pool in pools.items():
        assert len(plan[slot]) == len(kinds[slot])
        assert slot in pool
        assert len(pool) <= 8
        assert all(pools[member] == pool for member in pool)
    again = divided(dict(reversed(sketches.items())))
    assert all(np.array_equal(plan[slot], again[slot]) for slot in plan)


def test_sites_of_one_kind_have_nothing_to_divide():
    plan = divided({slot: np.ones((4, 32)) for slot in range(3)})
    assert [parts.tolist() for parts in plan.values()] == [[0] * 4, [1] * 4, [2] * 4]
