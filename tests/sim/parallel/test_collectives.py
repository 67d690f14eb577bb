"""Mixing, consensus and collecting over ranks, against one process that has all nodes."""

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from scipy.sparse import csr_array

from p2pgan.errors import ConfigError
from p2pgan.mixing import averaging
from p2pgan.mixing.peer_selection import everyone, permutation, push
from p2pgan.sim.parallel import ranks as module
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks


def random_vectors(nodes, size, seed):
    return torch.from_numpy(np.random.default_rng(seed).normal(size=(nodes, size))).float()


def mixed_over(here, w, vectors_NP):
    """`W X` by ranks that are threads, each with its own rows of a copy."""

    def mix(ranks):
        shares = RankNodes(ranks, len(vectors_NP))
        own_OP = vectors_NP[shares.own.start : shares.own.stop].clone()
        shares.mix(w, own_OP)
        return own_OP

    return torch.cat(here.run(mix))


@st.composite
def mixings(draw):
    """Ranks, a row-stochastic `W` with many zeros, rows that stay and equal rows; a seed."""
    nodes = draw(st.integers(1, 9))
    ranks = draw(st.integers(1, nodes))
    rng = np.random.default_rng(draw(st.integers(0, 2**32 - 1)))
    w_NN = rng.random((nodes, nodes)) * (rng.random((nodes, nodes)) < draw(st.floats(0, 1)))
    for node in range(nodes):
        kind = draw(st.sampled_from(["own", "stays", "as another"]))
        if kind == "as another":
            w_NN[node] = w_NN[draw(st.integers(0, nodes - 1))]
        if kind == "stays" or not w_NN[node].any():
            w_NN[node] = np.eye(nodes)[node]
    return ranks, w_NN / w_NN.sum(1, keepdims=True), draw(st.integers(0, 999))


@pytest.mark.slow
@given(mixing=mixings())
def test_mixing_over_ranks_is_mixing(room, mixing):
    count, w_NN, seed = mixing
    vectors_NP = random_vectors(len(w_NN), 7, seed)
    expected_NP = vectors_NP.clone()
    w = averaging.unique_rows(csr_array(w_NN))
    averaging.mix(w, expected_NP)
    found_NP = mixed_over(room(count), w, vectors_NP)
    torch.testing.assert_close(found_NP, expected_NP, rtol=1e-5, atol=1e-6)
    exact_NP = torch.from_numpy(w_NN) @ vectors_NP.double()
    torch.testing.assert_close(found_NP.double(), exact_NP, rtol=1e-5, atol=1e-6)


@pytest.mark.slow
@given(mixing=mixings(), data=st.data())
def test_what_is_no_number_reaches_those_alone_who_hear_from_it(room, mixing, data):
    """One diverged node must not spoil the rank that it lives on, nor the one it is summed at."""
    count, w_NN, seed = mixing
    vectors_NP = random_vectors(len(w_NN), 3, seed)
    diverged = data.draw(st.integers(0, len(w_NN) - 1))
    vectors_NP[diverged] = data.draw(st.sampled_from([float("nan"), float("inf")]))
    found_NP = mixed_over(room(count), averaging.unique_rows(csr_array(w_NN)), vectors_NP)
    assert (~found_NP.isfinite()).any(1).tolist() == (w_NN[:, diverged] > 0).tolist()


@pytest.mark.parametrize("at_once", [1, 10, 15])
def test_long_vectors_are_mixed_part_by_part(room, monkeypatch, at_once):
    """Bounded memory changes nothing in the result."""
    vectors_NP = random_vectors(5, 11, 1)
    w = averaging.mixing_rows([[1, 4], [], [0], [4], [3]])
    whole_NP = mixed_over(room(2), w, vectors_NP)
    monkeypatch.setattr(module, "VALUES_AT_ONCE", at_once)
    assert torch.equal(mixed_over(room(2), w, vectors_NP), whole_NP)


NEIGHBORS = [[other for other in range(6) if other != node] for node in range(6)]
SIZE = 4


@pytest.mark.parametrize("count", [2, 3, 6])
def test_a_coordinators_mean_costs_one_vector_per_pair_of_ranks(room, count):
    """However many nodes there are; and all end with the same bits, as in one process."""
    here = room(count)
    w = averaging.mixing_rows(everyone(NEIGHBORS, np.random.default_rng(0)))
    found_NP = mixed_over(here, w, random_vectors(6, SIZE, 2))
    pairs = {(a, b) for a in range(count) for b in range(count) if a != b}
    assert here.sent == dict.fromkeys(pairs, SIZE)
    assert torch.equal(found_NP, found_NP[:1].expand(6, -1))


@pytest.mark.parametrize("count", [2, 3])
def test_gossip_costs_one_vector_per_arrival_that_crosses(room, count):
    here, ends = room(count), np.arange(6) * count // 6
    arrivals = permutation(fixed_points=True)(NEIGHBORS, np.random.default_rng(3))
    mixed_over(here, averaging.mixing_rows(arrivals), random_vectors(6, SIZE, 4))
    crossing = sum(
        ends[node] != ends[source] for node, sources in enumerate(arrivals) for source in sources
    )
    assert crossing > 0
    assert sum(here.sent.values()) == SIZE * crossing


def test_several_arrivals_from_one_rank_travel_as_one(room):
    here = room(2)
    arrivals = [[2, 3], [], [], []]
    mixed_over(here, averaging.mixing_rows(arrivals), random_vectors(4, SIZE, 5))
    assert here.sent == {(1, 0): SIZE}


def test_a_node_that_hears_nothing_keeps_its_vector_and_nothing_travels(room):
    here, vectors_NP = room(3), random_vectors(6, SIZE, 6)
    arrivals = push(1)([[] for _ in range(6)], np.random.default_rng(0))
    assert torch.equal(mixed_over(here, averaging.mixing_rows(arrivals), vectors_NP), vectors_NP)
    assert here.sent == {}


def test_two_who_average_have_equal_bits_on_two_ranks(room):
    found_NP = mixed_over(room(2), averaging.mixing_rows([[1], [0]]), random_vectors(2, 1000, 7))
    assert torch.equal(found_NP[0], found_NP[1])


@pytest.mark.parametrize(("nodes", "count"), [(5, 1), (5, 2), (5, 3), (5, 5)])
def test_distances_are_from_the_mean_of_all_nodes(room, nodes, count):
    vectors_NP = random_vectors(nodes, 50, 8)

    def distances(ranks):
        shares = RankNodes(ranks, nodes)
        own_OP = vectors_NP[shares.own.start : shares.own.stop]
        return shares.distances_from_mean(own_OP).tolist()

    wanted = pytest.approx(averaging.distances_from_mean(vectors_NP).tolist(), rel=1e-9)
    assert room(count).run(distances) == [wanted] * count


def test_figures_of_uneven_shares_are_gathered_in_order(room):
    """A diverged loss stays where it belongs."""
    figures_NK = np.array([[1.5, 0], [float("nan"), 1], [float("inf"), 2], [-0.25, 3], [4, 4]])

    def gather(ranks):
        shares = RankNodes(ranks, 5)
        return shares.gather(figures_NK[shares.own.start : shares.own.stop]).tolist()

    for found in room(3).run(gather):
        np.testing.assert_array_equal(found, figures_NK)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_any_nodes_vector_can_be_fetched_and_nothing_changes(room, count):
    vectors_NP, sources = random_vectors(5, 4, 11), [3, 3, 0, 1, 4]

    def fetch(ranks):
        shares = RankNodes(ranks, 5)
        own_OP = vectors_NP[shares.own.start : shares.own.stop].clone()
        before_OP = own_OP.clone()
        fetched = [vector_P.tolist() for vector_P in shares.fetch(sources, own_OP)]
        assert torch.equal(own_OP, before_OP)
        return fetched

    found = [fetch(Ranks(Alone()))] if count == 1 else room(count).run(fetch)
    assert [row for part in found for row in part] == vectors_NP[sources].tolist()


@pytest.mark.parametrize("count", [1, 3])
def test_every_rank_gets_the_vectors_of_some(room, count):
    vectors_NP = random_vectors(5, 4, 0)

    def rows(ranks):
        shares = RankNodes(ranks, 5)
        own_OP = vectors_NP[shares.own.start : shares.own.stop]
        return torch.stack(list(shares.rows([0, 3, 4], own_OP)))

    for found_KP in room(count).run(rows):
        assert torch.equal(found_KP, vectors_NP[[0, 3, 4]])


def test_the_first_rank_gets_every_vector_in_order(room):
    vectors_NP = {"G": random_vectors(5, 3, 9), "D": random_vectors(5, 2, 10)}

    def collect(ranks):
        shares = RankNodes(ranks, 5)
        own = {
            net: matrix[shares.own.start : shares.own.stop] for net, matrix in vectors_NP.items()
        }
        collected = list(shares.collect(own))
        return [(node, both["G"].tolist(), both["D"].tolist()) for node, both in collected]

    first, *others = room(3).run(collect)
    assert first == [
        (node, vectors_NP["G"][node].tolist(), vectors_NP["D"][node].tolist()) for node in range(5)
    ]
    assert others == [[], []]


def test_ranges_cover_all_nodes_evenly():
    for nodes in range(1, 12):
        for count in range(1, nodes + 1):
            ranges = RankNodes(Ranks(Pretending(count)), nodes).ranges
            assert [node for share in ranges for node in share] == list(range(nodes))
            assert {len(share) for share in ranges} <= {nodes // count, -(-nodes // count)}


def test_more_ranks_than_nodes_are_refused():
    with pytest.raises(ConfigError, match=r"nodes \(2\) - at the processes"):
        RankNodes(Ranks(Pretending(3)), 2)


class Pretending(Alone):
    """The first of several who are not there."""

    def __init__(self, count):
        self.count = count


def test_the_first_rank_collects_bytes_of_any_length_under_their_rank_and_number(room):
    pieces = [[b"own"], [b"four", b"seven b"], [b"1"]]

    def collect(ranks):
        shares = RankNodes(ranks, 3)
        return [*shares.collect_bytes(pieces[shares.own.start])]

    wanted = [("0/0", b"own"), ("1/0", b"four"), ("1/1", b"seven b"), ("2/0", b"1")]
    assert room(3).run(collect) == [wanted, [], []]
