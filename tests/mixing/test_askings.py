"""Who asks whom: random, never twice, and all side by side."""

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.mixing.peer_selection import in_turns

COMPLETE = [[other for other in range(5) if other != node] for node in range(5)]


@given(
    st.integers(2, 9).flatmap(
        lambda n: st.sets(st.tuples(st.integers(0, n - 1), st.integers(0, n - 1))).map(
            lambda edges: [
                sorted({b for a, b in edges | {(b, a) for a, b in edges} if a == node != b})
                for node in range(n)
            ]
        )
    ),
    st.integers(1, 6),
    st.integers(0, 2**32),
)
def test_nobody_asks_a_neighbor_twice(neighbors, count, seed):
    turns_TN = in_turns(neighbors, count, np.random.default_rng(seed))
    assert turns_TN.shape == (count, len(neighbors))
    for turn_N in turns_TN:
        assert sorted(turn_N) == list(range(len(neighbors)))  # nobody is asked by two
    for node, asked_T in enumerate(turns_TN.T):
        others = [other for other in asked_T if other != node]
        assert len(set(others)) == len(others)
        assert set(others) <= set(neighbors[node])


def test_nobody_asks_itself_where_there_are_neighbors_left():
    turns_TN = in_turns(COMPLETE, 6, np.random.default_rng(0))
    assert not (turns_TN[:4] == np.arange(5)).any()
    assert (turns_TN[4:] == np.arange(5)).all()


def test_all_neighbors_are_asked_alike():
    rng = np.random.default_rng(0)
    counts_NN = np.zeros((5, 5))
    for _ in range(2000):
        for turn_N in in_turns(COMPLETE, 2, rng):
            counts_NN[np.arange(5), turn_N] += 1
    others = counts_NN[~np.eye(5, dtype=bool)]
    assert others.sum() == 2 * 5 * 2000
    np.testing.assert_allclose(others, 1000, rtol=0.12)
