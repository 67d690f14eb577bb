"""How nodes take in what neighbors send, against loops in float64, and what liars can do to it."""

import math

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.config.robust import RobustConfig
from p2pgan.mixing.averaging import Incoming, merge
from p2pgan.mixing.robust import Choosing, ClippedGossip, Median, aggregate, aggregator, mixer

SIZE = 40
CLIPPED = RobustConfig(generator="clipped-gossip", discriminator="clipped-gossip:0.5")


def no_merit(vector_P):
    raise AssertionError("nobody asked for a gate")


def vectors(seed, count, scale=1.0):
    values = np.random.default_rng(seed).normal(scale=scale, size=(count, SIZE))
    return torch.from_numpy(values.astype(np.float32))


def trained(start_P, by, seed=9):
    """A vector that far from where it began."""
    step_P = vectors(seed, 1)[0]
    return start_P + by * step_P / float(step_P.norm())


def naive(own, came, weights, radius):
    """The formula of the paper, term by term."""
    mixed = own.copy()
    for vector, weight in zip(came, weights, strict=True):
        difference = vector - own
        length = math.sqrt(sum(value * value for value in difference))
        mixed += weight / (1 + sum(weights)) * difference * min(1.0, radius / length)
    return mixed


@given(st.integers(0, 1000), st.integers(1, 5), st.floats(0.1, 30))
def test_it_is_the_formula(seed, count, moved):
    start_P, came_KP = vectors(seed, 1)[0], vectors(seed + 1, count)
    own_P = trained(start_P, moved)
    weights = [1 / (1 + place) for place in range(count)]
    rows = [vector.numpy().astype(np.float64) for vector in (own_P, *came_KP)]
    rule = ClippedGossip(start_P, 1.0)
    shares = rule(own_P, [Incoming(v, w) for v, w in zip(came_KP, weights, strict=True)])
    assert rule.radius == pytest.approx(moved, rel=1e-4)
    np.testing.assert_allclose(own_P, naive(rows[0], rows[1:], weights, moved), atol=2e-4)
    assert all(0 < share <= 0.5 for share in shares)


def test_what_is_within_reach_is_averaged():
    start_P, came_KP = vectors(0, 1)[0], vectors(1, 2)
    own_P = trained(start_P, 1.0)
    plain_P, incoming = own_P.clone(), [Incoming(vector) for vector in came_KP]
    assert ClippedGossip(start_P, reach=50)(own_P, incoming) == merge(plain_P, incoming)
    torch.testing.assert_close(own_P, plain_P, rtol=1e-6, atol=1e-6)


def test_no_arrivals_change_nothing_and_equal_vectors_stay():
    start_P = vectors(0, 1)[0]
    own_P = trained(start_P, 1.0)
    before_P, rule = own_P.clone(), ClippedGossip(start_P, 1.0)
    assert rule(own_P, []) == []
    assert torch.equal(own_P, before_P)
    rule(own_P, [Incoming(before_P.clone())] * 3)
    torch.testing.assert_close(own_P, before_P)


def test_the_order_of_arrivals_does_not_matter():
    start_P, came_KP = vectors(0, 1)[0], vectors(1, 4)
    one_P, other_P = trained(start_P, 2.0), trained(start_P, 2.0)
    incoming = [
        Incoming(vector, weight) for vector, weight in zip(came_KP, (1, 2, 3, 4), strict=True)
    ]
    first = ClippedGossip(start_P, 1.0)(one_P, incoming)
    second = ClippedGossip(start_P, 1.0)(other_P, incoming[::-1])
    assert first == pytest.approx(second[::-1])
    torch.testing.assert_close(one_P, other_P)


@pytest.mark.parametrize("lie", [1e3, 1e12, 1e38, math.inf, math.nan])
def test_a_liar_moves_a_node_by_its_weight_times_the_radius_at_most(lie):
    start_P, sign_P = vectors(0, 1)[0], vectors(3, 1)[0].sign()
    own_P = trained(start_P, 1.5)
    before_P = own_P.clone()
    ClippedGossip(start_P, 1.0)(own_P, [Incoming(lie * sign_P)])
    assert float((own_P - before_P).norm()) <= 0.5 * 1.5 * (1 + 1e-4)


def test_two_nodes_that_have_moved_as_far_keep_their_mean():
    start_P, other_P = vectors(0, 2, scale=5.0)
    one_P, two_P = trained(start_P, 1.0), trained(other_P, 1.0, seed=8)
    ends = one_P.clone(), two_P.clone()
    ClippedGossip(start_P, 1.0)(one_P, [Incoming(ends[1])])
    ClippedGossip(other_P, 1.0)(two_P, [Incoming(ends[0])])
    torch.testing.assert_close(one_P + two_P, ends[0] + ends[1], rtol=1e-4, atol=1e-4)


def test_where_nobody_trains_any_more_the_radius_stays():
    """In the last step; else nobody would mix there."""
    start_P, far_P = vectors(0, 1)[0], vectors(1, 1, scale=100.0)[0]
    own_P, rule = trained(start_P, 1.0), ClippedGossip(start_P, 1.0)
    for _ in range(3):
        before_P = own_P.clone()
        rule(own_P, [Incoming(far_P)])
        assert float((own_P - before_P).norm()) == pytest.approx(0.5, rel=1e-3)


def test_it_goes_on_from_its_memory():
    start_P, came_KP = vectors(0, 1)[0], vectors(1, 2)
    own_P, rule = trained(start_P, 1.0), ClippedGossip(start_P, 1.0)
    rule(own_P, [Incoming(came_KP[0])])
    again = ClippedGossip(vectors(5, 1)[0], 1.0)
    again.recall(rule.memory())
    one_P = trained(own_P, 0.7)
    other_P = one_P.clone()
    assert rule(one_P, [Incoming(came_KP[1])]) == again(other_P, [Incoming(came_KP[1])])
    assert torch.equal(one_P, other_P)


def test_an_aggregator_has_the_own_vector_and_the_arrivals():
    own_P, came_KP = vectors(0, 1)[0], vectors(1, 2)
    wanted_P = aggregate(Median(), torch.stack([own_P, *came_KP]))
    assert Choosing(Median())(own_P, [Incoming(v) for v in came_KP]) == pytest.approx([1 / 3] * 2)
    assert torch.equal(own_P, wanted_P)


def test_of_two_vectors_nobody_can_tell_which_is_the_lie():
    own_P = vectors(0, 1)[0]
    before_P = own_P.clone()
    assert Choosing(Median())(own_P, [Incoming(-own_P)]) == [0.0]
    assert torch.equal(own_P, before_P)


def test_each_network_has_its_own_rule():
    start_P = vectors(0, 1)[0]
    radii = []
    for net in ("G", "D"):
        rule = mixer(CLIPPED, net, start_P, no_merit)
        assert isinstance(rule, ClippedGossip)
        rule(trained(start_P, 2.0), [])
        radii.append(rule.radius)
    assert radii == pytest.approx([4.0, 1.0], rel=1e-4)


def test_a_gate_leaves_out_what_is_much_worse_and_tells_it():
    """The merit is the first value; the own one has 3, and a third of that is enough."""
    config = RobustConfig(score_gate=3.0)
    own_P, came_KP = vectors(0, 1)[0], vectors(1, 3)
    own_P[0], came_KP[:, 0] = 3.0, torch.tensor([1.1, 0.9, math.nan])
    gated = mixer(config, "G", own_P, lambda vector_P: float(vector_P[0]))
    wanted_P = (own_P + came_KP[0]) / 2
    assert gated(own_P, [Incoming(vector_P) for vector_P in came_KP]) == [0.5, 0.0, 0.0]
    torch.testing.assert_close(own_P, wanted_P)


@pytest.mark.slow
def test_a_liar_cannot_walk_the_radius():
    """Nodes that wander at random, of which each fifth arrival pushes it away from all others, stay
    together. If the radius followed from past distances, they would drive each other apart."""
    rng, nodes, rounds = np.random.default_rng(0), 16, 300

    def apart(rule_of_past):
        vectors_NP = torch.zeros(nodes, SIZE)
        rules = [ClippedGossip(vector_P) for vector_P in vectors_NP]
        past = [[] for _ in range(nodes)]
        for _ in range(rounds):
            steps = rng.normal(size=(nodes, SIZE)) / math.sqrt(SIZE)
            vectors_NP += torch.from_numpy(steps.astype(np.float32))
            sent_NP = vectors_NP.clone()
            mean_P = sent_NP.mean(0)
            for node, other in enumerate(rng.permutation(nodes).tolist()):
                own_P = vectors_NP[node]
                is_lie = rng.random() < 0.2
                came_P = own_P + 1e3 * (own_P - mean_P) if is_lie else sent_NP[other]
                if not rule_of_past:
                    rules[node](own_P, [Incoming(came_P)])
                    continue
                difference_P = came_P - own_P
                past[node].append(float(difference_P.norm()) + 1e-9)
                radius = float(np.median(past[node][-20:]))
                own_P += 0.5 * difference_P * min(1.0, radius / past[node][-1])
        return float((vectors_NP - vectors_NP.mean(0)).norm(dim=1).mean())

    assert apart(rule_of_past=False) < 4
    assert apart(rule_of_past=True) > 8


def test_replaced_weights_do_not_count_as_training_for_the_radius():
    mixes, own_P = ClippedGossip(torch.zeros(1), reach=2.0), torch.tensor([100.0])
    mixes.begin(own_P)
    own_P += 1
    mixes(own_P, [Incoming(torch.zeros(1))])
    assert (mixes.radius, own_P.item()) == (2.0, pytest.approx(101 - 2 / 2))


@pytest.mark.parametrize("rule", ["mean", "clipped-gossip:100", "median"])
@pytest.mark.parametrize("gate", [0.0, 2.0])
@pytest.mark.parametrize(("own", "total"), [((), 6), ((5.0,), 10)])
def test_every_mixer_weighs_arrivals_against_an_own_weight_of_one_by_default(
    rule, gate, own, total
):
    start_P, *came = vectors(0, 3)
    mixes = mixer(RobustConfig(generator=rule, score_gate=gate), "G", start_P, lambda _: 1.0)
    incoming = [Incoming(came[0], 2.0), Incoming(came[1], 3.0)]
    assert mixes(trained(start_P, 1.0), incoming, *own) == pytest.approx([2 / total, 3 / total])


def test_a_restarted_node_that_trains_no_more_clips_a_late_arrival_s_change_as_before():
    start_P, base_P = vectors(0, 2)
    own_P, before, after = trained(start_P, 0.5), ClippedGossip(start_P), ClippedGossip(start_P)
    before(own_P, [])
    after.recall(before.memory())
    late = Incoming(trained(base_P, 4.0), 1.0, base_P)
    assert after(own_P, [late]) == pytest.approx([1 / 8], rel=1e-4)
    assert torch.allclose(own_P, trained(start_P, 1.0), atol=1e-5)


@pytest.mark.parametrize("rule", ["median", "centred-clipping:1"])
def test_a_named_rule_merges_around_the_nodes_own_network(rule):
    rows = 5 + vectors(0, 3)
    own = rows[0].clone()
    mixer(RobustConfig(generator=rule), "G", own, no_merit)(own, [*map(Incoming, rows[1:])])
    wanted = aggregate(aggregator(rule, "rule"), rows, torch.full([3], 1 / 3), rows[0])
    torch.testing.assert_close(own, wanted)
    assert not own.allclose(rows.mean(0))
