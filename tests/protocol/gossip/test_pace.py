"""In a timed run, rounds follow the fastest machine, however noisy the measurements are."""

import math
from dataclasses import replace

import numpy as np
import pytest

from p2pgan.protocol.gossip.pace import Pace
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.messages import Speed
from p2pgan.protocol.settings import PeerSettings
from tests.protocol.cores import Node

PERIOD = 20


def pace_of(node, **more):
    settings = PeerSettings(
        identity=Identity(node=str(node), run="run", architecture="same", boot="boot"),
        neighbors=(),
        iterations=10**9,
        exchange_every=PERIOD,
        limit_s=1e6,
        bundles=(),
        net_bytes={},
        draw=list,
        pairing=lambda overlay: None,
        **more,
    )
    return Pace(settings)


def lengths_on_a_ring(iterations_s):
    """Returns each round's length at each node, given the time of an iteration there and then."""
    paces, lengths = [*map(pace_of, range(iterations_s.shape[1]))], []
    for round_, each_s in enumerate(iterations_s.tolist()):
        lengths.append([pace.length(round_, 0) for pace in paces])
        for pace, length, iteration_s in zip(paces, lengths[-1], each_s, strict=True):
            pace.trained(length, length * iteration_s)
        for node, pace in enumerate(paces):
            partner = (node + (-1) ** (node + round_)) % len(paces)
            pace.hear(paces[partner].fastest)
            pace.hear(Speed(str(partner), round_ + 1, paces[partner].iteration_s))
            pace.finish_round(round_ + 1, 0.0)
    return np.array(lengths)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("iteration_s", [0.002, 0.3])
def test_noise_does_not_wear_down_the_rounds_of_equal_machines(seed, iteration_s):
    noise = np.random.default_rng(seed).lognormal(0, 0.4, (200, 4))
    assert lengths_on_a_ring(iteration_s * noise)[100:].mean() > 0.7 * PERIOD


def test_distant_nodes_follow_the_fastest_machine_only_while_it_is_fast():
    iterations_s = np.ones((60, 10))
    iterations_s[:30, 0] = 0.25
    lengths = lengths_on_a_ring(iterations_s)
    assert lengths[29].tolist() == [PERIOD, *[PERIOD // 4] * 9]
    assert lengths[-1].tolist() == [PERIOD] * 10


@pytest.mark.parametrize(("slowness", "length"), [(10, PERIOD), (30, 28), (100, PERIOD)])
def test_a_round_grows_a_little_so_that_a_slow_neighbor_can_take_part(slowness, length):
    assert lengths_on_a_ring(np.tile([1.0, slowness], (5, 1)))[-1, 0] == length


@pytest.mark.parametrize("seed", range(10))
def test_no_claim_and_no_link_makes_a_round_longer_than_four_usual_ones(seed):
    rng, pace = np.random.default_rng(seed), pace_of(0)
    for _ in range(50):
        own_s, other_s, pace.transfer_s = (10 ** rng.uniform(-6, 6, 3)).tolist()
        pace.trained(1, own_s)
        pace.hear(Speed(str(rng.integers(3)), 1, other_s, int(rng.integers(10**6))))
        assert 1 <= pace.length(1, 0) <= 4 * PERIOD


@pytest.mark.parametrize(
    ("rounds", "iterations", "length"), [(2, 20, 10), (5, 20, 16), (9, 20, 40), (9, 95, 5)]
)
def test_a_paired_node_spreads_missed_iterations_over_the_rounds_left(rounds, iterations, length):
    settings = Node(iterations=100, pairing=lambda overlay: None).settings
    assert Pace(settings).length(rounds, iterations) == length


def test_a_timed_run_begins_with_one_iteration_and_ends_with_those_that_fit():
    pace = pace_of(0)
    assert pace.length(0, 0) == 1
    pace.trained(1, 2.0)
    assert pace.length(1, 1) == PERIOD
    pace.restore(1e6 - 7)
    assert (pace.length(1, 1), pace.is_out_of_time) == (4, False)
    pace.restore(1e6)
    assert pace.is_out_of_time


def test_a_round_trains_three_times_as_long_as_a_transfer_takes():
    pace = pace_of(0)
    pace.trained(1, 1.0)
    pace.transfer_s = 10.0
    assert pace.length(1, 1) == 30


@pytest.mark.parametrize(
    ("lengthens", "iterations", "transfer_s", "length"),
    [
        (True, 479, 10, 30),
        (True, 480, 10, 120),
        (True, 480, 1, PERIOD),
        (True, 480, 99, 8 * PERIOD),
        (False, 480, 10, 30),
    ],
)
def test_a_mature_generator_trains_twelve_times_as_long(lengthens, iterations, transfer_s, length):
    pace = pace_of(0, is_paced=lengthens)
    pace.trained(1, 1.0)
    pace.transfer_s = transfer_s
    assert pace.length(1, iterations) == length
    pace.hear(Speed("1", 1, 1.0, length))
    assert pace.length(1, iterations) == length


@pytest.mark.parametrize(
    ("earlier", "rounds", "iterations", "length"),
    [(0, 23, 5, 30), (0, 24, 5, 120), (400, 1, 79, 30), (400, 1, 80, 120)],
)
def test_the_age_of_a_generator_includes_others_rounds_and_an_earlier_run(
    earlier, rounds, iterations, length
):
    pace = pace_of(0, is_paced=True, earlier_iterations=earlier)
    pace.trained(1, 1.0)
    pace.transfer_s = 10
    assert pace.length(rounds, iterations) == length


@pytest.mark.parametrize(("lengthens", "length"), [(True, 8 * PERIOD), (False, 4 * PERIOD)])
def test_a_young_node_passes_on_a_mature_proposal_as_it_was_made(lengthens, length):
    pace = pace_of(0, is_paced=lengthens)
    pace.hear(Speed("1", 1, 1.0, 8 * PERIOD))
    assert pace.fastest.length == length


def test_a_round_in_which_the_node_hung_counts_as_three_times_slower_at_most():
    pace = pace_of(0)
    pace.trained(PERIOD, PERIOD * 1.0)
    pace.trained(PERIOD, PERIOD * 1000.0)
    assert 1.0 < pace.iteration_s <= 3.0


@pytest.mark.parametrize(("iteration_s", "overtime_s"), [(0.0, 10), (0.125, 5), (1.0, 10)])
def test_a_round_is_cut_two_rounds_or_ten_seconds_after_the_limit(iteration_s, overtime_s):
    pace = pace_of(0)
    pace.begin(0.0)
    pace.trained(1, iteration_s)
    assert pace.until_cut_s(1e6 - 3) == 3 + overtime_s
    assert pace.until_cut_s(1e6 + 3) == overtime_s


@pytest.mark.parametrize(("round_s", "scored"), [(1.0, [10, 20]), (4.0, [5, 10, 15, 20])])
def test_timed_scores_come_at_equal_intervals_but_leave_rounds_to_train(round_s, scored):
    pace, found = Pace(Node(limit_s=100.0, timed_scores=10).settings), []
    pace.begin(0.0)
    for round_ in range(1, 21):
        pace.finish_round(round_, round_ * round_s)
        found += [round_] * pace.is_scored
    assert found == scored


def growing(**more):
    """Returns the pace of 1,000 iterations in rounds of 10, on a link that asks for long ones."""
    node = Node(iterations=1000, pairing=lambda overlay: None, round_max=200, **more)
    pace = Pace(node.settings)
    pace.trained(1, 0.005)
    pace.transfer_s = 5.0
    return pace


@pytest.mark.parametrize(("iterations", "length"), [(30, 10), (60, 20), (200, 160), (500, 200)])
def test_a_round_of_iterations_grows_with_the_generators_age(iterations, length):
    assert growing().length(3, iterations) == length


def test_the_proposal_with_the_fewest_iterations_holds_and_none_exceeds_the_limit():
    pace = growing()
    pace.hear(Speed("B", 3, 0.001, 10**6))
    assert pace.fastest.length == 200
    pace.hear(Speed("C", 3, 9.0, 50))
    assert pace.length(3, 500) == 50


@pytest.mark.parametrize(("partner", "length"), [(0, 200), (600, 300), (999, 600), (10**9, 200)])
def test_a_node_spreads_what_it_has_fewer_than_its_partner_over_the_rounds_left(partner, length):
    pace = growing()
    pace.met(partner)
    assert pace.length(3, 400) == length


def test_grown_rounds_are_scored_as_often_as_usual_ones():
    pace, done, scored = growing(is_scored=lambda rounds: rounds % 25 == 0), 200, []
    for round_ in range(3, 8):
        done += pace.length(round_, done)
        pace.finish_round(round_ + 1, 0.0)
        scored += [done] * pace.is_scored
    assert scored == [360, 560, 760, 1000]


@pytest.mark.parametrize("rounds", [12, 99])
def test_a_run_with_grown_rounds_is_still_complete_when_it_resumes(rounds):
    pace = growing()
    assert pace.is_complete(pace.resumed_at(rounds, 1000), 1000)


def test_a_newcomer_takes_the_round_of_a_neighbor_whose_rounds_have_grown():
    assert growing().joined_at(12, 500) == (12, 500)


def test_a_young_generator_on_a_slow_machine_keeps_short_rounds():
    pace = Pace(Node(iterations=1000, pairing=lambda overlay: None, round_max=200).settings)
    pace.trained(1, 1.0)
    pace.transfer_s = 10.0
    assert (pace.length(3, 400), pace.length(3, 500)) == (30, 120)


def test_a_node_that_has_timed_no_transfer_follows_the_others():
    pace = growing()
    pace.transfer_s = 0.0
    pace.hear(Speed("B", 3, 0.01, 0))
    assert (pace.proposal.length, pace.length(3, 500)) == (0, 10)
    pace.hear(Speed("C", 3, 0.01, 100))
    assert pace.length(3, 500) == 100


def counted(**more):
    """Returns the pace of a run with a number of iterations."""
    return Pace(replace(pace_of(0, **more)._settings, limit_s=math.inf))


def test_the_gate_allows_for_the_training_that_was_done():
    pace = counted(round_max=8 * PERIOD)
    assert pace.usual_rounds(10, rounds=10, iterations=10 * PERIOD) == 10  # no round has grown
    assert pace.usual_rounds(10, rounds=10, iterations=30 * PERIOD) == 30
    assert pace.usual_rounds(12, rounds=10, iterations=10 * PERIOD) == 10 + 2 * 8
    assert counted().usual_rounds(12, rounds=10, iterations=10 * PERIOD) == 12


def test_with_a_time_limit_the_gate_allows_for_a_machine_that_is_far_faster():
    assert pace_of(0, round_max=8 * PERIOD).usual_rounds(10, rounds=10, iterations=10) == 80
