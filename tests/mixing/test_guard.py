"""The guard passes honest partners, bounds what any partner can change, and drops broken ones."""

import math

import numpy as np
import pytest
import torch

from p2pgan.mixing.averaging import Incoming, merge
from p2pgan.mixing.guard import CLIPPED, Guard, Verdict, step_of

SIZE = 400


def direction(rng):
    vector = torch.from_numpy(rng.normal(size=SIZE)).float()
    return vector / vector.norm()


class Site:
    """A node with networks of norm 100, which has just made a step of length 1."""

    def __init__(self, seed=0, step=1.0):
        self.rng = np.random.default_rng(seed)
        self.own = 100 * direction(self.rng)
        self.guard, self.round = Guard({"G": self.own}), 0
        self.own += step * direction(self.rng)
        self.guard.trained()

    def at(self, distance):
        return self.own + distance * direction(self.rng)

    def restart(self):
        memory, self.guard = self.guard.memory(), Guard({"G": self.own})
        self.guard.recall(memory, self.round)

    def meet(self, peer, theirs, *, apart=0.0, after=1, turn=100):
        self.round += after
        ours = {"G": self.own}
        return self.guard.meet(peer, {"G": theirs}, ours, round=self.round, turn=turn, apart=apart)


@pytest.mark.parametrize(("distance", "factor"), [(2, 1), (3.9, 1), (5, 0.8), (8.1, 0), (1e30, 0)])
def test_an_arrival_is_merged_clipped_or_dropped_by_its_distance_in_steps(distance, factor):
    site = Site()
    assert site.meet("B", site.at(distance)).factor == pytest.approx(factor, rel=1e-4)


@pytest.mark.parametrize("seed", range(20))
def test_no_weight_or_absence_lets_a_partner_move_a_node_beyond_the_bound(seed):
    site = Site(seed)
    rng, before = site.rng, site.own.clone()
    theirs, weight = site.at(10 ** rng.uniform(0, 2)), 10 ** rng.uniform(-2, 6)
    verdict = site.meet("B", theirs, after=int(rng.integers(1, 1000)), turn=1)
    merge(site.own, [Incoming(theirs, verdict.weight(weight, 1.0))])
    assert (site.own - before).norm() <= 1.001 * CLIPPED * 2 * weight / (1 + weight)


@pytest.mark.parametrize("forge", [lambda x: -x, lambda x: x.flip(0), lambda x: x * math.nan])
def test_an_unrelated_network_is_dropped_whatever_lag_it_claims(forge):
    site = Site()
    assert site.meet("B", forge(site.own), apart=1000.0).factor == 0


def test_a_lag_explains_a_distance_unless_the_partner_is_left_out():
    site = Site()
    assert site.meet("B", site.at(20), apart=15.0).factor == 1
    assert site.meet("B", site.at(20), apart=None, after=1000).factor == 0


def test_after_a_partition_a_distant_partner_is_approached_and_not_dropped():
    site = Site()
    theirs = site.at(30)
    for after in (60, *[2] * 12):
        verdict = site.meet("B", theirs, after=after, turn=2)
        assert verdict.factor > 0
        theirs = theirs.lerp(site.own, verdict.factor)  # both move by half of that
    assert verdict.factor == 1


def test_a_node_that_finds_most_partners_far_away_takes_their_networks():
    site = Site()
    for peer in "BCDE":
        site.meet(peer, site.at(2))
    assert [site.meet(peer, -site.own).factor for peer in "BCD"] == [0, 0, 1]


def test_a_minority_does_not_widen_the_bound():
    site = Site()
    for peer in "BCD":
        site.meet(peer, site.at(2))
    assert {site.meet(peer, site.at(50)).factor for peer in "EFEFEF"} == {0}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("nodes", [3, 4, 5, 40])
def test_a_broken_minority_is_always_dropped_and_restarts_change_no_verdict(nodes, seed):
    rng = np.random.default_rng([nodes, seed])
    steady, restarted = Site(seed), Site(seed)
    partners = [f"sité {number}" for number in range(1, nodes)]
    broken = {*rng.permutation(partners)[: min(nodes // 2, 15)]}
    for turn in range(24):
        for peer in rng.permutation(partners).tolist():
            if rng.random() < 0.1:
                restarted.restart()
            is_far = peer in broken and turn >= 20
            theirs = steady.at(60 if is_far else rng.uniform(1, 3))
            verdicts = [site.meet(peer, theirs, turn=nodes - 1) for site in (steady, restarted)]
            assert verdicts[0].factor == (0 if is_far else 1)
            assert verdicts[1] == pytest.approx(verdicts[0], rel=1e-5)
    restarted.restart()
    for peer in broken:
        assert not restarted.guard.admit(peer, {"G": steady.at(60)}, apart=0.0).factor


def test_a_broken_first_partner_does_not_let_a_second_one_in():
    site = Site()
    assert [site.meet(peer, site.at(60)).factor for peer in "BC"] == [0, 0]


def test_a_checkpoint_without_records_makes_no_partner_absent_since_the_start():
    site = Site()
    site.round = 1000
    site.guard.recall(torch.tensor([1.0]), site.round)
    site.restart()
    assert site.meet("B", site.at(60), turn=2).factor == 0


@pytest.mark.parametrize("step", [0.0, math.nan])
def test_a_node_that_has_not_trained_or_has_diverged_takes_anything(step):
    site = Site(step=step)
    assert site.meet("B", 100 * direction(site.rng)) == Verdict()


def test_the_last_mean_is_taken_whole_or_not_at_all_even_after_a_restart():
    site = Site()
    restarted = Guard({"G": site.own})
    restarted.recall(site.guard.memory())
    verdicts = [restarted.admit("B", {"G": site.at(far)}, apart=0.0) for far in (7, 9)]
    assert [one.factor for one in verdicts] == [1, 0]


def test_a_worker_s_step_is_its_distance_unless_its_networks_are_unrelated():
    site = Site()
    assert step_of({"G": site.at(3)}, {"G": site.own}) == pytest.approx(3, rel=1e-4)
    assert step_of({"G": -site.own}, {"G": site.own}) == math.inf


def usual_distance(site):
    """Returns the distance that the guard finds usual, without making it meet anyone."""
    return 1e4 / site.guard.admit("probe", {"G": site.at(1e4)}, apart=0.0).excess


@pytest.mark.parametrize(
    ("step", "shortfall", "usual"),
    [(3, 1, 6), (3, 0.5, 6), (1, 16, 16), (0.1, 1, 1.7), (0.9, 1, 1.8), (0, 1, 2)],
    ids=["longer", "long round", "short round", "fading", "shorter", "none"],
)
def test_the_usual_distance_is_twice_a_whole_round_s_step_without_merges(step, shortfall, usual):
    site = Site()
    site.own += 5 * direction(site.rng)
    site.guard.merged()
    site.own += step * direction(site.rng)
    site.guard.trained(shortfall)
    assert usual_distance(site) == pytest.approx(usual, rel=1e-3)


def test_a_hundredth_of_the_norm_is_always_usual():
    assert usual_distance(Site(step=0.01)) == pytest.approx(1, rel=1e-3)


def test_a_partner_s_distance_counts_without_its_lag_and_only_for_the_others():
    site = Site()
    assert site.meet("B", site.at(24), apart=15.0) == pytest.approx((1, 12), rel=1e-3)
    assert site.guard.admit("B", {"G": site.at(9)}, apart=0.0) == pytest.approx((0, 4.5), rel=1e-3)
    assert usual_distance(site) == pytest.approx(3, rel=1e-3)


@pytest.mark.parametrize(("distance", "passes"), [(63, True), (65, False)])
@pytest.mark.parametrize("turn", [1, 3])
def test_sixteen_missed_turns_allow_eight_times_the_distance_and_then_less(distance, passes, turn):
    site = Site()
    site.meet("B", site.at(2), after=turn, turn=turn)
    assert bool(site.meet("B", site.at(distance), after=16 * turn, turn=turn).factor) == passes
    assert site.guard.admit("B", {"G": site.at(distance)}, apart=0.0).factor == passes
    assert bool(site.meet("B", site.at(distance - 7), turn=turn).factor) == passes


def test_only_the_latest_partners_make_the_median():
    site = Site()
    for peer in range(40 + 17):
        assert usual_distance(site) == pytest.approx(2, rel=1e-3)
        site.meet(str(peer), site.at(1 if peer < 40 else 3))
    assert usual_distance(site) == pytest.approx(3, rel=1e-3)


@pytest.mark.parametrize("factor", [0, 0.3, 1])
def test_a_verdict_scales_the_share_of_an_arrival(factor):
    weight = Verdict(factor).weight(6.0, own=2.0)
    assert weight / (2 + weight) == pytest.approx(factor * 6 / 8)


@pytest.mark.parametrize(("cosine", "are_related"), [(0.04, False), (0.06, True)])
def test_one_unrelated_network_of_two_is_enough(cosine, are_related):
    ours = dict.fromkeys("GD", torch.tensor([3.0, 0.0]))
    theirs = ours | {"D": 7 * torch.tensor([cosine, math.sqrt(1 - cosine**2)])}
    assert math.isfinite(step_of(theirs, ours)) == are_related
